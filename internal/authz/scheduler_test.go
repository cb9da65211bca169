package authz

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// asker is the context key under which tests store the caller's name.
type asker struct{}

func by(ctx context.Context, caller string) context.Context {
	return context.WithValue(ctx, asker{}, caller)
}

func newTestScheduler(processors int) *scheduler {
	return newScheduler(processors, func(ctx context.Context) (string, bool) {
		name, _ := ctx.Value(asker{}).(string)
		return name, name == "hedge"
	})
}

// work simulates a question that runs for length and pauses every 100 µs of a
// virtual clock.
func (s *scheduler) work(ctx context.Context, length time.Duration) error {
	t := &task{scheduler: s}
	defer t.release()
	for range length / (100 * time.Microsecond) {
		<-time.After(100 * time.Microsecond)
		if err := t.Pause(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *scheduler) load() Load {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Load{s.waiting, s.refused}
}

func TestScheduler_CheapQuestionsNeitherWaitNorLookUpTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScheduler(2, func(context.Context) (string, bool) { panic("asked who it is") })
		s.freeSlots = 0
		if err := s.work(t.Context(), maxWorkWithoutSlot); err != nil {
			t.Error(err)
		}
	})
}

// However many questions one caller asks, another caller's question takes at most
// about twice as long as alone.
func TestScheduler_IsRoundRobinAmongCallers(t *testing.T) {
	for processors, slots := range map[int]int{1: 1, 2: 1, 5: 2, 8: 4} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestScheduler(processors)
			ctx, cancel := context.WithCancel(t.Context())
			var busy sync.WaitGroup
			for range 64 {
				busy.Go(func() { _ = s.work(by(ctx, "busy"), time.Hour) })
			}
			<-time.After(time.Second)
			if got := s.load().Waiting; got != 64-slots {
				t.Errorf("%d processors: %d questions wait, want %d", processors, got, 64-slots)
			}
			const alone = 100 * time.Millisecond
			firstPause := time.Now()
			if err := s.work(by(ctx, "other"), alone); err != nil {
				t.Error(err)
			}
			if took := time.Since(firstPause); took > 2*alone+2*timeSlice {
				t.Errorf("%d processors: it took %v beside 64 questions of another caller, %v alone", processors, took, alone)
			}
			cancel()
			busy.Wait()
			if got := s.load(); s.freeSlots != slots || got != (Load{}) || len(s.queues) != 0 {
				t.Errorf("%d processors: at the end %d slots are free, %+v", processors, s.freeSlots, got)
			}
		})
	}
}

// Among one caller's questions, short ones do not wait for long ones, and long ones
// finish one after the other.
func TestScheduler_OfOneCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestScheduler(2)
		const n, length = 10, 100 * time.Millisecond
		var long sync.WaitGroup
		var done atomic.Int64
		for range n {
			long.Go(func() {
				_ = s.work(t.Context(), length)
				done.Add(1)
			})
			<-time.After(time.Microsecond)
		}
		<-time.After(n / 2 * length)
		if got := done.Load(); got < n/2-2 {
			t.Errorf("%d of %d long questions are answered after half of their time", got, n)
		}
		firstPause := time.Now()
		if err := s.work(t.Context(), 5*time.Millisecond); err != nil {
			t.Error(err)
		}
		if took := time.Since(firstPause); took > 5*time.Millisecond+timeSlice {
			t.Errorf("the short one took %v", took)
		}
		long.Wait()
	})
}

func TestScheduler_ShedsTheBusiestCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestScheduler(2)
		ctx, cancel := context.WithCancel(t.Context())
		var mu sync.Mutex
		refused := map[string]int{}
		var all sync.WaitGroup
		ask := func(caller string, n int) {
			for range n {
				all.Go(func() {
					if err := s.work(by(ctx, caller), time.Hour); errors.Is(err, errOverloaded) {
						mu.Lock()
						defer mu.Unlock()
						refused[caller]++
					}
				})
			}
			<-time.After(10 * maxWorkWithoutSlot)
		}
		ask("busy", 1+maxWaiting)
		ask("other", 100)
		ask("busy", 10)
		ask("third", 1)
		ask("other", 100)
		got := s.load()
		cancel()
		all.Wait()
		// Two callers compete for the 256 places in the queue, and a third caller needs one place.
		if refused["third"] != 0 || refused["busy"] < 137 || refused["busy"] > 140 || got.Waiting != maxWaiting ||
			got.Refused != uint64(refused["busy"]+refused["other"]) || refused["other"]+refused["busy"] != 211 {
			t.Errorf("%+v, refused: %v", got, refused)
		}
	})
}

func TestScheduler_CheapOnlyCallersDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestScheduler(2)
		firstPause := time.Now()
		if err := s.work(by(t.Context(), "hedge"), time.Hour); !errors.Is(err, errExpensive) || time.Since(firstPause) > 2*maxWorkWithoutSlot {
			t.Errorf("after %v: %v", time.Since(firstPause), err)
		}
		if s.freeSlots != 1 {
			t.Error("it has a slot")
		}
	})
}

