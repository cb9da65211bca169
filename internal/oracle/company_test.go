package oracle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const companySchema = `definition user {}
definition team {
  relation member: user | team#member
}
definition drive {
  relation reader: user | team#member
  relation admin: team#member
  relation active: user
  permission read = reader & active
  permission erase = admin
}
definition file {
  relation drive: drive
  relation owner: user
  relation viewer: user | team#member
  relation banned: user | team#member
  permission read = (drive->read + viewer + owner) - banned
}`

// company has 10,000 users in 100 teams, and 100,000 tuples: too many for the oracle, so its tests
// state their answers. All users but the last three read 40,000 files.
type company struct {
	graph *graph.Graph
	view  store.View
}

func newCompany(t *testing.T) *company {
	texts := []string{
		"drive:d#reader@team:all#member", "file:f7#banned@user:u7", "file:f8#banned@user:u8", "file:f9#banned@team:t99#member",
		"file:menu#drive@drive:canteen", "drive:canteen#active@user:intern", "drive:canteen#reader@team:root#member", "drive:payroll#admin@team:root#member",
		"file:plan#viewer@team:a#member", "team:a#member@team:b#member", "team:a#member@team:c#member", "team:b#member@user:ann", "team:c#member@user:ann",
	}
	for i := range 40_000 {
		texts = append(texts, fmt.Sprintf("file:f%d#drive@drive:d", i), fmt.Sprintf("file:f%d#owner@user:u%d", i, 1000+i%1000))
		if i < 10_000 {
			texts = append(texts, fmt.Sprintf("team:t%d#member@user:u%d", i%100, i))
		}
		if i < 9997 {
			texts = append(texts, fmt.Sprintf("drive:d#active@user:u%d", i))
		}
		if i < 100 {
			texts = append(texts, fmt.Sprintf("team:all#member@team:t%d#member", i))
		}
	}
	w, c := newWorld(t, 1, random.Kinds{}), &company{}
	for part := range slices.Chunk(texts, 10_000) {
		tuples := make([]tuple.Tuple, len(part))
		for i, text := range part {
			var err error
			if tuples[i], err = tuple.ParseTuple(text); err != nil {
				t.Fatal(err)
			}
		}
		c.view = w.touchAll(tuples)
	}
	c.graph = compileText(t, companySchema, w.store.Symbols())
	return c
}

func compileText(t *testing.T, text string, symbols *store.Symbols) *graph.Graph {
	t.Helper()
	s, err := schema.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	g, err := graph.Compile(s, symbols)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestCompany(t *testing.T) {
	if testing.Short() {
		t.Skip("analyzes a company of realistic size")
	}
	c := newCompany(t)
	t.Run("schemas", c.testSchemas)
	t.Run("remedies", c.testRemedies)
	t.Run("remedies at the deadline", c.testRemediesAtTheDeadline)
}

func (c *company) testSchemas(t *testing.T) {
	const cut = "inconclusive: the comparison of %s was cut short, so anybody may gain or lose access\n"
	for _, test := range []struct{ old, next, want string }{
		{" - banned", "", "file#read: gained 101 times\n"},
		{" + viewer", "", "file#read: lost once\n"},
		{"+ owner)", "+ owner + drive->erase)", "no change: file#read\n"},
		// What is too large to count hides neither the other permissions nor rare changes.
		{" - banned", "\npermission print = drive->read", fmt.Sprintf(cut, "file#print") + "file#read: gained 101 times\nfile#print: incomplete, for example\n"},
		{" & active", "", "drive#read: gained 3 times\nfile#read: gained 119,999 times\n"},
		{"+ owner)", "+ owner + drive->reader)", fmt.Sprintf(cut, "file#read") + "file#read: incomplete, for example\n"},
		{"drive->read + ", "", fmt.Sprintf(cut, "file#read") + "file#read: incomplete, for example\n"},
	} {
		next := compileText(t, strings.Replace(companySchema, test.old, test.next, 1), c.view.Symbols().Clone())
		changes, err := schema.Diff(t.Context().Err, c.graph.Schema(), next.Schema())
		if err != nil {
			t.Fatal(err)
		}
		result, err := impact.Compare(t.Context(), c.view, &impact.Question{Old: c.graph, New: next, Changes: changes, Now: random.Begin, Reads: 4_000_000, Examples: 1})
		if err != nil {
			t.Fatal(err)
		}
		got := slices.DeleteFunc(strings.SplitAfter(result.String(), "\n"), func(line string) bool { return strings.HasPrefix(line, " ") })
		if diff := cmp.Diff(test.want, strings.Join(got, "")); diff != "" {
			t.Errorf("%q to %q, %d reads:\n%s", test.old, test.next, result.Reads, diff)
		}
	}
}

func (c *company) testRemedies(t *testing.T) {
	for question, want := range map[string][]string{
		"file:f1#read@user:u1": {
			"add file:f1#banned@user:u1: no other effect",
			"delete file:f1#drive@drive:d: 9,995 users could no longer read file:f1",
			"delete drive:d#active@user:u1: user:u1 could no longer read drive:d, read 39,999 files",
			"delete team:t1#member@user:u1: user:u1 would no longer be member of team:all; user:u1 could no longer read drive:d, read 39,999 files",
			"delete team:all#member@team:t1#member: warning: not all effects are known; it takes away team#member, drive#read, file#read",
			"delete drive:d#reader@team:all#member: warning: not all effects are known; it takes away drive#read, file#read",
		},
		"file:menu#read@user:intern": {
			"add file:menu#viewer@user:intern: no other effect",
			"add file:menu#owner@user:intern: no other effect",
			"add drive:canteen#reader@user:intern: user:intern could read drive:canteen",
			"add team:root#member@user:intern: user:intern could read drive:canteen, erase drive:payroll",
		},
		"file:plan#read@user:ann": {
			"add file:plan#banned@user:ann: no other effect",
			"delete file:plan#viewer@team:a#member: no other effect",
			"delete team:c#member@user:ann, delete team:b#member@user:ann: user:ann would no longer be member of team:a",
		},
	} {
		asked, err := tuple.ParseTuple(question)
		if err != nil {
			t.Fatal(err)
		}
		q := &graph.Question{Object: asked.Object, Permission: asked.Relation, Subjects: []tuple.Subject{asked.Subject}, Now: random.Begin}
		r, err := reason.Explain(t.Context(), c.graph, c.view, q)
		if err == nil {
			err = r.FindRemedies(t.Context(), c.graph, c.view, q)
		}
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, m := range r.Remedies {
			got = append(got, m.String()+": "+m.Text())
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s, %d reads:\n%s", question, r.TotalReads, diff)
		}
	}
}

// lateContext has no time left, but does not end.
type lateContext struct{ context.Context }

func (lateContext) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func (c *company) testRemediesAtTheDeadline(t *testing.T) {
	q := &graph.Question{
		Object: tuple.Object{Type: "file", ID: "f1"}, Permission: "read", Subjects: []tuple.Subject{{Type: "user", ID: "u1"}}, Now: random.Begin,
	}
	r, err := reason.Explain(t.Context(), c.graph, c.view, q)
	if err == nil {
		err = r.FindRemedies(lateContext{t.Context()}, c.graph, c.view, q)
	}
	if err != nil || len(r.Remedies) == 0 {
		t.Fatalf("no remedies: %v", err)
	}
	for _, m := range r.Remedies {
		if m.String() == "delete file:f1#drive@drive:d" && !m.Impact.IsComplete() {
			return
		}
	}
	t.Errorf("the effects on 9,995 users were compared after the deadline: %v", r.Remedies)
}
