package work

import (
	"context"
	"sync"
	"time"
)

const (
	// maxWorkWithoutSlot is how long a task may run without a long slot, counted from its first call to
	// Pause.
	maxWorkWithoutSlot = time.Millisecond
	// minCharge is the shortest run time that is charged to an owner. Charging requires a lock, which is not
	// worthwhile for a request that costs about as much as its network handling.
	minCharge = 50 * time.Microsecond
	// sendInterval is how often a sending task checks whether a slow client is blocking it.
	sendInterval = time.Millisecond
)

// A TaskConfig specifies which owner a task is charged to, and how the task is scheduled.
type TaskConfig struct {
	Owner Owner
	// HasManyTenants is true if the caller may use more than one tenant. The task is then charged to Owner
	// only until Task.Serve names the tenant.
	HasManyTenants bool
	// IsUrgent marks work that blocks the owner's other requests. An urgent task goes ahead of the owner's
	// other tasks, and is never rejected.
	IsUrgent bool
	// IsCheapOnly, if set, reports whether the request should fail instead of doing expensive work. It is
	// called only when a task becomes expensive.
	IsCheapOnly func(context.Context) bool
}

// A taskState tells whether a task is being timed.
type taskState uint8

const (
	// inactive is the state before Begin and after End.
	inactive taskState = iota
	running
	suspended
)

// A Task measures and schedules the work for one request, or for one message of a long-lived stream. Its
// clock runs from Begin to End, except while it is suspended or waits for a slot. The measured time is
// charged to its owner as CPU time.
//
// A Task is safe for concurrent use, but it measures only one goroutine's work at a time. A nil or inactive
// task is not scheduled: its methods only check whether their context is done. Task implements
// graph.Scheduler.
type Task struct {
	scheduler *Scheduler
	// config is the task's configuration. config.Owner is the initial owner, which Serve may replace.
	config TaskConfig

	// mu guards the fields below. It stays locked while the task waits for a slot.
	mu    sync.Mutex
	owner Owner
	progress
}

// progress is the state of a task between Begin and End. Its timestamps are relative to Scheduler.start.
type progress struct {
	state taskState
	// isServing is set by the first call of Serve.
	isServing bool
	// isLarge is true if the task began by decoding a message of at least LargeMessage bytes.
	isLarge bool

	// slot is the slot that the task has been granted, or nil.
	slot *slot

	// sends is incremented before and after each call of Send, so it is odd during a call.
	sends uint64
	// sendTimer is the timer that will call checkSend, or nil. isStalled is true if checkSend has suspended
	// the task.
	sendTimer *time.Timer
	isStalled bool

	// These fields track the task's run time. The ran field is the total so far, and uncharged is the part
	// not yet charged to the owner. The read field is when they were last updated.
	ran, uncharged, read time.Duration
	// firstPause is when the task first reached a scheduling point, or zero. ranBeforePause is how long it
	// had run by then.
	firstPause, ranBeforePause time.Duration
	// requeuedAt is when the task last went to the back of its owner's queue, or zero. ranBeforeRequeue is how
	// long it had run by then.
	requeuedAt, ranBeforeRequeue time.Duration
	// sliceEnd is the end of the current or last time slice, or zero if the task has had none.
	sliceEnd time.Duration

	// rejection is a *BudgetError if the scheduler has rejected the task, and nil otherwise.
	rejection error
}

// Init prepares an unused task. It does not begin the task.
func (t *Task) Init(s *Scheduler, c TaskConfig) {
	t.scheduler = s
	t.config = c
	t.owner = c.Owner
}

// InitFrom prepares an unused task, giving it the parent's configuration and current owner. The parent need
// not be active.
func (t *Task) InitFrom(parent *Task) {
	c := parent.config
	c.Owner = parent.Owner()
	t.Init(parent.scheduler, c)
}

// Begin starts the task. If the task needs a short slot, Begin blocks until it gets one or ctx is done. The
// caller must call End, and may then begin the task again.
func (t *Task) Begin(ctx context.Context) { t.BeginMessage(ctx, 0) }

// LargeMessage is the minimum size in bytes of a large message. The time to decode a large message is charged
// separately.
const LargeMessage = 512

// BeginMessage is like Begin, for a task that starts by decoding a message of the given size in bytes.
//
// Decoding a large message is charged to the caller, and the tenant pays only from the call to Serve onward.
// For a small message, the tenant pays for the whole task, which saves a clock reading.
func (t *Task) BeginMessage(ctx context.Context, size int) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress = progress{isLarge: size >= LargeMessage}
	t.owner = t.config.Owner
	t.run(ctx, t.scheduler.now())
}