// A list gives up its slot while its reader is slow, and when it ends for any reason.
func TestList_WaitsAndEndsWithoutASlot(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	slots := w.scheduler.freeSlots
	request := ListObjectsRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}}
	for name, at := range map[string]func(l *List){
		"rest":  func(l *List) { l.ReleaseSlot() },
		"end":   func(*List) {},
		"panic": func(*List) { panic("reader") },
	} {
		l, err := w.ListObjects(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		func() {
			defer func() { _ = recover() }()
			err = l.Each(t.Context(), func(Listed) bool {
				if err := l.task.Acquire(t.Context()); err != nil || w.scheduler.freeSlots != slots-1 {
					t.Errorf("%s: %d slots are free, %v", name, w.scheduler.freeSlots, err)
				}
				at(l)
				if name == "rest" && w.scheduler.freeSlots != slots {
					t.Errorf("%d slots are free while the list rests", w.scheduler.freeSlots)
				}
				return true
			})
		}()
		if err != nil || w.scheduler.freeSlots != slots {
			t.Errorf("%s: %d of %d slots are free, %v", name, w.scheduler.freeSlots, slots, err)
		}
	}
}

// If a batch gets no slot, only its expensive questions fail.
func TestBatchCheck_AnswersCheapQuestionsWithoutASlot(t *testing.T) {
	w := newWorld(t)
	w.schema(`
caveat loops(l list<int>) { l.all(x, l.all(y, x + y < 3)) }
definition user {}
definition doc { relation viewer: user | user with loops }`)
	w.touch("doc:a#viewer@user:ann", "doc:a#viewer@user:bob[loops]")
	w.scheduler.caller = func(context.Context) (string, bool) { return "hedge", true }
	r := BatchRequest{Questions: make([]Question, 3*checkBatchSize)}
	for i := range r.Questions {
		r.Questions[i] = ask("doc:a", "viewer", "user:ann").Question
		if i%10 == 5 {
			r.Questions[i].Subject.ID = "bob"
			r.Questions[i].Context = map[string]any{"l": slices.Repeat([]any{1.0}, 100)}
		}
	}
	answer, err := w.BatchCheck(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	for i, got := range answer.Results {
		if expensive := i%10 == 5; errors.Is(got.Err, errExpensive) != expensive || !expensive && got.Decision != Allowed {
			t.Errorf("question %d: %v, %v", i, got.Decision, got.Err)
		}
	}
}

// The schema in force is compiled without a slot, because all questions wait for it.
// Schemas of old views and schemas that are only compared need one.
func TestScheduler_CompilingOtherSchemasNeedsASlot(t *testing.T) {
	w := newWorld(t)
	before := w.schema(docs + "\ndefinition a {}")
	w.schema(docs + "\ndefinition b {}")
	if got := w.decide(ask("doc:a", "view", "user:ann")); got != "denied" {
		t.Fatal(got)
	}
	w.touch("doc:a#viewer@user:ann")
	forget := func() {
		w.graphs.mu.Lock()
		defer w.graphs.mu.Unlock()
		for w.graphs.order.Len() > 0 {
			w.graphs.evict(w.graphs.order.Front())
		}
	}
	forget()

	w.scheduler.freeSlots, w.scheduler.waiting = 0, maxWaiting
	w.scheduler.queues = []*queue{{questions: make([]*task, maxWaiting)}}
	old := ask("doc:a", "view", "user:ann")
	old.Consistency = Consistency{Exactly, before}
	if got := w.decide(old); got != "OVERLOADED" {
		t.Errorf("at an old view: %s", got)
	}
	if _, err := w.DiffSchema(t.Context(), DiffSchemaRequest{Source: docs}); !errors.Is(err, errOverloaded) {
		t.Errorf("diff: %v", err)
	}
	forget()
	if got := w.decide(ask("doc:a", "view", "user:ann")); got != "allowed" {
		t.Errorf("at the newest view: %s", got)
	}
}

// A request can be cancelled at the moment at which its task gets a slot. If that slot were lost,
// all later expensive questions and writes of schemas would wait for ever.
func TestScheduler_KeepsASlotThatACancelledTaskWasGiven(t *testing.T) {
	s := newScheduler(1, nil)
	running, cancelled := &task{scheduler: s}, &task{scheduler: s}
	if s.acquire(running) || !s.acquire(cancelled) {
		t.Fatal("want the first task to get the only slot, and the second one to wait")
	}
	running.release()
	s.cancelWait(cancelled)
	if s.freeSlots != 1 {
		t.Errorf("got %d free slots after the cancellation, want 1", s.freeSlots)
	}
	cancelled.release()
	if s.freeSlots != 1 {
		t.Errorf("got %d free slots after the cancelled task has also released its slot, want 1", s.freeSlots)
	}
}
