package authz

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// request returns a request context for the caller, like the one that package guard creates.
func (w *world) request(ctx context.Context, caller work.TaskConfig) context.Context {
	task := new(work.Task)
	task.Init(w.scheduler, caller)
	task.Begin(ctx)
	w.t.Cleanup(task.End)
	return work.With(ctx, task)
}

// A list gives up its slot while its reader is slow, and when it ends for any reason.
func TestList_WaitsAndEndsWithoutASlot(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	held := func() int { return w.scheduler.Load().Running }
	request := ListObjectsRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}}
	for name, at := range map[string]func(l *List){
		"rest":  func(l *List) { l.ReleaseSlot() },
		"end":   func(*List) {},
		"panic": func(*List) { panic("reader") },
	} {
		l, err := w.ListObjects(t.Context(), w.name, request)
		if err != nil {
			t.Fatal(err)
		}
		func() {
			defer func() { _ = recover() }()
			err = l.Each(t.Context(), func(Listed) bool {
				if err := l.task.Acquire(t.Context()); err != nil || held() != 1 {
					t.Errorf("%s: %d slots are held, %v", name, held(), err)
				}
				at(l)
				if name == "rest" && held() != 0 {
					t.Errorf("%d slots are held while the list rests", held())
				}
				return true
			})
		}()
		if err != nil || held() != 0 {
			t.Errorf("%s: %d slots are held, %v", name, held(), err)
		}
	}
}

// The export's client never stalls, so the export never frees its slot. The clock is virtual.
func TestExport_TakesTurnsWithSlowRequests(t *testing.T) {
	const steps, stepTime = 8, 50 * time.Millisecond
	w := newWorld(t)
	for step := range steps {
		texts := make([]string, store.ScanStep)
		for i := range texts {
			texts[i] = fmt.Sprintf("doc:%d#viewer@user:%d", step, i)
		}
		w.touch(texts...)
	}
	reading := harness.Must(w.open().Export(t.Context(), ann, ReadRequest{}))

	synctest.Test(t, func(t *testing.T) {
		scheduler := work.NewScheduler(2)
		reading.task.scheduler = scheduler
		exported := make(chan error, 1)
		go func() {
			exported <- reading.Each(t.Context(), func(tuple.Tuple) bool {
				<-time.After(stepTime / store.ScanStep)
				return true
			})
		}()
		<-time.After(3 * stepTime)

		slow := &task{scheduler: scheduler}
		for range 30 {
			harness.Must(0, slow.Pause(t.Context()))
			<-time.After(time.Millisecond)
		}
		if len(exported) > 0 {
			t.Error("the slow request waited for the whole export")
		}
		slow.release()
		harness.Must(0, <-exported)
	})
}

// If a batch accepts only cheap queries, only its expensive queries fail.
func TestBatchCheck_EvaluatesCheapQueriesWithoutASlot(t *testing.T) {
	w := newWorld(t)
	w.schema(`
caveat loops(l list<int>) { l.all(x, l.all(y, x + y < 3)) }
definition user {}
definition doc { relation viewer: user | user with loops }`)
	w.touch("doc:a#viewer@user:ann", "doc:a#viewer@user:bob[loops]")
	ctx := w.request(t.Context(), work.TaskConfig{IsCheapOnly: func(context.Context) bool { return true }})
	r := BatchRequest{Queries: make([]Query, 3*checkBatchSize)}
	for i := range r.Queries {
		r.Queries[i] = newCheckRequest("doc:a", "viewer", "user:ann").Query
		if i%10 == 5 {
			r.Queries[i].Subject.ID = "bob"
			r.Queries[i].Context = map[string]any{"l": slices.Repeat([]any{1.0}, 100)}
		}
	}
	batchResult, err := w.BatchCheck(ctx, w.name, r)
	if err != nil {
		t.Fatal(err)
	}
	for i, got := range batchResult.Results {
		if expensive := i%10 == 5; errors.Is(got.Err, errExpensive) != expensive || (!expensive && got.Decision != Allowed) {
			t.Errorf("question %d: %v, %v", i, got.Decision, got.Err)
		}
	}
}

// A countedContext is canceled after its Err method has been called a given number of times. So it ends in
// the middle of an operation, regardless of the speed of the machine.
type countedContext struct {
	context.Context
	cancel context.CancelFunc
	left   atomic.Int64
}

func cancelAfter(t *testing.T, polls int64) *countedContext {
	c := &countedContext{}
	c.Context, c.cancel = context.WithCancel(t.Context())
	t.Cleanup(c.cancel)
	c.left.Store(polls)
	return c
}

func (c *countedContext) Err() error {
	if c.left.Add(-1) < 0 {
		c.cancel()
	}
	return c.Context.Err()
}

// wideSchema returns a schema with n types that each have 50 relations from a partial.
func wideSchema(n int) string {
	var text strings.Builder
	text.WriteString("use partial\ndefinition user {}\npartial common {\n")
	for i := range 50 {
		fmt.Fprintf(&text, "relation r%d: user\n", i)
	}
	text.WriteString("}\n")
	for i := range n {
		fmt.Fprintf(&text, "definition t%d {\n...common\n}\n", i)
	}
	return text.String()
}