// End charges the task's time to its owner, and frees its slot. It is safe to call more than once.
func (t *Task) End() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state == running {
		t.settle()
	}
	if t.sendTimer != nil {
		t.sendTimer.Stop()
	}
	t.state = inactive
}

// IsActive reports whether the task has begun and not ended.
func (t *Task) IsActive() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state != inactive
}

// Owner returns the owner that the task is charged to.
func (t *Task) Owner() Owner {
	if t == nil {
		return Owner{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.owner
}

// Worked returns how long the clock has run since Begin.
func (t *Task) Worked() time.Duration {
	if t == nil {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state == running {
		t.readClock()
	}
	return t.ran
}

// Serve tells the scheduler that the task is about to use an existing tenant's data. If the caller has access
// to several tenants, the rest of the task is charged to this tenant. Pass "" for data that belongs to no
// single tenant. Only the first call has an effect.
func (t *Task) Serve(ctx context.Context, tenant string) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isServing {
		return
	}
	t.isServing = true
	changesOwner := t.config.HasManyTenants && tenant != "" && t.owner != Tenant(tenant)
	switch {
	case t.state != running && changesOwner:
		t.owner = Tenant(tenant)
	case changesOwner:
		if t.isLarge || t.firstPause != 0 || t.slot != nil {
			t.settle()
		}
		t.owner = Tenant(tenant)
		t.scheduler.noteServed(t, t.read)
		t.run(ctx, t.read)
	case t.state == running:
		t.scheduler.noteServed(t, t.read)
	}
}

// Suspend stops the task's clock and frees its slot. Call it before waiting for a client, another node or
// another task. It returns the task to resume afterward, which is nil if t was not running:
//
//	defer task.Suspend().Resume(ctx)
func (t *Task) Suspend() *Task {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state != running {
		return nil
	}
	t.settle()
	t.state = suspended
	return t
}

// Resume starts the clock of a suspended task again. Like Begin, it may first wait for a short slot.
func (t *Task) Resume(ctx context.Context) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state == suspended {
		t.run(ctx, t.scheduler.now())
	}
}

// Send runs a function that writes a response to a client. If the client is slow and the write blocks for a
// whole sendInterval, the task is suspended until the write returns. As long as the client keeps up, the task
// keeps its slot and does not need to read the clock.
func (t *Task) Send(ctx context.Context, send func() error) error {
	t.mu.Lock()
	t.sends++
	t.watchSendLocked()
	t.mu.Unlock()

	err := send()

	t.mu.Lock()
	defer t.mu.Unlock()
	t.sends++
	if t.isStalled && t.state == suspended {
		t.run(ctx, t.scheduler.now())
	}
	t.isStalled = false
	return err
}

// watchSendLocked schedules a call to checkSend, if the task is running and none is scheduled yet.
func (t *Task) watchSendLocked() {
	if t.sendTimer == nil && t.state == running {
		current := t.sends
		t.sendTimer = time.AfterFunc(sendInterval, func() { t.checkSend(current) })
	}
}

// checkSend runs on a timer, and suspends the task if it is stuck in Send. The argument is the value of
// t.sends when the timer was set. If the value is unchanged, the same call is still blocked.
func (t *Task) checkSend(watched uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sendTimer = nil
	switch {
	case t.sends == watched && t.state == running:
		t.settle()
		t.state = suspended
		t.isStalled = true
	case t.sends%2 == 1:
		t.watchSendLocked()
	}
}

// hasLongSlot reports whether the task holds a long slot. The caller must hold t.mu.
func (t *Task) hasLongSlot() bool { return t.slot != nil && t.slot.isLong }

// ReleaseSlot frees the task's long slot, if it has one. The clock keeps running, and the next call to Pause
// acquires another slot. ReleaseSlot implies EndPart.
func (t *Task) ReleaseSlot() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.hasLongSlot() {
		t.settle()
	}
	t.endPartLocked()
}

// EndPart marks a point at which a stream, such as an export, can wait without holding much memory. If the task
// has run for a whole streamTurn, it goes to the back of its owner's queue. Without this, a stream would remain
// the oldest task, and the owner's other slow requests would wait until it ends.
func (t *Task) EndPart() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endPartLocked()
}

func (t *Task) endPartLocked() {
	if t.ran-t.ranBeforeRequeue >= streamTurn {
		t.requeuedAt = t.read
		t.ranBeforeRequeue = t.ran
	}
}

// Pause is a cooperative scheduling point, which long work must call at least once a millisecond. It waits
// for a long slot if the task has run too long without one, or if its time slice is over. The error is
// context.Cause(ctx), ErrExpensive or a *BudgetError. After an error, the work must stop.
func (t *Task) Pause(ctx context.Context) error {
	return t.pause(ctx, maxWorkWithoutSlot, rejectCheapOnly)
}

