package replica

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/logtest"
	"github.com/pemba-authz/pemba/tuple"
)

// A copy that is old, because its snapshot took long or the program was suspended, is usable as
// soon as it is current again.
func TestApply_IgnoresTheAge(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	r := w.open(Config{})
	d := newDataset("default", r.data.Load().store, r.checker, time.Second, nil)
	d.fresh.Store(&freshness{pingSentAt: time.Now().Add(-time.Hour), now: time.Now().UnixNano()})
	f := follower{replica: r, data: d}
	if err := f.apply(&client.ReplicateMessage{}); err != nil || d.refused != nil {
		t.Errorf("the copy would never answer: %v", err)
	}
}

// A ping may take long to reach the server. That delay must not make a ban expire early.
func TestNow_IsNeverEarly(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	r := w.open(Config{})
	f := follower{replica: &Replica{config: r.config, changed: make(chan struct{})},
		data: newDataset("default", r.data.Load().store, r.checker, time.Minute, nil)}
	server := time.Now()
	if err := f.handle(&client.ReplicateMessage{Asked: server.Add(-time.Second), Time: server}); err != nil {
		t.Fatal(err)
	}
	if now := f.data.now(); now > time.Now().UnixNano() {
		t.Errorf("%v early", time.Duration(now-time.Now().UnixNano()))
	}
}

// detached returns a replica whose copy is at the revision rev and is changed only through the
// returned follower.
func (w *world) detached() (r *Replica, f follower, rev uint64) {
	w.t.Helper()
	r = w.open(Config{})
	d := r.data.Load()
	if err := r.Close(); err != nil {
		w.t.Fatal(err)
	}
	r.data.Store(d)
	return r, follower{replica: r, data: d}, d.store.Revision()
}

// A copy keeps each view for a minute, and deleted tuples not much longer.
func TestApply_RaisesTheHorizon(t *testing.T) {
	t.Parallel()
	_, f, rev := newWorld(t).detached()
	entry := (&store.Entry{}).Append(nil)
	if err := f.data.apply(rev+1, entry); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		// age is the age of the mark for the revision rev+1.
		age  time.Duration
		want uint64
	}{{retention - 20*time.Second, rev}, {retention, rev + 1}} {
		f.data.marks = []revisionTime{{time.Now().Add(-2 * retention), rev}, {time.Now().Add(-tc.age), rev + 1}}
		if err := f.data.apply(f.data.store.Revision()+1, entry); err != nil {
			t.Fatal(err)
		}
		if got := f.data.store.Horizon(); got != tc.want {
			t.Errorf("after %v: horizon %d, want %d", tc.age, got, tc.want)
		}
	}
}

// A snapshot can take longer than MaxStaleness. Wait must not return before the copy answers questions.
func TestHandle_PublishesOnlyACurrentCopy(t *testing.T) {
	t.Parallel()
	r, f, _ := newWorld(t).detached()
	r.config.MaxStaleness = time.Hour
	r.publish(nil, nil, false)
	for _, tc := range []struct {
		age  time.Duration
		want bool
	}{{2 * time.Hour, false}, {0, true}} {
		if err := f.handle(&client.ReplicateMessage{Asked: time.Now().Add(-tc.age), Time: time.Now()}); err != nil {
			t.Fatal(err)
		}
		if s := r.Status(); s.Ready != tc.want || (s.Err == nil) != tc.want || (r.data.Load() != nil) != tc.want {
			t.Errorf("after %v: status %+v", tc.age, s)
		}
	}
}

// While the tenant has a schema that this version of pemba cannot compile, requests go to the cluster,
// and Status says why.
func TestCheck_WithALaterSchemaLanguage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann")
	r, f, rev := w.detached()
	for i, tc := range []struct {
		schema string
		local  uint64
		err    string
	}{{"definition user {} later", 0, "later"}, {docs, 1, ""}} {
		command := store.Command{Kind: store.KindWrite, Tenant: "default", Records: []store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(tc.schema)}}}
		entry := (&store.Entry{Commands: []store.Command{command}}).Append(nil)
		if err := f.handle(&client.ReplicateMessage{Revisions: []client.ReplicatedRevision{{Revision: rev + uint64(i) + 1, Entry: entry}}}); err != nil {
			t.Fatal(err)
		}
		a, err := r.Check(within(t), ask(t, "document:a#view@user:ann", client.Any()))
		s := r.Status()
		if err != nil || !a.Allowed() || s.Local != tc.local || s.Remote["not ready"] != 1 {
			t.Errorf("%q: %v, %v, status %+v", tc.schema, a.Decision, err, s)
		}
		for _, err := range []error{s.Err, r.Wait(within(t))} {
			if (err == nil) != (tc.err == "") || !strings.Contains(text(err), tc.err) {
				t.Errorf("%q: the reason is %v", tc.schema, err)
			}
		}
	}
}

// However often the schema changes, its compiled forms take little memory. Not parallel: it measures the heap.
func TestApply_ForgetsOldSchemas(t *testing.T) {
	_, f, rev := newWorld(t).detached()
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	var types strings.Builder
	for i := range 300 {
		fmt.Fprintf(&types, "definition type%d {\n  relation a: user\n  relation b: user\n  permission c = a + b\n}\n", i)
	}
	const schemas = 40
	var first int64
	for i := range schemas {
		text := fmt.Sprintf("%s%sdefinition version%d {}\n", docs, &types, i)
		command := store.Command{Kind: store.KindWrite, Tenant: "default", Records: []store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(text)}}}
		revision := client.ReplicatedRevision{Revision: rev + uint64(i) + 1, Entry: (&store.Entry{Commands: []store.Command{command}}).Append(nil)}
		if err := f.handle(&client.ReplicateMessage{Revisions: []client.ReplicatedRevision{revision}}); err != nil {
			t.Fatal(err)
		}
		if i == 2 {
			first = heap()
		}
	}
	if grown := heap() - first; grown > 8<<20 {
		t.Errorf("%d schemas take %d MiB", schemas, grown>>20)
	}
	runtime.KeepAlive(f)
}

// Changes can make a copy larger than allowed long after it was loaded.
func TestHandle_LimitsTheMemoryOfAGrowingCopy(t *testing.T) {
	t.Parallel()
	_, f, rev := newWorld(t, "document:a#viewer@user:ann").detached()
	f.replica.config.MaxBytes = 1
	f.data.memoryCheckedAt = time.Now().Add(-markInterval)
	part := &client.ReplicateMessage{Revisions: []client.ReplicatedRevision{{Revision: rev + 1, Entry: (&store.Entry{}).Append(nil)}}}
	if err := f.handle(part); !errors.Is(err, errTooLarge) {
		t.Errorf("got %v, want %v", err, errTooLarge)
	}
}

func TestDataset_KeepsTheContractOfASource(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	logtest.Source(t, w.open(Config{}).data.Load(), func(written tuple.Tuple) uint64 {
		position, err := consistencytoken.Parse(w.touch(written.String()))
		harness.NoError(t, err)
		return position.Revision
	})
}