func TestCompile_EndsWithItsRequest(t *testing.T) {
	w := newWorld(t)
	source := wideSchema(100)
	whole := cancelAfter(t, 1<<30)
	if _, err := w.compiler.compiledSize(whole, source, Constraints{}); err != nil {
		t.Fatal(err)
	}
	pauses := 1<<30 - whole.left.Load()
	if pauses < 50 {
		t.Fatalf("got %d pauses for 5,000 relations, want at least 50", pauses)
	}
	for _, polls := range []int64{2, pauses / 4, pauses / 2, pauses - 5} {
		ctx := cancelAfter(t, polls)
		_, err := w.compiler.compiledSize(ctx, source, Constraints{})
		if err == nil || reasonOf(t, err) != "CANCELED" || ctx.left.Load() < -3 || w.scheduler.Load().Running != 0 {
			t.Errorf("cancelled at pause %d: got %v after %d more pauses, want CANCELED at once, and no slot held", polls, err, -ctx.left.Load())
		}
	}
}

// Compiling the current schema is charged to its tenant, whichever caller triggers it.
func TestCompile_TheCurrentSchemaNeedsASlotOfItsTenant(t *testing.T) {
	w := newWorld(t)
	w.schema(wideSchema(400))
	// Other owners take all slots, including the spare one.
	var others []*work.Task
	for i := range max(runtime.GOMAXPROCS(0)/2, 1) + 1 {
		ctx := w.request(t.Context(), work.TaskConfig{Owner: work.Tenant(fmt.Sprint("other", i))})
		if err := work.Of(ctx).Acquire(ctx); err != nil {
			t.Fatal(err)
		}
		others = append(others, work.Of(ctx))
	}
	decided := make(chan string)
	go func() { decided <- w.decide(newCheckRequest("t1:a", "r1", "user:ann")) }()
	harness.Eventually(t, "the compilation waits for a slot", func() bool { return w.scheduler.Load().Waiting == 1 })
	for _, other := range others {
		other.End()
	}
	if got := <-decided; got != "denied" {
		t.Errorf("got %s, want denied", got)
	}
}

func TestServe_ChargesTheTenantOnlyIfItExists(t *testing.T) {
	w := newWorld(t)
	gateway := work.Owner{Kind: "caller", Name: "gateway"}
	for tenant, want := range map[string]work.Owner{DefaultTenant: work.Tenant(DefaultTenant), "absent": gateway} {
		ctx := w.request(t.Context(), work.TaskConfig{Owner: gateway, HasManyTenants: true})
		r := newCheckRequest("doc:a", "view", "user:ann")
		_, _ = w.Check(ctx, tenant, r) // fails for the absent tenant
		if got := work.Of(ctx).Owner(); got != want {
			t.Errorf("a check of tenant %s: got the owner %v, want %v", tenant, got, want)
		}
	}
}

// sharingBatch returns a batch of n checks that share contextual tuples, one of which has a large context.
func (w *world) sharingBatch(n int) BatchRequest {
	w.schema(`
caveat net(ip string, allowed list<string>) { ip in allowed }
definition user {}
definition doc { relation viewer: user | user with net }`)
	large := tuple.Tuple{Object: tuple.Object{Type: "doc", ID: "other"}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"},
		Caveat: "net", Context: `{"allowed":["a"` + strings.Repeat(`,"a"`, 1000) + `]}`}
	plain := tuple.Tuple{Object: tuple.Object{Type: "doc", ID: "0"}, Relation: "viewer", Subject: large.Subject}
	r := BatchRequest{Contextual: []tuple.Tuple{large, plain}}
	for i := range n {
		r.Queries = append(r.Queries, newCheckRequest(fmt.Sprint("doc:", i%3), "viewer", "user:ann").Query)
	}
	return r
}

func TestBatchCheck_DecodesWhatItSharesOnce(t *testing.T) {
	w := newWorld(t)
	r := w.sharingBatch(200)
	allocations := func(n int) float64 {
		r := BatchRequest{Queries: r.Queries[:n], Contextual: r.Contextual}
		return testing.AllocsPerRun(3, func() {
			batchResult, err := w.BatchCheck(t.Context(), w.name, r)
			if err != nil {
				t.Fatal(err)
			}
			for i, got := range batchResult.Results {
				if got.Err != nil || (got.Decision == Allowed) != (i%3 == 0) {
					t.Fatalf("question %d: got %v, %v, want allowed only for doc:0", i, got.Decision, got.Err)
				}
			}
		})
	}
	if one, all := allocations(1), allocations(200); all > 5*one {
		t.Errorf("got %v allocations for 200 questions and %v for one, want at most five times as many", all, one)
	}
}

func TestBatchCheck_EndsWithItsRequest(t *testing.T) {
	w := newWorld(t)
	r := w.sharingBatch(1000)
	if _, err := w.BatchCheck(t.Context(), w.name, r); err != nil {
		t.Fatal(err)
	}
	ctx := cancelAfter(t, 100)
	batchResult, err := w.BatchCheck(ctx, w.name, r)
	if err != nil {
		t.Fatal(err)
	}
	if last := batchResult.Results[999]; last.Err == nil || reasonOf(t, last.Err) != "CANCELED" || ctx.left.Load() < -3*checkBatchSize {
		t.Errorf("got %v after %d more polls, want CANCELED within one chunk", last.Err, -ctx.left.Load())
	}
}
