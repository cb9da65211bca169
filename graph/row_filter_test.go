package graph

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/store"
)

func predicateText(p predicate.Predicate) string {
	if p.IsLeaf() {
		return fmt.Sprint(p.Column, map[predicate.Op]string{predicate.In: " in ", predicate.NotIn: " not in "}[p.Op], p.IDs)
	}
	var parts []string
	for _, operand := range p.Operands {
		parts = append(parts, predicateText(operand))
	}
	return "(" + strings.Join(parts, map[predicate.Op]string{predicate.Or: " or ", predicate.And: " and "}[p.Op]) + ")"
}

// rowFilter returns the filter for the type, permission, subjects and context of a query.
func (w *world) rowFilter(query string, o FilterOptions) (RowFilter, Cost, error) {
	q := w.query(query)
	o.Limit = cmp.Or(o.Limit, 10_000)
	return w.graph.RowFilter(w.t.Context(), w.view(), &ObjectsQuery{
		Type: q.Object.Type, Permission: q.Permission, Subjects: q.Subjects, Context: q.Context, Now: q.Now, Limits: q.Limits,
	}, o)
}

// expectFilter compares the text of a filter, and returns its reads.
func (w *world) expectFilter(query string, o FilterOptions, want string) int {
	w.t.Helper()
	f, cost, err := w.rowFilter(query, o)
	got := predicateText(f.Predicate)
	if f.Fallback != "" {
		got = "fallback: " + got
	}
	if err != nil || got != want {
		w.t.Errorf("%s with %v: got %.300s, %v, want %s", query, o.Columns, got, err, want)
	}
	return cost.Reads
}

// numberedLines repeats text n times, and replaces "$" by the number of each copy.
func numberedLines(n int, text string) string {
	var all strings.Builder
	for i := range n {
		all.WriteString(strings.ReplaceAll(text, "$", fmt.Sprint(i)) + "\n")
	}
	return all.String()
}

func TestRowFilter_DoesNotGrowWithOtherCustomers(t *testing.T) {
	const schema = `
		use chained_arrows
		definition user {}
		definition plan { relation export: user:* }
		definition org {
			relation plan: plan
			relation member: user
			relation frozen: user:*
		}
		definition doc {
			relation org: org
			relation viewer: user
			relation public: user:*
			relation private: user:*
			permission feature_first = org->plan->export & org->member
			permission feature_last = org->member & org->plan->export
			permission shared = viewer & org->plan->export
			permission unfrozen = (viewer + org->member) - org->frozen
			permission internal = public & org->member
			permission unlisted = org->member - private
			permission published = public & org->plan->export
		}`
	const customer = `
		org:$#plan@plan:pro
		org:$#member@user:$
		org:old$#frozen@user:*
		doc:a$#org@org:$
		doc:a$#public@user:*
		doc:b$#org@org:$
		doc:b$#private@user:*
		doc:b$#viewer@user:$`
	const plan = "plan:pro#export@user:*"
	small, large := newWorld(t, schema, numberedLines(50, customer)+plan), newWorld(t, schema, numberedLines(5000, customer)+plan)

	for permission, want := range map[string]string{
		"feature_first": "org@org in [0]",
		"feature_last":  "org@org in [0]",
		"shared":        "id in [b0]",
		"unfrozen":      "org@org in [0]",
		"internal":      "id in [a0]",
		"unlisted":      "(id not in [b0] and org@org in [0])",
		"published":     "(org@org in [0] and id in [a0])",
	} {
		o := FilterOptions{Columns: []string{"org@org"}, Single: store.NewSingleRelations([]string{"doc#org"})}
		if permission == "published" {
			o.Within = &ColumnValues{Column: "org@org", IDs: []string{"0"}}
		}
		query := "doc:x#" + permission + "@user:0"
		if before, after := small.expectFilter(query, o, want), large.expectFilter(query, o, want); after != before {
			t.Errorf("%s: got %d reads with 100 times the customers, want %d", permission, after, before)
		}
	}
}

const foldersWithCaveat = `
	caveat positive(n int) { 10 / n > 0 }
	definition user {}
	definition folder {
		relation parent: folder
		relation viewer: user | user with positive
		permission view = viewer + parent->view
	}
	definition doc {
		relation folder: folder
		relation banned: user | user with positive
		permission view = folder->view - banned
		permission everywhere = folder.all(view)
	}`

