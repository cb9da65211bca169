package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// busyStore returns a store in which revision 2 has written three tuples, and later revisions thousands
// of others. Revision 3 has also written doc:new, and doc:gone, which revision 4 has deleted.
func busyStore(t *testing.T) *Store {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, "doc:old#viewer@user:ann", "doc:old#viewer@user:bob", "doc:new#viewer@user:ann"))
	apply(t, s, 3, write(t, OpTouch, "doc:new#editor@user:cat"+expired, "doc:gone#viewer@user:ann"))
	apply(t, s, 4, write(t, OpDelete, "doc:gone#viewer@user:ann"))
	apply(t, s, 5, many(OpTouch, 3000, func(i int) string { return fmt.Sprintf("group:staff#member@user:%d", i) }))
	return s
}

func noneWritten(f tuple.Filter, since uint64) Command {
	return Command{Kind: KindWrite, Tenant: "default", Preconditions: []Precondition{{Kind: PreNoneWritten, Filter: f, Since: since}}}
}

func TestNoneWritten_IsExactDespiteOtherWrites(t *testing.T) {
	for f, want := range map[tuple.Filter]bool{
		{Type: "doc", ID: "old"}: false, {Type: "doc", ID: "gone"}: false, {SubjectType: "user", SubjectID: "ann"}: false,
		{Relation: "viewer"}: false, {IDPrefix: "o"}: false, {ID: "old"}: false, {SubjectID: "bob"}: false,
		{Type: "doc", ID: "new"}: true, {SubjectType: "user", SubjectID: "cat"}: true, {Type: "group", ID: "staff"}: true,
		{Type: "doc"}: true, {IDPrefix: "ne"}: true, {ID: "new"}: true, {SubjectID: "cat"}: true,
	} {
		s := busyStore(t)
		got, err := harness.Must(s.View("default", 0)).HasWritten(f, 2, t.Context().Err)
		if got != want || err != nil {
			t.Errorf("%+v: HasWritten returned %v and %v, want %v", f, got, err, want)
		}
		wantCode := map[bool]Code{false: OK, true: CodePrecondition}[want]
		if out := apply(t, s, 6, noneWritten(f, 2))[0]; out.Code != wantCode {
			t.Errorf("%+v: got %+v, want %q", f, out, wantCode)
		}
	}
}

func TestNoneWritten_ReadsOnlyWhatWritesHavePaidFor(t *testing.T) {
	s := busyStore(t)
	broad := noneWritten(tuple.Filter{IDPrefix: "x"}, 2)
	var got []Code
	for range 2 * scanPerUpdate {
		// A restart must neither lose nor refill the credit.
		s = restored(t, s)
		got = append(got, apply(t, s, s.Revision()+1, broad)[0].Code)
	}
	want := slices.Concat(slices.Repeat([]Code{OK}, scanPerUpdate), slices.Repeat([]Code{CodeHorizon}, scanPerUpdate))
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for name, c := range map[string]Command{
		"a filter with an object": noneWritten(tuple.Filter{Type: "doc", ID: "old"}, 2),
		"a recent revision":       noneWritten(tuple.Filter{IDPrefix: "x"}, 5),
	} {
		if out := apply(t, s, s.Revision()+1, c)[0]; out.Code != OK {
			t.Errorf("%s without credit: got %+v, want OK", name, out)
		}
	}
	broad.Preconditions = slices.Repeat(broad.Preconditions, 2)
	if out := apply(t, s, s.Revision()+1, broad)[0]; out.Code != CodeInvalid {
		t.Errorf("two such preconditions: got %+v, want CodeInvalid", out)
	}
}

// No matter how much a tenant writes between a deletion's view and its command, those writes earn enough scan
// credit to be read.
func TestNoneWritten_SucceedsWhileTheTenantKeepsWriting(t *testing.T) {
	s := ready(t)
	for round := range 12 {
		since := s.Revision()
		apply(t, s, since+1, many(OpTouch, 2000, func(i int) string { return fmt.Sprintf("doc:%d-%d#viewer@user:ann", round, i) }))
		if out := apply(t, s, since+2, noneWritten(tuple.Filter{Type: "doc", IDPrefix: "x"}, since))[0]; out.Code != OK {
			t.Fatalf("round %d: got %+v, want OK", round, out)
		}
	}
}

func TestHasWritten_StopsWhenPauseFails(t *testing.T) {
	v := harness.Must(busyStore(t).View("default", 0))
	if _, err := v.HasWritten(tuple.Filter{Type: "doc"}, 2, func() error { return context.Canceled }); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of pause", err)
	}
}

func TestParamsUnwritten_SeesOnlyTheParametersOfNewTuples(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, `doc:a#viewer@user:ann[c:{"old":1}]`))
	apply(t, s, 3, write(t, OpTouch, `doc:b#viewer@user:ann[c:{"a":{"nested":1},"b":"}\"quoted\":","last":["x"]}]`, `doc:c#viewer@user:ann[d:{"other":1}]`))
	compacted := restored(t, s)
	ts := compacted.state.Load().tenant("default")
	ts.gen.Store(ts.gen.Load().rebuild(0))
	for _, s := range []*Store{s, restored(t, s), compacted} {
		for name, want := range map[string]Code{
			"a": CodePrecondition, "b": CodePrecondition, "last": CodePrecondition, "old": OK, "nested": OK, "quoted": OK, "x": OK, "other": OK,
		} {
			c := Command{Kind: KindWrite, Tenant: "default", Preconditions: []Precondition{{Kind: PreParamsUnwritten, Params: []Param{{"c", name}}, Since: 2}}}
			if out := apply(t, s, s.Revision()+1, c)[0]; out.Code != want {
				t.Errorf("%s: got %+v, want %q", name, out, want)
			}
		}
	}
}
