package work

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// step is how long simulated work runs between two pauses, by the virtual clock.
const step = 100 * time.Microsecond

func (s *Scheduler) begin(ctx context.Context, c TaskConfig) *Task {
	t := new(Task)
	t.Init(s, c)
	t.Begin(ctx)
	return t
}

func of(tenant string) TaskConfig { return TaskConfig{Owner: Tenant(tenant)} }

// work simulates a request that runs for length.
func (s *Scheduler) work(ctx context.Context, c TaskConfig, length time.Duration) error {
	t := s.begin(ctx, c)
	defer t.End()
	t.Serve(ctx, "")
	for range length / step {
		<-time.After(step)
		if err := t.Pause(ctx); err != nil {
			return err
		}
	}
	return nil
}

// simulate runs a test with a scheduler and a virtual clock. spawn starts n goroutines that repeat a
// function until the test ends. At the end, nothing may be held.
func simulate(t *testing.T, cpus int, test func(t *testing.T, s *Scheduler, spawn func(n int, repeated func(context.Context)))) {
	synctest.Test(t, func(t *testing.T) {
		s := NewScheduler(cpus)
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		test(t, s, func(n int, repeated func(context.Context)) {
			for range n {
				all.Go(func() {
					for ctx.Err() == nil {
						repeated(ctx)
					}
				})
			}
		})
		cancel()
		all.Wait()
		<-time.After(maxShortSlot)
		s.mu.Lock()
		defer s.mu.Unlock()
		for owner, a := range s.accounts {
			if !a.isIdle() {
				t.Errorf("%v still holds or awaits something: %+v", owner, a)
			}
		}
		if s.running != 0 || s.waiting != 0 {
			t.Errorf("got %d held and %d awaited slots at the end, want none", s.running, s.waiting)
		}
	})
}

func TestTask_CheapWorkTakesNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewScheduler(2)
		s.mu.Lock()
		defer s.mu.Unlock()
		task := s.begin(t.Context(), TaskConfig{HasManyTenants: true, IsCheapOnly: func(context.Context) bool { panic("asked for headers") }})
		task.Serve(t.Context(), "shop")
		<-time.After(minCharge - 1)
		if err := task.Pause(t.Context()); err != nil {
			t.Error(err)
		}
		task.End()
	})
}

func TestTask_IsChargedForItsTimeButNotForWaiting(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		ctx, gateway := t.Context(), Owner{Kind: "caller", Name: "gateway"}
		task := new(Task)
		task.Init(s, TaskConfig{Owner: gateway, HasManyTenants: true})
		task.BeginMessage(ctx, LargeMessage)
		<-time.After(time.Second)
		task.Serve(ctx, "shop")
		<-time.After(2 * time.Second)
		suspended := task.Suspend()
		<-time.After(time.Minute)
		suspended.Resume(ctx)
		if err := task.Acquire(ctx); err != nil {
			t.Fatal(err)
		}
		_ = task.Send(ctx, func() error {
			<-time.After(time.Minute)
			if got := s.Load().Running; got != 0 {
				t.Errorf("got %d held slots beside a slow client, want 0", got)
			}
			return nil
		})
		task.End()
		got := s.Load().ChargedTo
		if want := 2*time.Second + sendInterval; got[gateway] != time.Second || got[Tenant("shop")] != want {
			t.Errorf("got the charges %v, want 1s for the gateway and %v for the tenant", got, want)
		}
	})
}

// An owner cannot get more CPU time by sending more requests, or by overrunning its time slices.
func TestSlots_FollowTheTimeUsed(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
		spawn(64, func(ctx context.Context) { _ = s.work(ctx, of("many"), time.Hour) })
		spawn(2, func(ctx context.Context) { _ = s.work(ctx, of("few"), time.Hour) })
		spawn(8, func(ctx context.Context) {
			task := s.begin(ctx, of("overruns"))
			defer task.End()
			if task.Acquire(ctx) == nil {
				<-time.After(5 * timeSlice)
			}
		})
		<-time.After(6 * time.Second)
		charged := s.Load().ChargedTo
		for _, name := range []string{"many", "few", "overruns"} {
			if got := charged[Tenant(name)]; got < 1600*time.Millisecond || got > 2400*time.Millisecond {
				t.Errorf("%s got %v, want about a third of 6s: %v", name, got, charged)
			}
		}
	})
}

