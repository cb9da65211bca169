package authz

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	freeWork   = time.Millisecond      // how long a question runs without a slot, counted from its first pause
	turnLength = 10 * time.Millisecond // how long a question keeps a slot while others wait
	maxWaiting = 256                   // maximum number of questions that wait for a slot
)

// turns schedules expensive questions, so that they never take all processors. A
// question starts without a slot and needs one after freeWork. There are half as many
// slots as processors. While questions wait, callers take turns. In a caller's turn,
// a question that has had no turn yet comes first, then the oldest. So short questions
// do not wait for long ones, and few long ones hold memory at the same time.
//
// A holder of a slot must not wait for something that needs a slot: that is a deadlock.
type turns struct {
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
	questions []*turn
}

// newTurns returns the scheduler for a number of processors. A nil caller means that
// all questions come from one caller.
func newTurns(processors int, caller func(context.Context) (name string, cheapOnly bool)) *turns {
	if caller == nil {
		caller = func(context.Context) (string, bool) { return "", false }
	}
	return &turns{caller: caller, start: time.Now().Add(-1), free: max(processors/2, 1)}
}

// A turn is the state of one question, and its graph.Turn. One goroutine uses it at a
// time and calls release at the end. All fields but turns start as zero.
type turn struct {
	turns *turns
	begun time.Duration // the first pause, by the turns' clock; 0 = there was none
	until time.Duration // when its turn ends; 0 = it has had none
	holds bool          // it has a slot; while it waits, guarded by turns.mu
	err   error         // why it was refused; while it waits, guarded by turns.mu

	known  bool          // caller is set
	caller string        // found when the first slot is needed, so that cheap questions do not pay for it
	ready  chan struct{} // closed when the wait is over: holds or err is set
}

var (
	errOverloaded = &Error{Code: ResourceExhausted, Reason: "OVERLOADED", Message: "too many expensive questions are waiting",
		Fix: "send fewer expensive requests at a time, and repeat this one later", Retry: time.Second}
	errExpensive = &Error{Code: FailedPrecondition, Reason: "EXPENSIVE", Message: "the question is expensive, and the request asks for cheap answers only",
		Fix: "send the request without the header pemba-cheap-only"}
)

// Pause waits for a slot if the question needs one, or if its turn is over.
func (t *turn) Pause(ctx context.Context) error { return t.pause(ctx, freeWork) }

// Take waits until the question has a slot.
func (t *turn) Take(ctx context.Context) error { return t.pause(ctx, 0) }

// pause is Pause with free instead of freeWork.
func (t *turn) pause(ctx context.Context, free time.Duration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if t.err != nil {
		return t.err
	}
	now := time.Since(t.turns.start)
	if t.begun == 0 {
		t.begun = now
	}
	if t.holds && now < t.until || !t.holds && now < t.begun+free {
		return nil
	}
	return t.await(ctx)
}

// await gets a slot for the next turnLength.
func (t *turn) await(ctx context.Context) error {
	s := t.turns
	if !t.known {
		var cheapOnly bool
		if t.caller, cheapOnly = s.caller(ctx); cheapOnly {
			t.err = errExpensive
			return t.err
		}
		t.known = true
	}
	if s.enter(t) {
		select {
		case <-t.ready:
		case <-ctx.Done():
			s.leave(t)
			return context.Cause(ctx)
		}
	}
	t.until = time.Since(s.start) + turnLength
	return t.err
}

// takeTurn waits for a slot, for work that cannot pause. The caller releases it.
func (s *Service) takeTurn(ctx context.Context) (*turn, error) {
	t := &turn{turns: s.turns}
	if err := t.Take(ctx); err != nil {
		return nil, contextError(err)
	}
	return t, nil
}

// release returns the slot, if there is one. The question can continue: it gets
// another slot at its next pause.
func (t *turn) release() {
	if !t.holds {
		return
	}
	s := t.turns
	s.mu.Lock()
	defer s.mu.Unlock()
	s.giveLocked(t)
}

// enter gives t a slot or refuses it, or reports that it must wait for t.ready.
func (s *turns) enter(t *turn) (waits bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case t.holds && s.waiting == 0:
		return false
	case s.free > 0:
		s.free--
		t.holds = true
		return false
	case !t.holds && s.waiting >= maxWaiting && !s.makeRoomLocked(t):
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
	if t.holds {
		s.giveLocked(t)
	}
	return true
}

// queueLocked returns a caller's queue, nil if it has none.
func (s *turns) queueLocked(caller string) *queue {
	i := slices.IndexFunc(s.queue, func(q *queue) bool { return q.caller == caller })
	if i < 0 {
		return nil
	}
	return s.queue[i]
}

// giveLocked gives the slot of t to the question whose turn is next.
func (s *turns) giveLocked(t *turn) {
	t.holds = false
	if s.waiting == 0 {
		s.free++
		return
	}
	q := s.queue[0]
	next := slices.MinFunc(q.questions, compareTurns)
	s.removeLocked(next)
	if len(q.questions) > 0 { // the next turn is another caller's
		s.queue = append(s.queue[1:], q)
	}
	next.holds = true
	close(next.ready)
}

// compareTurns orders a caller's questions: new ones before those that have had a
// turn, each by age.
func compareTurns(a, b *turn) int {
	switch isNew := a.until == 0; {
	case isNew == (b.until == 0):
		return cmp.Compare(a.begun, b.begun)
	case isNew:
		return -1
	}
	return 1
}

// removeLocked takes t out of its queue if it is there.
func (s *turns) removeLocked(t *turn) {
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

// leave ends the wait of t because its context has ended. t may have received a slot
// just before; release returns it.
func (s *turns) leave(t *turn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(t)
}

// makeRoomLocked refuses one question of the caller with the most waiting questions,
// counting t: the newest one. It reports false if that is t.
func (s *turns) makeRoomLocked(t *turn) bool {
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
	last := slices.MaxFunc(busiest.questions, func(a, b *turn) int { return cmp.Compare(a.begun, b.begun) })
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
	s.turns.mu.Lock()
	defer s.turns.mu.Unlock()
	return Load{s.turns.waiting, s.turns.refused}
}
