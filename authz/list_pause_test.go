package authz

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/internal/work"
)

// The estimates change between two pages, as they may on another node. The cursor keeps the order of the first page.
func TestListObjects_CursorCarriesTheChoiceOfOperands(t *testing.T) {
	w := newWorld(t)
	w.schema(`definition user {}
		definition doc {
			relation wide: user
			relation narrow: user
			permission view = wide & narrow
		}`)
	w.touch("doc:c#wide@user:ann", "doc:b#wide@user:ann", "doc:a#wide@user:ann", "doc:x#wide@user:ann", "doc:y#wide@user:ann")
	r := objectsOf("user:ann")
	r.Consistency = Consistency{Exactly, w.touch("doc:a#narrow@user:ann", "doc:b#narrow@user:ann", "doc:c#narrow@user:ann")}
	whole, _ := w.objects(r)
	r.Limit = 1
	l, err := w.ListObjects(t.Context(), w.name, r)
	if err != nil {
		t.Fatal(err)
	}
	var first []string
	if err := l.Each(t.Context(), func(x Listed) bool { first = append(first, x.ID); return true }); err != nil {
		t.Fatal(err)
	}

	w.touch("doc:1#narrow@user:ann", "doc:2#narrow@user:ann", "doc:3#narrow@user:ann", "doc:4#narrow@user:ann")
	r.Limit = 0
	if other, _ := w.objects(r); slices.Equal(other, whole) {
		t.Fatalf("got the order %v again, so the test shows nothing", other)
	}
	r.Cursor, r.Consistency = l.Cursor(), Consistency{}
	if rest, _ := w.objects(r); !slices.Equal(append(first, rest...), whole) {
		t.Errorf("got the pages %v and %v, want %v", first, rest, whole)
	}
}

func TestListObjects_LatePagesDoNotRepeatWork(t *testing.T) {
	w := newWorld(t)
	var texts []string
	for i := range 3 * minPausePosition {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:ann", i))
		if i%3 == 0 {
			texts = append(texts, fmt.Sprintf("doc:%d#banned@user:ann", i))
		}
	}

	r := objectsOf("user:ann")
	for part := range slices.Chunk(texts, 5000) {
		r.Consistency = Consistency{AtLeast, w.touch(part...)}
	}
	whole, _ := w.objects(r)
	r.Consistency = Consistency{}

	page := func(cursor string, from, limit int) (next string, reads int) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r.Cursor, r.Limit = cursor, limit
		l, err := w.ListObjects(ctx, w.name, r)
		if err != nil {
			t.Fatal(err)
		}

		var ids []string
		if err := l.Each(ctx, func(x Listed) bool { ids = append(ids, x.ID); return true }); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(ids, whole[from:min(from+limit, len(whole))]) {
			t.Fatalf("the page after %d results differs from the list", from)
		}
		return l.Cursor(), l.entry.Reads
	}

	_, early := page("", 0, 100)
	first, _ := page("", 0, 7000)

	// The list's view does not have these tuples.
	w.touch("doc:new#viewer@user:ann", "doc:1#banned@user:ann")
	second, resumed := page(first, 7000, 100)
	// No paused walk is at or before this page any more, so it starts a new walk.
	_, repeated := page(first, 7000, 100)
	third, _ := page(second, 7100, 100)
	page(third, 7200, 100)
	// This page resumes the walk of the page that was requested twice, which is 100 results behind.
	last, skipped := page(third, 7200, 100)

	if resumed > 2*early || skipped > 3*early || repeated < 10*early {
		t.Errorf("reads: %d early, %d resumed, %d after skipping a page, %d repeated", early, resumed, skipped, repeated)
	}
	if end, _ := page(last, 7300, 5000); end != "" {
		t.Error("the list has not ended")
	}

	whole, _ = w.objects(objectsOf("user:ann"))
	for range maxPausedWalks + 2 {
		page("", 0, minPausePosition)
	}
	if n := len(w.pausedWalks.all); n != maxPausedWalks*3/4 || w.scheduler.Load().Running != 0 {
		t.Errorf("%d walks are paused, and %d slots are held", n, w.scheduler.Load().Running)
	}
}

func TestPausedWalks_ACallerEvictsItsOwn(t *testing.T) {
	var paused pausedWalks
	paused.put(&listWalk{owner: work.Tenant("ann"), stop: func() { t.Error("the walks of one owner evict another's") }})
	for range 2 * maxPausedWalks {
		paused.put(&listWalk{owner: work.Tenant("eve"), stop: func() {}})
	}
	kept := 0
	for paused.take(listKey{}, 0) != nil {
		kept++
	}
	if want := 1 + (maxPausedWalks-1)*3/4; kept != want {
		t.Errorf("got %d walks, want %d", kept, want)
	}
}