func TestSlots_ALightOwnerDoesNotWaitForWorkThatCannotPause(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
		spawn(8, func(ctx context.Context) {
			task := s.begin(ctx, of("heavy"))
			defer task.End()
			if task.Acquire(ctx) == nil {
				<-time.After(time.Second)
			}
		})
		<-time.After(2500 * time.Millisecond)
		if got := s.Load().Running; got != 1 {
			t.Errorf("the heavy owner holds %d slots, want 1", got)
		}
		const length = 15 * time.Millisecond
		begun := time.Now()
		if err := s.work(t.Context(), of("light"), length); err != nil || time.Since(begun) != length {
			t.Errorf("got %v after %v, want no error after %v", err, time.Since(begun), length)
		}
	})
}

// Among one owner's tasks, short ones do not wait for long ones, and long ones finish one after the other.
func TestSlots_OfOneOwner(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		const n, length = 10, 100 * time.Millisecond
		var long sync.WaitGroup
		var done atomic.Int64
		for range n {
			long.Go(func() {
				_ = s.work(t.Context(), of("shop"), length)
				done.Add(1)
			})
			<-time.After(time.Microsecond)
		}
		<-time.After(n / 2 * length)
		if got := done.Load(); got < n/2-2 {
			t.Errorf("%d of %d long tasks have ended after half of their time, want at least %d", got, n, n/2-2)
		}
		begun := time.Now()
		if err := s.work(t.Context(), of("shop"), 5*time.Millisecond); err != nil || time.Since(begun) > 5*time.Millisecond+timeSlice {
			t.Errorf("the short task: got %v after %v, want it to wait for at most one time slice", err, time.Since(begun))
		}
		long.Wait()
	})
}

func TestSlots_QuickTasksDoNotStarveASlowOne(t *testing.T) {
	const length = 200 * time.Millisecond
	for _, cpus := range []int{2, 8} {
		// A stream frees its slot after each part of its response.
		for _, part := range []time.Duration{length, 2 * time.Millisecond} {
			simulate(t, cpus, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
				spawn(32, func(ctx context.Context) { _ = s.work(ctx, of("shop"), 4*time.Millisecond) })
				<-time.After(length)
				ctx, cancel := context.WithTimeout(t.Context(), 4*length)
				defer cancel()
				task := s.begin(ctx, of("shop"))
				defer task.End()
				for done := step; done <= length; done += step {
					<-time.After(step)
					if err := task.Pause(ctx); err != nil {
						t.Errorf("%d CPUs, parts of %v: got %v after %v of work, want %v of work", cpus, part, err, done, length)
						return
					}
					if done%part == 0 {
						task.ReleaseSlot()
					}
				}
			})
		}
	}
}

// export simulates a stream that runs for length, and calls endPart every 2 ms.
func (s *Scheduler) export(ctx context.Context, length time.Duration, endPart func(*Task)) error {
	const part = 2 * time.Millisecond
	task := s.begin(ctx, of("shop"))
	defer task.End()

	for range length / part {
		if err := task.Pause(ctx); err != nil {
			return err
		}
		<-time.After(part)
		endPart(task)
	}
	return nil
}

func TestSlots_ExportsDoNotStarveASlowTask(t *testing.T) {
	const length = 100 * time.Millisecond
	for name, endPart := range map[string]func(*Task){"keeps its slot": (*Task).EndPart, "frees its slot": (*Task).ReleaseSlot} {
		for _, c := range []struct{ cpus, exports, quick int }{{2, 1, 0}, {2, 1, 32}, {2, 3, 4}, {8, 1, 32}, {8, 8, 0}} {
			simulate(t, c.cpus, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
				spawn(c.exports, func(ctx context.Context) { _ = s.export(ctx, time.Hour, endPart) })
				spawn(c.quick, func(ctx context.Context) { _ = s.work(ctx, of("shop"), 4*time.Millisecond) })
				<-time.After(2 * length)

				ctx, cancel := context.WithTimeout(t.Context(), 10*length)
				defer cancel()
				if err := s.work(ctx, of("shop"), length); err != nil {
					t.Errorf("%+v, an export %s: got %v, want the slow task to finish", c, name, err)
				}
			})
		}
	}
}

func TestSlots_SlowTasksDoNotStarveAnExport(t *testing.T) {
	const length = 200 * time.Millisecond
	for _, endPart := range []func(*Task){(*Task).EndPart, (*Task).ReleaseSlot} {
		simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
			spawn(4, func(ctx context.Context) { _ = s.work(ctx, of("shop"), length/2) })

			ctx, cancel := context.WithTimeout(t.Context(), 20*length)
			defer cancel()
			if err := s.export(ctx, length, endPart); err != nil {
				t.Errorf("got %v, want the export to finish", err)
			}
		})
	}
}

