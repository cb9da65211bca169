package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

// groupsWorld returns a world in which ann sees each of many documents through its own group, so that a
// list holds about a megabyte. A check of doc:all for bob visits all groups.
func groupsWorld(t *testing.T) *world {
	w := newWorld(t)
	w.schema(`definition user {}
		definition group {
			relation member: user
			relation banned: user
			relation parent: group
			permission active = (member + parent->active) - banned
		}
		definition doc {
			relation group: group
			permission view = group->active
		}`)
	var texts []string
	for i := range minPausePosition + 100 {
		texts = append(texts, fmt.Sprintf("group:%d#member@user:ann", i), fmt.Sprintf("doc:%d#group@group:%d", i, i),
			fmt.Sprintf("doc:all#group@group:%d", i), fmt.Sprintf("group:%d#member@user:bob", i), fmt.Sprintf("group:%d#banned@user:bob", i))
	}
	for part := range slices.Chunk(texts, 5000) {
		w.touch(part...)
	}
	return w
}

// listAs lists ann's documents on behalf of owner. It calls atEnd when the list's memory use is at its peak.
func (w *world) listAs(owner string, limit int, atEnd func()) error {
	var t work.Task
	t.Init(w.scheduler, work.TaskConfig{Owner: work.Tenant(owner)})
	ctx := work.With(context.Background(), &t)
	r := objectsOf("user:ann")
	r.Limit = limit
	l, err := w.ListObjects(ctx, w.name, r)
	if err != nil {
		return err
	}
	seen := 0
	return l.Each(ctx, func(x Listed) bool {
		seen++
		if x.Err != nil {
			w.t.Errorf("got %v for one result, want an error for the whole list", x.Err)
		}
		if seen == minPausePosition {
			l.ReleaseSlot()
			atEnd()
		}
		return true
	})
}

func TestQueryMemory_IsSharedAmongOwners(t *testing.T) {
	w := groupsWorld(t)
	memory := &w.scheduler.Memory
	var size int64
	if err := w.listAs("shop", 0, func() { size = memory.Used() }); err != nil || size < 300<<10 {
		t.Fatalf("got %v and a list of %d bytes, want at least 300 KiB", err, size)
	}
	memory.Size = 12 * size

	// Each list waits for its client while the next one runs.
	waiting := 0
	var stall func()
	stall = func() {
		waiting++
		if waiting > 12 {
			t.Fatalf("got %d lists of one owner, want a refusal", waiting)
		}
		err := w.listAs("shop", 0, stall)
		if err == nil {
			return
		}
		if reasonOf(t, err) != "OVERLOADED" || !strings.Contains(err.Error(), "shop") {
			t.Errorf("got %v, want OVERLOADED and the owner", err)
		}
		if err := w.listAs("bank", 0, func() {}); err != nil {
			t.Errorf("another owner's list: got %v, want success", err)
		}
	}
	stall()
	if waiting < 3 || memory.Used() != 0 {
		t.Errorf("got %d lists at a time, and %d bytes held afterwards, want at least 3 and 0", waiting, memory.Used())
	}

	// Paused walks are stopped to free their memory.
	for i := range 12 {
		if err := w.listAs("shop", minPausePosition, func() {}); err != nil {
			t.Errorf("first page %d: got %v, want success", i, err)
		}
	}
	w.pausedWalks.stopAllOf(work.Tenant("shop"))

	memory.Size = size / 4
	q := Query{Object: tuple.Object{Type: "doc", ID: "all"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "bob"}}
	_, err := w.Check(t.Context(), w.name, CheckRequest{Query: q})
	if err == nil || reasonOf(t, err) != "REQUEST_TOO_LARGE/query_memory" || strings.Contains(err.Error(), "again") || memory.Used() != 0 {
		t.Errorf("a large check: got %v, and %d bytes held afterwards, want REQUEST_TOO_LARGE without advice to try again, and 0", err, memory.Used())
	}

	// The list has several leases, of which each would fit alone.
	memory.Size = size * 5 / 4
	if err := w.listAs("shop", 0, func() {}); err == nil || reasonOf(t, err) != "REQUEST_TOO_LARGE/query_memory" {
		t.Errorf("a list that is alone: got %v, want REQUEST_TOO_LARGE", err)
	}
}

func TestQueryMemory_CoversExpansionsAndExplanations(t *testing.T) {
	w := groupsWorld(t)
	memory := &w.scheduler.Memory
	all := tuple.Object{Type: "doc", ID: "all"}
	var held int64
	expand := func() error {
		return w.open().Expand(t.Context(), ExpandRequest{Object: all, Permission: "group", MaxNodes: 100_000}, func(*Expansion) error {
			held = memory.Used()
			return nil
		})
	}
	if err := expand(); err != nil || held < 500*minPausePosition || memory.Used() != 0 {
		t.Errorf("got %v, %d bytes held for the tree and %d afterwards, want success, 500 for each tuple and 0", err, held, memory.Used())
	}
	memory.Size = held
	if err := expand(); err == nil || reasonOf(t, err) != "REQUEST_TOO_LARGE/query_memory" || memory.Used() != 0 {
		t.Errorf("an expansion: got %v, and %d bytes held afterwards, want REQUEST_TOO_LARGE and 0", err, memory.Used())
	}

	// The check ends at its first group, but the explanation reads them all.
	memory.Size = 128 << 10
	r := CheckRequest{Query: Query{Object: all, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}}}
	if _, err := w.Check(t.Context(), w.name, r); err != nil {
		t.Fatal(err)
	}
	if _, err := w.open().Explain(t.Context(), ExplainRequest{CheckRequest: r}); err == nil || reasonOf(t, err) != "REQUEST_TOO_LARGE/query_memory" ||
		memory.Used() != 0 {
		t.Errorf("an explanation: got %v, and %d bytes held afterwards, want REQUEST_TOO_LARGE and 0", err, memory.Used())
	}
}

func TestQueryMemory_CoversRowFilters(t *testing.T) {
	w := groupsWorld(t)
	memory := &w.scheduler.Memory
	// The list of a stored relation needs almost no memory, so only the filter's own IDs count.
	r := RowFilterRequest{Type: "group", Permission: "member", Subject: tuple.Subject{Type: "user", ID: "ann"}, MaxValues: maxFilterValues}
	if _, err := w.RowFilter(t.Context(), w.name, r); err != nil || memory.Used() != 0 {
		t.Errorf("got %v, and %d bytes held afterwards, want a filter and 0", err, memory.Used())
	}
	memory.Size = 100 << 10
	if _, err := w.RowFilter(t.Context(), w.name, r); err == nil || reasonOf(t, err) != "REQUEST_TOO_LARGE/query_memory" || memory.Used() != 0 {
		t.Errorf("got %v, and %d bytes held afterwards, want REQUEST_TOO_LARGE and 0", err, memory.Used())
	}
}