// Acquire is like Pause, but takes a long slot immediately. Call it before long work that cannot call Pause.
func (t *Task) Acquire(ctx context.Context) error { return t.pause(ctx, 0, rejectCheapOnly) }

// Yield is like Pause, but never returns ErrExpensive. Call it between queries that may each be cheap, such
// as the items of a batch.
func (t *Task) Yield(ctx context.Context) error {
	return t.pause(ctx, maxWorkWithoutSlot, delayCheapOnly)
}

// AcquireToDecode is like Acquire, but never returns ErrExpensive. Call it before decoding a large request.
func (t *Task) AcquireToDecode(ctx context.Context) error { return t.pause(ctx, 0, ignoreCheapOnly) }

// A cheapOnlyRule determines what happens when a task needs a long slot, but its caller asked for cheap work
// only.
type cheapOnlyRule uint8

const (
	// rejectCheapOnly ends the work with ErrExpensive.
	rejectCheapOnly cheapOnlyRule = iota
	// delayCheapOnly lets the task run for one time slice, after which it needs a slot.
	delayCheapOnly
	// ignoreCheapOnly treats the task like any other.
	ignoreCheapOnly
)

// pause implements the scheduling points. A task that has a long slot waits for a new one when its time slice
// is over. A task that has none waits for one after it has used up its allowance, counted from its first call
// to pause.
func (t *Task) pause(ctx context.Context, allowance time.Duration, rule cheapOnlyRule) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if t == nil {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.state == inactive:
		return nil
	case t.rejection != nil:
		return t.rejection
	case t.state == suspended:
		t.run(ctx, t.scheduler.now())
	}

	now := t.readClock()
	if t.firstPause == 0 {
		t.firstPause = now
		t.ranBeforePause = t.ran
	}

	ran := t.ran - t.ranBeforePause
	switch {
	case !t.hasLongSlot() && ran < allowance:
		return nil
	case rule == rejectCheapOnly && t.IsCheapOnly(ctx):
		return ErrExpensive
	case t.hasLongSlot() && now < t.sliceEnd:
		return nil
	case rule == delayCheapOnly && ran < timeSlice && t.IsCheapOnly(ctx):
		return nil
	}
	return t.awaitLongSlot(ctx, now)
}

// IsCheapOnly reports whether the request should fail instead of doing expensive work. t must not be nil.
func (t *Task) IsCheapOnly(ctx context.Context) bool {
	return t.config.IsCheapOnly != nil && t.config.IsCheapOnly(ctx)
}

// awaitLongSlot acquires a slot for the next time slice.
func (t *Task) awaitLongSlot(ctx context.Context, now time.Duration) error {
	t.slot, t.rejection = t.scheduler.requestLong(t, now)
	if t.rejection != nil {
		return t.rejection
	}
	t.awaitSlot(ctx)
	t.sliceEnd = t.read + timeSlice
	if t.slot == nil {
		return context.Cause(ctx)
	}
	return nil
}

// run starts the task's clock at the given time. If the task needs a short slot, it waits for the slot first,
// and the wait is not counted. If ctx is done during the wait, the task runs without a slot until it notices
// the cancellation.
func (t *Task) run(ctx context.Context, now time.Duration) {
	t.state = running
	t.read = now
	if !t.scheduler.mayNeedShortSlot(t.owner, now) {
		return
	}
	t.slot = t.scheduler.requestShort(t, now)
	if t.slot != nil {
		t.awaitSlot(ctx)
	}
}

// awaitSlot waits until t.slot is granted, or cancels the request if ctx is done first. The wait is not
// charged.
func (t *Task) awaitSlot(ctx context.Context) {
	// Check the slot first, to avoid calling ctx.Done. On a request's context, that call starts a timer.
	select {
	case <-t.slot.granted:
	default:
		select {
		case <-t.slot.granted:
		case <-ctx.Done():
			t.scheduler.free(t.slot)
			t.slot = nil
		}
	}
	t.read = t.scheduler.now()
}

// readClock adds the time since the last reading to the task, and returns the current time.
func (t *Task) readClock() time.Duration {
	now := t.scheduler.now()
	t.ran += now - t.read
	t.uncharged += now - t.read
	t.read = now
	return now
}

// settle charges a running task's time to its owner, and frees its slot. To avoid the scheduler's lock, it
// does not charge a very short task that has no slot.
func (t *Task) settle() {
	now := t.readClock()
	if t.ran >= minCharge || t.slot != nil {
		t.scheduler.settle(t, now)
	}
}
