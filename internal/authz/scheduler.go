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
	maxWorkWithoutSlot = time.Millisecond      // how long a question runs without a slot, counted from its first pause
	timeSlice          = 10 * time.Millisecond // how long a question keeps a slot while others wait
	maxWaiting         = 256                   // maximum number of questions that wait for a slot
)

// scheduler schedules expensive questions, so that they never take all processors. A
// question starts without a slot and needs one after maxWorkWithoutSlot. There are half as many
// slots as processors. While questions wait, callers take turns. In a caller's turn,
// a question that has had no turn yet comes first, then the oldest. So short questions
// do not wait for long ones, and few long ones hold memory at the same time.
//
// A holder of a slot must not wait for something that needs a slot: that is a deadlock.
type scheduler struct {
	caller func(context.Context) (name string, cheapOnly bool)
	start  time.Time // the clock's zero, before the first pause

	mu      sync.Mutex
	free    int      // guarded by mu: slots; 0 while a question waits
	queue   []*queue // guarded by mu: one for each caller with a waiting question; the first has the next turn
	waiting int      // guarded by mu: questions in all queues
	refused uint64   // guarded by mu
}

// A queue holds the waiting questions of one caller, at least one.
type queue struct {
	caller    string
	questions []*task
}

// newScheduler returns the scheduler for a number of processors. A nil caller means that
// all questions come from one caller.
func newScheduler(processors int, caller func(context.Context) (name string, cheapOnly bool)) *scheduler {
	if caller == nil {
		caller = func(context.Context) (string, bool) { return "", false }
	}
	return &scheduler{caller: caller, start: time.Now().Add(-1), free: max(processors/2, 1)}
}

// A task is the state of one question, and its graph.Scheduler. One goroutine uses it at a
// time and calls release at the end. All fields but scheduler start as zero.
type task struct {
	scheduler  *scheduler
	firstPause time.Duration // the first pause, by the scheduler's clock; 0 = there was none
	until      time.Duration // when its turn ends; 0 = it has had none
	hasSlot    bool          // it has a slot; while it waits, guarded by scheduler.mu
	err        error         // why it was refused; while it waits, guarded by scheduler.mu

	hasCaller bool          // caller is set
	caller    string        // found when the first slot is needed, so that cheap questions do not pay for it
	ready     chan struct{} // closed when the wait is over: hasSlot or err is set
}

var (
	errOverloaded = &Error{Reason: apierr.Overloaded, Message: "too many expensive questions are waiting",
		Fix: "send fewer expensive requests at a time, and repeat this one later", Retry: time.Second}
	errExpensive = &Error{Reason: apierr.Expensive, Message: "the question is expensive, and the request asks for cheap answers only",
		Fix: "send the request without the header pemba-cheap-only"}
)

// Pause waits for a slot if the question needs one, or if its turn is over.
func (t *task) Pause(ctx context.Context) error { return t.pause(ctx, maxWorkWithoutSlot) }

// Acquire waits until the question has a slot.
func (t *task) Acquire(ctx context.Context) error { return t.pause(ctx, 0) }

// pause is Pause with free instead of maxWorkWithoutSlot.
func (t *task) pause(ctx context.Context, free time.Duration) error {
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
	if t.hasSlot && now < t.until || !t.hasSlot && now < t.firstPause+free {
		return nil
	}
	return t.await(ctx)
}

// await gets a slot for the next timeSlice.
func (t *task) await(ctx context.Context) error {
	s := t.scheduler
	if !t.hasCaller {
		var cheapOnly bool
		if t.caller, cheapOnly = s.caller(ctx); cheapOnly {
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
	t.until = time.Since(s.start) + timeSlice
	return t.err
}

// acquireSlot waits for a slot, for work that cannot pause. The caller releases it.
func (s *Service) acquireSlot(ctx context.Context) (*task, error) {
	t := &task{scheduler: s.scheduler}
	if err := t.Acquire(ctx); err != nil {
		return nil, contextError(err)
	}
	return t, nil
}

// release returns the slot, if there is one. The question can continue: it gets
// another slot at its next pause.
func (t *task) release() {
	if !t.hasSlot {
		return
	}
	s := t.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handOverLocked(t)
}

// acquire gives t a slot or refuses it, or reports that it must wait for t.ready.
func (s *scheduler) acquire(t *task) (waits bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case t.hasSlot && s.waiting == 0:
		return false
	case s.free > 0:
		s.free--
		t.hasSlot = true
		return false
	case !t.hasSlot && s.waiting >= maxWaiting && !s.shedLocked(t):
		return false
	}
	t.ready = make(chan struct{})
	q := s.queueLocked(t.caller)
	if q == nil {
		q = &queue{caller: t.caller}
		s.queue = append(s.queue, q)
	}
	q.questions = append(q.questions, t)
	s.waiting++
	if t.hasSlot {
		s.handOverLocked(t)
	}
	return true
}

// queueLocked returns a caller's queue, nil if it has none.
func (s *scheduler) queueLocked(caller string) *queue {
	i := slices.IndexFunc(s.queue, func(q *queue) bool { return q.caller == caller })
	if i < 0 {
		return nil
	}
	return s.queue[i]
}

// handOverLocked gives the slot of t to the question whose turn is next.
func (s *scheduler) handOverLocked(t *task) {
	t.hasSlot = false
	if s.waiting == 0 {
		s.free++
		return
	}
	q := s.queue[0]
	next := slices.MinFunc(q.questions, compareTasks)
	s.removeLocked(next)
	if len(q.questions) > 0 { // the next turn is another caller's
		s.queue = append(s.queue[1:], q)
	}
	next.hasSlot = true
	close(next.ready)
}

// compareTasks orders a caller's questions: new ones before those that have had a
// turn, each by age.
func compareTasks(a, b *task) int {
	switch isNew := a.until == 0; {
	case isNew == (b.until == 0):
		return cmp.Compare(a.firstPause, b.firstPause)
	case isNew:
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
	if s.waiting--; len(q.questions) == 0 {
		s.queue = slices.DeleteFunc(s.queue, func(o *queue) bool { return o == q })
	}
}

// cancelWait ends the wait of t because its context has ended. t may have received a slot
// just before; release returns it.
func (s *scheduler) cancelWait(t *task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(t)
}

// shedLocked refuses one question of the caller with the most waiting questions,
// counting t: the newest one. It reports false if that is t.
func (s *scheduler) shedLocked(t *task) bool {
	s.refused++
	busiest := slices.MaxFunc(s.queue, func(a, b *queue) int { return cmp.Compare(len(a.questions), len(b.questions)) })
	own := 1
	if q := s.queueLocked(t.caller); q != nil {
		own += len(q.questions)
	}
	if own >= len(busiest.questions) {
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
	Waiting int    // questions that wait for a slot
	Refused uint64 // with OVERLOADED, since the start
}

// Load returns how busy the node is with expensive questions.
func (s *Service) Load() Load {
	s.scheduler.mu.Lock()
	defer s.scheduler.mu.Unlock()
	return Load{s.scheduler.waiting, s.scheduler.refused}
}
