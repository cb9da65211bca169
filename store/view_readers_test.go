package store

import (
	"fmt"
	"hash/maphash"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// TestView_StaysIntactWhileMemoryIsReclaimed holds views, an iterator in the middle of a tuple set, and
// strings that views returned, while the writer compacts repeatedly and the garbage collector runs all the
// time. The memory that they refer to must be neither freed nor reused.
func TestView_StaysIntactWhileMemoryIsReclaimed(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(1))
	s := New(Options{CollectMin: 1, CollectPercent: 2})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
	const last = 150
	var done atomic.Bool
	var others sync.WaitGroup
	others.Go(func() {
		for !done.Load() {
			runtime.GC()
		}
	})
	for range 3 {
		others.Go(func() {
			for !done.Load() && !t.Failed() {
				readOldViews(t, s, last)
			}
		})
	}
	generations := map[uint64]bool{}
	for rev := uint64(2); rev <= last; rev++ {
		c := write(t, OpTouch)
		for i := range uint64(20) {
			// The second half replaces tuples from ten revisions before.
			u := Update{OpTouch, parse(t, fmt.Sprintf("doc:%d#viewer@user:%s-%d", i, strings.Repeat("u", int(i)), (rev-i/10*10)%50))}
			if i%3 == 0 {
				u.Tuple.ExpireTime = unixnano.Expiry(int64(rev))
			}
			c.Updates = append(c.Updates, u)
		}
		apply(t, s, rev, c, Command{Kind: KindHorizon, Horizon: rev - min(rev, 3)})
		generations[harness.Must(s.View("default", 0)).Generation()] = true
	}
	done.Store(true)
	others.Wait()
	if len(generations) < 15 {
		t.Errorf("got %d generations, want at least 15 to cover compaction", len(generations))
	}
	if err := s.Verify(); err != nil {
		t.Fatal(err)
	}
}

// readOldViews takes views at successive revisions while the writer continues. It keeps rereading all
// of them to check that they do not change.
func readOldViews(t *testing.T, s *Store, last uint64) {
	type held struct {
		v   View
		sum uint64
		it  Iter
		// rest is the number of tuples that the iterator has yet to return.
		rest int
		// name is a string that v returned, and copy is an independent copy of it.
		name string
		copy string
	}
	var views []held
	for len(views) < 12 && s.Revision() < last {
		v, err := s.View("default", 0)
		if err != nil {
			t.Error(err)
			return
		}
		h := held{v: v, sum: viewSum(v), it: v.someTupleSet()}
		for it := h.it; it.Next(); h.rest++ {
			_, h.name = v.ObjectName(it.Version().Subject)
		}
		h.copy = strings.Clone(h.name)
		h.it.Next()
		views = append(views, h)
		for i := range views {
			if h := &views[i]; viewSum(h.v) != h.sum || h.name != h.copy {
				t.Errorf("the view at %d has changed", h.v.Revision())
				return
			}
		}
	}
	for _, h := range views {
		it, n := h.it, 1
		for it.Next() {
			n++
		}
		if h.rest > 0 && n != h.rest {
			t.Errorf("an iterator of the view at %d returned %d more tuples, want %d", h.v.Revision(), n, h.rest)
		}
	}
}

func (v View) someTupleSet() Iter {
	y := v.Symbols()
	return v.Forward(v.FindObject(y.Lookup("doc"), "7"), y.LookupShape(Shape{y.Lookup("doc"), y.Lookup("viewer"), y.Lookup("user"), 0}))
}

var sumSeed = maphash.MakeSeed()

// viewSum returns a checksum of the tuples in v, which it reads by scan, by tuple set and by key.
func viewSum(v View) (sum uint64) {
	y := v.Symbols()
	shape := y.LookupShape(Shape{y.Lookup("doc"), y.Lookup("viewer"), y.Lookup("user"), 0})
	for tp := range v.Tuples(tuple.Filter{}) {
		object := v.FindObject(y.Lookup("doc"), tp.Object.ID)
		if _, ok := v.Find(object, shape, v.FindObject(y.Lookup("user"), tp.Subject.ID)); ok {
			sum += maphash.String(sumSeed, tp.String())
		}
	}
	for i := range 20 {
		for it := v.Forward(v.FindObject(y.Lookup("doc"), fmt.Sprint(i)), shape); it.Next(); {
			sum += maphash.String(sumSeed, v.Tuple(it.Version()).String())
		}
	}
	return sum
}