func TestRowFilter_NamesMissingContext(t *testing.T) {
	const tuples = "folder:f#viewer@user:ann\ndoc:a#folder@folder:f\ndoc:b#folder@folder:g\n"
	single := store.NewSingleRelations([]string{"doc#folder"})
	for _, conditional := range []string{"folder:g#viewer@user:ann[positive]", "doc:a#banned@user:ann[positive]"} {
		w := newWorld(t, foldersWithCaveat, tuples+conditional)
		for _, o := range []FilterOptions{
			{},
			{Columns: []string{"folder@folder"}},
			{Columns: []string{"folder@folder"}, Single: single, Within: &ColumnValues{Column: "folder@folder", IDs: []string{"f", "g"}}},
		} {
			for context, want := range map[string][]string{`{"N": 1}`: {"n"}, `{"n": 1}`: nil, `{"n": -1}`: nil} {
				if f, _, err := w.rowFilter("doc:x#view@user:ann "+context, o); err != nil || !slices.Equal(f.Missing, want) {
					t.Errorf("%s with %s and %+v: got %v, %v, want %v", conditional, context, o, f.Missing, err, want)
				}
			}
		}
	}
}

func TestRowFilter_DropsRedundantColumns(t *testing.T) {
	const schema = `
		definition user {}
		definition project { relation viewer: user }
		definition folder { relation viewer: user }
		definition label { relation viewer: user }
		definition doc {
			relation project: project
			relation folder: folder
			relation label: label
			relation banned: user
			permission view = (project->viewer + folder->viewer + label->viewer) - banned
		}`
	tuples := "project:p#viewer@user:ann\ndoc:0#banned@user:ann\ndoc:outside#folder@folder:f0" +
		numberedLines(20, "\ndoc:$#project@project:p\ndoc:$#folder@folder:f$\ndoc:$#label@label:l$")
	folders, labels := numberedLines(20, "folder:f$#viewer@user:ann"), numberedLines(20, "label:l$#viewer@user:ann")
	o := FilterOptions{
		Columns: []string{"project@project", "folder@folder", "label@label"}, Single: store.NewSingleRelations([]string{"doc#project"}), Limit: 10,
	}
	const query, want = "doc:x#view@user:ann", "(id in [outside] or (id not in [0] and project@project in [p]))"
	newWorld(t, schema, tuples+folders).expectFilter(query, o, want)
	w := newWorld(t, schema, tuples+folders+labels)
	w.expectFilter(query, o, want)

	// The error is about the size even if the last attempt runs out of reads.
	o.Limit = 2
	_, cost, _ := w.rowFilter(query, o)
	for _, w.limits.List = range []int{0, cost.Reads - 5} {
		_, _, err := w.rowFilter(query, o)
		if tooLarge, ok := errors.AsType[*FilterSizeError](err); !ok || !slices.Equal(tooLarge.WithinColumns, []string{"project@project"}) {
			t.Errorf("with %d reads: got %v, want a size error that offers the single column", w.limits.List, err)
		}
	}
}

func TestRowFilter_OffersColumnsThatCanShrinkIt(t *testing.T) {
	w := newWorld(t, `
		definition user {}
		definition project { relation member: user }
		definition folder { relation viewer: user }
		definition doc {
			relation project: project
			relation folder: folder
			relation viewer: user
			permission view = (viewer + folder->viewer) & project->member
		}`, "project:p#member@user:ann\nproject:p#member@user:ben"+
		numberedLines(20, "\ndoc:$#project@project:p\ndoc:$#folder@folder:f$\nfolder:f$#viewer@user:ann\ndoc:$#viewer@user:ben"))
	const project, folder = "project@project", "folder@folder"
	for _, c := range []struct {
		user   string
		within *ColumnValues
		want   []string
	}{
		{"ann", nil, []string{folder}},
		{"ben", nil, []string{project, folder}},
		{"ben", &ColumnValues{Column: project, IDs: []string{"p"}}, []string{folder}},
	} {
		_, _, err := w.rowFilter("doc:x#view@user:"+c.user, FilterOptions{
			Columns: []string{project, folder}, Single: store.NewSingleRelations([]string{"doc#folder", "doc#project"}), Within: c.within, Limit: 10,
		})
		if tooLarge, ok := errors.AsType[*FilterSizeError](err); !ok || !slices.Equal(tooLarge.WithinColumns, c.want) {
			t.Errorf("%s within %v: got %#v, want a size error that offers %v", c.user, c.within, tooLarge, c.want)
		}
	}
}