func TestSlots_ATaskThatOverrunsItsSlicesDoesNotStarveQuickOnes(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
		spawn(1, func(ctx context.Context) {
			task := s.begin(ctx, of("shop"))
			defer task.End()
			for task.Acquire(ctx) == nil {
				<-time.After(3 * timeSlice)
			}
		})
		<-time.After(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 4*timeSlice)
		defer cancel()
		if err := s.work(ctx, of("shop"), timeSlice/2); err != nil {
			t.Errorf("got %v, want the quick task to get the next slot", err)
		}
	})
}

func TestSlots_RejectOnlyTheOwnerAboveItsShare(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
		var mu sync.Mutex
		rejected := map[string]int{}
		requestSlots := func(c TaskConfig, n int) {
			spawn(n, func(ctx context.Context) {
				if e, ok := errors.AsType[*BudgetError](s.work(ctx, c, time.Hour)); ok {
					mu.Lock()
					rejected[e.Owner.Name]++
					mu.Unlock()
					if c.IsUrgent || !strings.Contains(e.Error(), c.Owner.String()) {
						t.Errorf("%+v: got %v", c, e)
					}
				}
				<-ctx.Done()
			})
			<-time.After(10 * maxWorkWithoutSlot)
		}
		requestSlots(of("busy"), 1+MaxWaiting)
		requestSlots(of("other"), 40)
		requestSlots(of("third"), 2)
		requestSlots(TaskConfig{Owner: Tenant("busy"), IsUrgent: true}, 5)
		mu.Lock()
		defer mu.Unlock()
		if got := s.Load(); len(rejected) != 1 || got.Waiting > MaxWaiting+1 || got.Rejected != uint64(rejected["busy"]) {
			t.Errorf("got %+v and the refusals %v, want only refusals of busy", got, rejected)
		}
	})
}

// A request can be canceled just as its task gets a slot. That slot must not be lost.
func TestSlots_KeepASlotThatACanceledTaskWasGiven(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		running, canceled := s.begin(t.Context(), of("shop")), s.begin(t.Context(), of("shop"))
		running.slot, _ = s.requestLong(running, s.now())
		awaited, _ := s.requestLong(canceled, s.now())
		running.End()
		s.free(awaited)
		canceled.End()
	})
}

func TestTask_CheapOnlyWorkFailsOrIsScheduled(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		hedge := TaskConfig{IsCheapOnly: func(context.Context) bool { return true }}
		begun := time.Now()
		if err := s.work(t.Context(), hedge, time.Hour); !errors.Is(err, ErrExpensive) || time.Since(begun) > 2*maxWorkWithoutSlot {
			t.Errorf("got %v after %v, want ErrExpensive after a millisecond", err, time.Since(begun))
		}
		// Asking for cheap work only does not let a long batch of cheap queries bypass the slots.
		task := s.begin(t.Context(), hedge)
		defer task.End()
		for _, want := range []int{0, 0, 1} {
			if err := task.Yield(t.Context()); err != nil || s.Load().Running != want {
				t.Errorf("got %v with %d slots held, want no error and %d", err, s.Load().Running, want)
			}
			<-time.After(timeSlice * 2 / 3)
		}
	})
}

// shortWork counts the requests that run at the same time. Each is too short for a slot.
type shortWork struct{ running, most atomic.Int64 }

func (w *shortWork) run(ctx context.Context, s *Scheduler) {
	task := s.begin(ctx, of("flood"))
	defer task.End()
	task.Serve(ctx, "")
	w.most.Store(max(w.most.Load(), w.running.Add(1)))
	<-time.After(maxWorkWithoutSlot / 2)
	w.running.Add(-1)
}

// mostDuring returns the peak number of concurrent requests during d, after a short warm-up.
func (w *shortWork) mostDuring(d time.Duration) int64 {
	<-time.After(50 * time.Millisecond)
	w.most.Store(0)
	<-time.After(d)
	return w.most.Load()
}

func TestSlots_LimitShortWorkOnlyWhileOthersAreServed(t *testing.T) {
	simulate(t, 4, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
		var flood shortWork
		spawn(8, func(ctx context.Context) { flood.run(ctx, s) })
		if got := flood.mostDuring(50 * time.Millisecond); got <= 3 {
			t.Errorf("alone: got %d at a time, want no limit", got)
		}
		begun := time.Now()
		if err := s.work(t.Context(), of("other"), step); err != nil || time.Since(begun) != step {
			t.Errorf("another tenant: got %v after %v, want no delay", err, time.Since(begun))
		}
		if got := flood.mostDuring(200 * time.Millisecond); got > 3 || got == 0 {
			t.Errorf("beside another tenant: got %d at a time, want at most 3 of 4 processors", got)
		}
		<-time.After(activityWindow + activityPrecision)
		if got := flood.mostDuring(50 * time.Millisecond); got <= 3 {
			t.Errorf("alone again: got %d at a time, want no limit", got)
		}
	})
}

