package authz

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
)

const (
	// maxWorkWithoutSlot is how long a question may run without a slot, counted from its first pause.
	maxWorkWithoutSlot = time.Millisecond
	// timeSlice is how long a question keeps its slot while others wait.
	timeSlice = 10 * time.Millisecond
	// maxWaiting limits the questions that wait for a slot.
	maxWaiting = 256
)

// A scheduler keeps expensive questions from taking all processors. It hands out slots, of which there
// are half as many as processors. A question starts without a slot, and needs one after
// maxWorkWithoutSlot.
//
// While questions wait, their callers take turns. Among the questions of one caller, those that have
// not had a slot yet come first, and then the oldest. So short questions do not wait for long ones,
// and few long ones hold memory at the same time.
//
// The holder of a slot must not wait for anything that needs a slot, or it may deadlock.
type scheduler struct {
	// caller identifies the caller of a question. See Options.Caller.
	caller func(context.Context) (name string, cheapOnly bool)
	// start is the zero of the scheduler's clock. It lies before every pause.
	start time.Time

	// mu guards the fields below.
	mu sync.Mutex
	// freeSlots is the number of unused slots. It is zero whenever a question waits.
	freeSlots int
	// queues has one element for each caller with a waiting question. The first has the next turn.
	queues []*queue
	// waiting is the number of questions in all queues.
	waiting int
	// refused counts the questions that were refused because too many were waiting.
	refused uint64
}

// A queue holds the waiting questions of one caller. It is never empty.
type queue struct {
	caller    string
	questions []*task
}

// newScheduler returns a scheduler for a number of processors. If caller is nil, all questions count
// as coming from one caller.
func newScheduler(processors int, caller func(context.Context) (name string, cheapOnly bool)) *scheduler {
	if caller == nil {
		caller = func(context.Context) (string, bool) { return "", false }
	}
	// The clock starts in the past, because a task uses the time zero to mean "never".
	return &scheduler{caller: caller, start: time.Now().Add(-1), freeSlots: max(processors/2, 1)}
}

// A task is the scheduling state of one question. It implements graph.Scheduler. Only one goroutine
// may use it at a time, and must call release at the end. A new task needs only the scheduler field.
type task struct {
	scheduler *scheduler
	// firstPause is the time of the first pause by the scheduler's clock, or zero before that.
	firstPause time.Duration
	// sliceEnd is the end of the task's current or last time slice, or zero if it has had none.
	sliceEnd time.Duration
	// hasSlot reports that the task holds a slot, and err says why it was refused one. While the task
	// waits, both are guarded by scheduler.mu.
	hasSlot bool
	err     error

	// caller is valid if hasCaller is set. It is looked up when the task first needs a slot, so that
	// cheap questions do not pay for the lookup.
	hasCaller bool
	caller    string
	// ready is closed when a wait ends, after hasSlot or err has been set.
	ready chan struct{}
}

var (
	errOverloaded = &Error{Reason: apierr.Overloaded, Message: "too many expensive questions are waiting",
		Fix: "send fewer expensive requests at a time, and repeat this one later", Retry: time.Second}
	errExpensive = &Error{Reason: apierr.Expensive, Message: "the question is expensive, and the request asks for cheap answers only",
		Fix: "send the request without the header pemba-cheap-only"}
)

// Pause waits for a slot if the question has run too long without one, or if its time slice is over.
func (t *task) Pause(ctx context.Context) error { return t.pause(ctx, maxWorkWithoutSlot) }

// Acquire waits until the question has a slot.
func (t *task) Acquire(ctx context.Context) error { return t.pause(ctx, 0) }

// pause waits for a slot if the time slice is over, or if the task has no slot and its first pause was
// at least allowance ago.
func (t *task) pause(ctx context.Context, allowance time.Duration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if t.err != nil {
		return t.err
	}
	now := time.Since(t.scheduler.start)
	if t.firstPause == 0 {
		t.firstPause = now
	}
	if t.hasSlot && now < t.sliceEnd || !t.hasSlot && now < t.firstPause+allowance {
		return nil
	}
	return t.await(ctx)
}

// await acquires a slot for the next time slice.
func (t *task) await(ctx context.Context) error {
	s := t.scheduler
	if !t.hasCaller {
		var cheapOnly bool
		t.caller, cheapOnly = s.caller(ctx)
		if cheapOnly {
			t.err = errExpensive
			return t.err
		}
		t.hasCaller = true
	}
	if s.acquire(t) {
		select {
		case <-t.ready:
		case <-ctx.Done():
			s.cancelWait(t)
			return context.Cause(ctx)
		}
	}
	t.sliceEnd = time.Since(s.start) + timeSlice
	return t.err
}

