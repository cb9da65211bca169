package authz

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// batchTuples returns k tuples that only the n-th batch contains.
func batchTuples(t testing.TB, n, k int) []tuple.Tuple {
	t.Helper()
	var out []tuple.Tuple
	for _, u := range updates(t, Touch, batchTexts(n, k)...) {
		out = append(out, u.Tuple)
	}
	return out
}

func batchTexts(n, k int) []string {
	var texts []string
	for i := range k {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:%d", n, i))
	}
	return texts
}

// feed adds the batches numbered from through to, and waits until they are durable. Each has 5 tuples,
// and the sequence numbers are 5, 10 and so on.
func feed(ctx context.Context, t testing.TB, i *Import, from, to int) error {
	t.Helper()
	added := make(chan error, 1)
	go func() {
		defer i.Close()
		for n := from; n <= to; n++ {
			if err := i.Add(ctx, uint64(5*n), batchTuples(t, n, 5)); err != nil {
				added <- err
				return
			}
		}
		added <- nil
	}()
	for {
		more, err := i.Next(ctx)
		if err != nil {
			return err
		}
		if !more {
			return <-added
		}
	}
}

func (w *world) all() []string {
	w.t.Helper()
	r, err := w.open().Export(w.t.Context(), ann, ReadRequest{Consistency: Consistency{Mode: Latest}})
	if err != nil {
		w.t.Fatal(err)
	}
	var out []string
	if err := r.Each(w.t.Context(), func(tp tuple.Tuple) bool { out = append(out, tp.String()); return true }); err != nil {
		w.t.Fatal(err)
	}
	slices.Sort(out)
	return out
}

func wantBatches(from, to int) []string {
	var out []string
	for n := from; n <= to; n++ {
		out = append(out, batchTexts(n, 5)...)
	}
	slices.Sort(out)
	return out
}

// An import is abandoned after each possible number of batches, as by a killed client, and then resumed.
func TestImport_KilledAtEveryBoundaryResumes(t *testing.T) {
	const batches = 8
	for cut := range batches + 1 {
		w := newWorld(t)
		first, err := w.Import(t.Context(), ann, w.name, ImportRequest{ID: "load"})
		if err != nil {
			t.Fatal(err)
		}
		if err := feed(t.Context(), t, first, 1, cut); err != nil {
			t.Fatal(err)
		}
		second, err := w.Import(t.Context(), ann, w.name, ImportRequest{ID: "load", Resume: true})
		if err != nil {
			t.Fatal(err)
		}
		if at, _ := second.Progress(); at != uint64(5*cut) {
			t.Fatalf("after %d batches the import resumes behind %d", cut, at)
		}
		if err := feed(t.Context(), t, second, cut+1, batches); err != nil {
			t.Fatal(err)
		}
		if err := second.Finish(t.Context()); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(wantBatches(1, batches), w.all()); diff != "" {
			t.Fatal(diff)
		}
		third, err := w.Import(t.Context(), ann, w.name, ImportRequest{ID: "load", Resume: true})
		if err != nil {
			t.Fatal(err)
		}
		if at, _ := third.Progress(); at != 0 {
			t.Errorf("a finished import is remembered at %d", at)
		}
	}
}

// A submitRecorder is a node that notes the correlation IDs of the submitted commands.
type submitRecorder struct {
	Node
	ids chan string
}

func (r submitRecorder) Submit(ctx context.Context, c store.Command) (commitlog.Pending, error) {
	r.ids <- c.CorrelationID
	return r.Node.Submit(ctx, c)
}

func TestImport_BatchesHaveTheCorrelationID(t *testing.T) {
	w := newWorld(t)
	node := submitRecorder{w.cluster, make(chan string, 1)}
	s := New(node, w.checker, Options{CorrelationID: func(context.Context) string { return "order-4711" }})
	i := harness.Must(s.Import(t.Context(), ann, DefaultTenant, ImportRequest{ID: "load"}))
	if err := feed(t.Context(), t, i, 1, 1); err != nil {
		t.Fatal(err)
	}
	if got := <-node.ids; got != "order-4711" {
		t.Errorf("got the correlation ID %q, want order-4711", got)
	}
}

// A slowCommitter is a node that reports the outcome of each submitted command after a delay.
type slowCommitter struct {
	Node
	delay time.Duration
}

type slowPending struct {
	commitlog.Pending
	due <-chan time.Time
}

func (s slowCommitter) Submit(ctx context.Context, c store.Command) (commitlog.Pending, error) {
	p, err := s.Node.Submit(ctx, c)
	return slowPending{p, time.After(s.delay)}, err
}

func (p slowPending) Wait(ctx context.Context) (store.Outcome, error) {
	<-p.due
	return p.Pending.Wait(ctx)
}