func TestSlots_ASmallRequestDoesNotWaitForTheDecodingOfOtherTenants(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
		const decoding = maxWorkWithoutSlot / 2
		gateway := TaskConfig{Owner: Owner{Kind: "key", Name: "gateway"}, HasManyTenants: true}
		request := func(ctx context.Context, tenant string, size int, decoding time.Duration) {
			task := new(Task)
			task.Init(s, gateway)
			task.BeginMessage(ctx, size)
			defer task.End()
			<-time.After(decoding)
			task.Serve(ctx, tenant)
		}
		spawn(200, func(ctx context.Context) { request(ctx, "flood", LargeMessage, decoding) })
		for range 20 {
			<-time.After(20 * time.Millisecond)
			begun := time.Now()
			request(t.Context(), "other", LargeMessage-1, 0)
			if got := time.Since(begun); got > decoding {
				t.Fatalf("got a wait of %v, want at most the %v for decoding one message", got, decoding)
			}
		}
	})
}

// An owner's short requests keep running alongside its long ones, and alongside a request that blocks while
// it holds a short slot.
func TestSlots_AreNotHeldForever(t *testing.T) {
	for name, hog := range map[string]func(context.Context, *Scheduler){
		"long": func(ctx context.Context, s *Scheduler) { _ = s.work(ctx, of("flood"), time.Hour) },
		"blocked": func(ctx context.Context, s *Scheduler) {
			defer s.begin(ctx, of("flood")).End()
			<-ctx.Done()
		},
	} {
		simulate(t, 2, func(t *testing.T, s *Scheduler, spawn func(int, func(context.Context))) {
			var flood shortWork
			spawn(8, func(ctx context.Context) { flood.run(ctx, s) })
			_ = s.work(t.Context(), of("other"), step)
			<-time.After(100 * time.Millisecond)
			spawn(1, func(ctx context.Context) { hog(ctx, s) })
			window := 2 * timeSlice
			if name == "blocked" {
				window = maxShortSlot
			}
			if got := flood.mostDuring(window); got != 1 {
				t.Errorf("beside a %s request: got %d short ones at a time, want 1", name, got)
			}
		})
	}
}

func TestScheduler_ForgetsIdleOwners(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		_ = s.work(t.Context(), of("early"), step)
		<-time.After(2 * accountLifetime)
		_ = s.work(t.Context(), of("late"), step)
		if len(s.accounts) != 1 {
			t.Errorf("got %d accounts, want 1", len(s.accounts))
		}
	})
}

func TestBudget_WithOnlyALimitOwnersWaitOnlyForThemselvesAndAreNotCharged(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		places := &Budget{Limit: 1}
		release, _ := places.Acquire(t.Context(), Tenant("shop"))
		if err := places.Take(Tenant("bank"), 1); err != nil {
			t.Fatalf("another owner: %v", err)
		}
		places.Release(Tenant("bank"), 1)
		task := s.begin(t.Context(), of("shop"))
		defer task.End()
		ctx := With(t.Context(), task)
		impatient, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := places.Acquire(impatient, Tenant("shop")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the deadline to pass", err)
		}
		time.AfterFunc(time.Second, release)
		releaseAgain, err := places.Acquire(ctx, Tenant("shop"))
		if err != nil {
			t.Fatal(err)
		}
		releaseAgain()
		task.End()
		if got := s.Load().Charged; got != 0 || len(places.held) != 0 {
			t.Errorf("got %v charged and %d owners left, want none", got, len(places.held))
		}
	})
}

// A stream is not charged for each message separately, but the task still notices when the client stops
// reading.
func TestTask_SendsKeepTheSlotUntilOneStalls(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *Scheduler, _ func(int, func(context.Context))) {
		task := s.begin(t.Context(), of("shop"))
		defer task.End()
		if err := task.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		send := func(length time.Duration, wantSlots int) {
			_ = task.Send(t.Context(), func() error {
				<-time.After(length)
				if got := s.Load().Running; got != wantSlots {
					t.Errorf("got %d held slots after a send of %v, want %d", got, length, wantSlots)
				}
				return nil
			})
		}
		for range 10 {
			send(sendInterval*3/10, 1)
		}
		send(3*sendInterval, 0)
	})
}