// acquireSlot waits for a slot, for work that cannot pause. The caller must release the task.
func (s *Service) acquireSlot(ctx context.Context) (*task, error) {
	t := &task{scheduler: s.scheduler}
	if err := t.Acquire(ctx); err != nil {
		return nil, contextError(err)
	}
	return t, nil
}

// release gives up the task's slot, if it has one. The question may continue, and acquires another
// slot at its next pause.
func (t *task) release() {
	if !t.hasSlot {
		return
	}
	s := t.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handOverLocked(t)
}

// acquire gives t a slot, refuses it by setting t.err, or queues it. It reports whether t was queued
// and must wait for t.ready.
func (s *scheduler) acquire(t *task) (waits bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case t.hasSlot && s.waiting == 0:
		// Nobody waits, so t keeps its slot.
		return false
	case s.freeSlots > 0:
		s.freeSlots--
		t.hasSlot = true
		return false
	case !t.hasSlot && s.waiting >= maxWaiting && !s.shedLocked(t):
		// The queue is full, and shedLocked has refused t.
		return false
	}
	t.ready = make(chan struct{})
	q := s.queueLocked(t.caller)
	if q == nil {
		q = &queue{caller: t.caller}
		s.queues = append(s.queues, q)
	}
	q.questions = append(q.questions, t)
	s.waiting++
	if t.hasSlot {
		s.handOverLocked(t)
	}
	return true
}

// queueLocked returns a caller's queue, or nil if the caller has no waiting question.
func (s *scheduler) queueLocked(caller string) *queue {
	i := slices.IndexFunc(s.queues, func(q *queue) bool { return q.caller == caller })
	if i < 0 {
		return nil
	}
	return s.queues[i]
}

// handOverLocked gives the slot of t to the question whose turn is next.
func (s *scheduler) handOverLocked(t *task) {
	t.hasSlot = false
	if s.waiting == 0 {
		s.freeSlots++
		return
	}
	q := s.queues[0]
	next := slices.MinFunc(q.questions, compareTasks)
	s.removeLocked(next)
	if len(q.questions) > 0 {
		// Move the caller to the back, so that another caller has the next turn.
		s.queues = append(s.queues[1:], q)
	}
	next.hasSlot = true
	close(next.ready)
}

// compareTasks orders the questions of one caller. Those that have not had a slot come first. Within
// each group, older questions come first.
func compareTasks(a, b *task) int {
	aIsNew, bIsNew := a.sliceEnd == 0, b.sliceEnd == 0
	switch {
	case aIsNew == bIsNew:
		return cmp.Compare(a.firstPause, b.firstPause)
	case aIsNew:
		return -1
	}
	return 1
}

// removeLocked takes t out of its queue if it is there.
func (s *scheduler) removeLocked(t *task) {
	q := s.queueLocked(t.caller)
	if q == nil {
		return
	}
	i := slices.Index(q.questions, t)
	if i < 0 {
		return
	}
	q.questions = slices.Delete(q.questions, i, i+1)
	s.waiting--
	if len(q.questions) == 0 {
		s.queues = slices.DeleteFunc(s.queues, func(o *queue) bool { return o == q })
	}
}

// cancelWait removes t from its queue, because its request has ended. If t was given a slot at the
// same moment, cancelWait passes the slot on: a task that fails to acquire a slot need not release one.
func (s *scheduler) cancelWait(t *task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(t)
	if t.hasSlot {
		s.handOverLocked(t)
	}
}

// shedLocked makes room for t when too many questions wait. It refuses the newest question of the
// caller who has the most, counting t. It returns false if the refused question is t itself.
func (s *scheduler) shedLocked(t *task) bool {
	s.refused++
	busiest := slices.MaxFunc(s.queues, func(a, b *queue) int { return cmp.Compare(len(a.questions), len(b.questions)) })
	ofCaller := 1
	if q := s.queueLocked(t.caller); q != nil {
		ofCaller += len(q.questions)
	}
	if ofCaller >= len(busiest.questions) {
		t.err = errOverloaded
		return false
	}
	last := slices.MaxFunc(busiest.questions, func(a, b *task) int { return cmp.Compare(a.firstPause, b.firstPause) })
	s.removeLocked(last)
	last.err = errOverloaded
	close(last.ready)
	return true
}

// Load says how busy the node is with expensive questions.
type Load struct {
	// Waiting is the number of questions that wait for a slot.
	Waiting int
	// Refused is the number of questions that have been refused with the reason OVERLOADED.
	Refused uint64
}

// Load returns how busy the node is with expensive questions.
func (s *Service) Load() Load {
	s.scheduler.mu.Lock()
	defer s.scheduler.mu.Unlock()
	return Load{Waiting: s.scheduler.waiting, Refused: s.scheduler.refused}
}