func TestImport_YieldsOnlyToRecentChecksOnASmallNode(t *testing.T) {
	const quick, slow, maxYield = maxYieldPerTuple, time.Millisecond, 5 * maxYieldPerTuple
	for name, c := range map[string]struct {
		hasCheck, hasSpareCPU bool
		// pause is the time between the check and the three batches, which should take the wanted time.
		commit, pause, want time.Duration
	}{
		"no check":     {commit: quick, want: quick},
		"recent check": {hasCheck: true, commit: quick, pause: time.Second / 2, want: 3 * quick},
		"old check":    {hasCheck: true, commit: quick, pause: 2 * time.Second, want: quick},
		"spare CPU":    {hasCheck: true, hasSpareCPU: true, commit: quick, want: quick},
		"slow commits": {hasCheck: true, commit: slow, want: slow + 2*maxYield},
	} {
		virtualnet.InVirtualTime(t, func(t *testing.T) {
			w := newWorld(t)
			w.Service = New(slowCommitter{w.cluster, c.commit}, w.checker, Options{})
			i := harness.Must(w.Import(t.Context(), ann, w.name, ImportRequest{}))
			i.hasSpareCPU = c.hasSpareCPU
			if c.hasCheck {
				w.decide(newCheckRequest("doc:1", "viewer", "user:1"))
			}
			if err := i.Add(t.Context(), 5, batchTuples(t, 1, 5)); err != nil {
				t.Fatal(err)
			}
			harness.Must(i.Next(t.Context()))
			<-time.After(c.pause)
			start := time.Now()
			if err := feed(t.Context(), t, i, 2, 4); err != nil || time.Since(start) != c.want {
				t.Errorf("%s: three batches took %v and returned %v, want %v", name, time.Since(start), err, c.want)
			}
		})
	}
}

func TestImport_LaterRunEndsTheEarlier(t *testing.T) {
	w := newWorld(t)
	begin := func() *Import {
		i, err := w.Import(t.Context(), ann, w.name, ImportRequest{ID: "load"})
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	earlier, later := begin(), begin()
	if err := feed(t.Context(), t, earlier, 1, 2); err == nil || reasonOf(t, err) != "IMPORT_CONFLICT" {
		t.Errorf("got %v", err)
	}
	if err := feed(t.Context(), t, later, 1, 2); err != nil {
		t.Error(err)
	}
}

// A change of the schema makes the batches in flight fail. They must be submitted again in order.
func TestImport_KeepsItsOrderWhileTheSchemaChanges(t *testing.T) {
	for _, id := range []string{"", "load"} {
		w := newWorld(t)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		i, err := w.Import(ctx, ann, w.name, ImportRequest{ID: id})
		if err != nil {
			t.Fatal(err)
		}

		const rounds, changes = 50, 5
		var changed atomic.Int32
		settled, done := make(chan struct{}), make(chan struct{})
		// Change the schema at most once for each batch that has become durable.
		go func() {
			defer close(done)
			for range settled {
				if _, _, err := w.openFor(ctx).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: fmt.Sprintf("%s\n// %d", docs, changed.Load())}); err == nil {
					changed.Add(1)
				}
			}
		}()

		added, last := make(chan error, 1), 0
		go func() {
			defer i.Close()
			// Write the same tuple until the schema has changed often enough. The last version must win.
			for n := 0; n < rounds || changed.Load() < changes; n++ {
				last = n
				tp := updates(t, Touch, fmt.Sprintf(`doc:a#viewer@user:ann[near:{"most":%d}]`, n))[0].Tuple
				if err := i.Add(ctx, uint64(n+1), []tuple.Tuple{tp}); err != nil {
					added <- err
					return
				}
			}
			added <- nil
		}()

		for more := true; more && err == nil; {
			if more, err = i.Next(ctx); more {
				select {
				case settled <- struct{}{}:
				default: // a change is in progress
				}
			}
		}
		close(settled)

		if err != nil {
			t.Fatal(err)
		}
		if err := <-added; err != nil {
			t.Fatal(err)
		}
		<-done
		if diff := cmp.Diff([]string{fmt.Sprintf(`doc:a#viewer@user:ann[near:{"most":%d}]`, last)}, w.all()); diff != "" {
			t.Error(diff)
		}
	}
}

func TestImport_RejectsBadInput(t *testing.T) {
	w := newWorld(t)
	for _, r := range []ImportRequest{{ID: "a b"}, {ID: string(make([]byte, 200))}, {Resume: true}} {
		if _, err := w.Import(t.Context(), ann, w.name, r); err == nil {
			t.Errorf("%+v was accepted", r)
		} else {
			reasonOf(t, err)
		}
	}
	for name, want := range map[string]string{"nobody": "TENANT_NOT_FOUND", "_own": "TENANT_RESERVED"} {
		_, err := w.Import(t.Context(), ann, name, ImportRequest{})
		w.wantReason(err, want)
	}
	i, err := w.Import(t.Context(), ann, w.name, ImportRequest{})
	if err != nil {
		t.Fatal(err)
	}
	good := batchTuples(t, 1, 1)
	if err := i.Add(t.Context(), 1, good); err != nil {
		t.Fatal(err)
	}
	if err := i.Add(t.Context(), 1, good); err == nil || reasonOf(t, err) != "INVALID_FIELD" {
		t.Errorf("a sequence that does not grow: %v", err)
	}
	bad := updates(t, Touch, "doc:a#viewer@user:x", "doc:a#nothing@user:x")
	err = i.Add(t.Context(), 2, []tuple.Tuple{bad[0].Tuple, bad[1].Tuple})
	if err == nil || reasonOf(t, err) != "SCHEMA_VIOLATION" {
		t.Fatalf("got %v", err)
	}
	if field := harness.ErrorAs[*Error](t, err).Field; field != "batch.tuples[1].relation" {
		t.Errorf("field is %s", field)
	}
}