func TestRowFilter_FailsOnlyIfARowCannotBeDecided(t *testing.T) {
	const query = `doc:x#view@user:ann {"n": 0}`
	const tuples = "folder:good#viewer@user:ann\ndoc:a#folder@folder:good\n"
	const broken = "folder:bad#viewer@user:ann[positive]\n"
	o := FilterOptions{Columns: []string{"folder@folder"}}
	newWorld(t, foldersWithCaveat, tuples+broken).expectFilter(query, o, "fallback: id in [a]")
	for _, more := range []string{broken + "doc:b#folder@folder:bad", "doc:a#banned@user:ann[positive]"} {
		if f, _, err := newWorld(t, foldersWithCaveat, tuples+more).rowFilter(query, o); !errors.As(err, new(*CaveatError)) {
			t.Errorf("%s: got %+v, %v, want the caveat's error", more, f, err)
		}
	}
}

func TestRowFilter_AllNeedsASingleRelation(t *testing.T) {
	w := newWorld(t, foldersWithCaveat, "folder:f#viewer@user:ann\ndoc:a#folder@folder:f")
	o := FilterOptions{Columns: []string{"folder@folder"}}
	w.expectFilter("doc:x#everywhere@user:ann", o, "fallback: id in [a]")
	o.Single = store.NewSingleRelations([]string{"doc#folder"})
	w.expectFilter("doc:x#everywhere@user:ann", o, "folder@folder in [f]")
}

func TestRowFilter_IsCompleteOrFailsAtEveryLimit(t *testing.T) {
	w := newWorld(t, foldersWithCaveat, `
		folder:0#viewer@user:ann
		folder:1#parent@folder:0
		folder:2#parent@folder:1
		doc:a#folder@folder:2`+numberedLines(3, "\ndoc:$#folder@folder:$\ndoc:$#banned@user:ann"))
	outcomes := map[string]bool{}
	for n := 1; n < 100; n++ {
		for _, w.limits = range []Limits{{List: n}, {Reads: n}, {Depth: n}} {
			f, _, err := w.rowFilter("doc:x#view@user:ann", FilterOptions{Columns: []string{"folder@folder"}})
			got := predicateText(f.Predicate)
			isComplete := err == nil && (got == "id in [a]" || got == "(id not in [0 1 2] and folder@folder in [0 1 2])")
			if !isComplete && !errors.As(err, new(*LimitError)) {
				t.Errorf("%+v: got %s, %v, want a complete filter or an exceeded limit", w.limits, got, err)
			}
			if _, checkErr := w.runQuery(w.query("doc:a#view@user:ann")); w.limits.Depth > 0 && (err == nil) != (checkErr == nil) {
				t.Errorf("%+v: got %v, want the check's %v", w.limits, err, checkErr)
			}
			outcomes[got] = true
		}
	}
	if len(outcomes) != 3 {
		t.Errorf("got the outcomes %v, want an error, a plain list and a filter", outcomes)
	}
}

func TestRowFilter_KeepsTheBansOfAJoinTable(t *testing.T) {
	w := newWorld(t, `
		definition user {}
		definition tag {
			relation viewer: user
			relation banned: user
		}
		definition doc {
			relation tag: tag
			permission view = tag->viewer - tag->banned
		}`, "tag:open#viewer@user:ann\ntag:secret#banned@user:ann")
	o := FilterOptions{Columns: []string{"tag@tag"}}
	w.expectFilter("doc:x#view@user:ann", o, "(tag@tag in [open] and tag@tag not in [secret])")
	o.Single = store.NewSingleRelations([]string{"doc#tag"})
	w.expectFilter("doc:x#view@user:ann", o, "tag@tag in [open]")
}
