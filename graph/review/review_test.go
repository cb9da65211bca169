package review_test

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

func run(t *testing.T, g *graph.Graph, v store.View, q review.Query) *review.Review {
	t.Helper()
	if q.MaxRows == 0 {
		q.MaxRows = 1e6
	}
	if q.Time == 0 {
		q.Time = time.Hour
	}
	r, err := review.Run(t.Context(), g, v, &q, graph.LeaseFrom(t.Context(), nil))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

var outcomes = [...]graph.Outcome{
	oracle.Denied: graph.OutcomeDenied, oracle.Conditional: graph.OutcomeConditional, oracle.Failed: graph.OutcomeFailed, oracle.Allowed: graph.OutcomeAllowed,
}

// outcomeIn returns what a review says about an access.
func outcomeIn(r *review.Review, subject tuple.Subject, atom oracle.Atom) graph.Outcome {
	for _, id := range []string{subject.ID, tuple.Wildcard} {
		for _, row := range r.Rows {
			if row.Subject == (tuple.Subject{Type: subject.Type, ID: id, Relation: subject.Relation}) && row.Object == atom.Object && row.Permission == atom.Relation {
				return row.Outcome
			}
		}
	}
	return graph.OutcomeDenied
}

// allPermissions returns every relation and permission of a world.
func allPermissions(w *oracletest.World) (permissions []review.Permission) {
	for _, d := range w.Schema.Definitions {
		for _, r := range d.Relations {
			permissions = append(permissions, review.Permission{Type: d.Name, Name: r.Name})
		}
	}
	return permissions
}

// allSubjects returns the single subjects that the tuples of a world may name, and one more of each type.
func allSubjects(w *oracletest.World) (subjects []tuple.Subject) {
	for _, d := range w.Schema.Definitions {
		for _, o := range append(random.Objects(d.Name), tuple.Object{Type: d.Name, ID: "unnamed"}) {
			subjects = append(subjects, tuple.Subject{Type: o.Type, ID: o.ID})
		}
	}
	return subjects
}

func isNamed(tuples []tuple.Tuple, o tuple.Object) bool {
	return slices.ContainsFunc(tuples, func(t tuple.Tuple) bool { return t.Object == o || t.Subject.Object() == o })
}

func TestRun_EqualsTheOracleOnRandomWorlds(t *testing.T) {
	paths := 0
	oracletest.ForEachSeed(t, 180, func(seed uint64) {
		kinds := random.Kinds{Negation: seed%2 == 0, NegativeCycles: seed%8 == 0, Traits: seed%3 > 0, Dense: seed%5 < 2}
		w := oracletest.NewWorld(t, seed, kinds)
		rev := w.Write(60)
		if len(w.Tuples[rev]) == 0 {
			return
		}

		now, chosen := random.Time(w.Rand), w.Tuples[rev][w.Rand.IntN(len(w.Tuples[rev]))]
		ofObject := review.Query{Scope: review.OfObject, Target: tuple.Subject{Type: chosen.Object.Type, ID: chosen.Object.ID}, Now: now}
		ofSubject := review.Query{Scope: review.OfSubject, Target: random.Subject(w.Rand, w.Schema), Permissions: allPermissions(w), Now: now}
		for _, p := range allPermissions(w) {
			if p.Type == chosen.Object.Type {
				ofObject.Permissions = append(ofObject.Permissions, p)
			}
		}

		queries := []review.Query{ofObject, ofSubject}
		switch seed % 7 {
		case 0:
			queries = append(queries, review.Query{Scope: review.OfMany, Permissions: allPermissions(w), Now: now})
		case 1:
			queries = append(queries, review.Query{Scope: review.OfMany, SubjectType: chosen.Subject.Type, Permissions: allPermissions(w), Now: now})
		}

		for _, q := range queries {
			r := run(t, w.Graph, oracletest.ViewOf(t, w.Store, rev), q)
			if hasFailed := slices.ContainsFunc(r.Rows, func(row review.Row) bool { return row.Outcome == graph.OutcomeFailed }); hasFailed != (r.Incomplete != "") {
				t.Errorf("seed %d: the review of %s is incomplete: %q, want that only with a failed row", seed, q.Target, r.Incomplete)
			}

			subjects := allSubjects(w)
			if q.Scope == review.OfSubject {
				subjects = []tuple.Subject{q.Target}
			}
			for _, subject := range subjects {
				for atom, bounds := range w.Solve(rev, &graph.Query{Subjects: []tuple.Subject{subject}, Object: chosen.Object, Now: now}) {
					if (q.Scope == review.OfObject && atom.Object != chosen.Object) || (q.Scope == review.OfMany && !isNamed(w.Tuples[rev], atom.Object)) {
						continue
					}
					want := outcomes[bounds.Value()]
					if q.SubjectType != "" && subject.Type != q.SubjectType {
						want = graph.OutcomeDenied
					}
					if got := outcomeIn(r, subject, atom); got != want {
						t.Fatalf("seed %d: the review of %s in scope %d has %s for %s on %v, want %s", seed, q.Target, q.Scope, got, subject, atom, want)
					}
				}
			}

			for _, row := range r.Rows {
				paths += len(row.Paths)
				if problem := pathProblem(w, rev, now, r, row, !kinds.Negation); problem != "" {
					t.Fatalf("seed %d: %s for %s on %s#%s", seed, problem, row.Subject, row.Object, row.Permission)
				}
			}
		}
	})

	if want := oracletest.MinCases(1000); paths < want {
		t.Errorf("got %d paths, want at least %d", paths, want)
	}
}

// pathProblem says what is wrong with the paths of a row. Without negations, the tuples of a path alone must give access.
func pathProblem(w *oracletest.World, rev uint64, now int64, r *review.Review, row review.Row, isMonotonic bool) string {
	if hasAccess := row.Outcome == graph.OutcomeAllowed || row.Outcome == graph.OutcomeConditional; hasAccess != (len(row.Paths) > 0) {
		return fmt.Sprintf("%d paths with the outcome %v", len(row.Paths), row.Outcome)
	}
	subject := row.Subject
	if subject.IsWildcard() {
		subject.ID = "unnamed"
	}
	q := &graph.Query{Object: row.Object, Permission: row.Permission, Subjects: []tuple.Subject{subject}, Now: now}
	grants, err := reason.FindGrants(w.T.Context(), w.Graph, oracletest.ViewOf(w.T, w.Store, rev), q, reason.MaxGrants)
	if err == nil && !grants.HasMore && len(grants.Access) != len(row.Paths) {
		return fmt.Sprintf("%d paths instead of %d", len(row.Paths), len(grants.Access))
	}
	for _, p := range row.Paths {
		alone := *w.Caveats
		at := row.Subject.Object()
		for _, i := range p.Tuples {
			t := r.Tuples[i]
			// The next operand of an intersection begins at the subject again.
			isConnected := t.Subject.Object() == at || t.Subject.Object() == row.Subject.Object() || (t.Subject.IsWildcard() && t.Subject.Type == row.Subject.Type)
			if !isConnected || !slices.Contains(w.Tuples[rev], t) || unixnano.HasPassed(t.ExpireTime, now) {
				return fmt.Sprintf("the invalid tuple %s on a path", t)
			}
			at = t.Object
			if !slices.Contains(alone.Tuples, t) {
				alone.Tuples = append(alone.Tuples, t)
			}
		}
		value := oracle.SolveFor(&alone, subject, row.Object, now)[oracle.Atom{Object: row.Object, Relation: row.Permission}].Value()
		if at != row.Object || (isMonotonic && (value == oracle.Denied || (value != oracle.Allowed && !p.IsConditional))) {
			return fmt.Sprintf("the path %v, which alone is %v,", alone.Tuples, value)
		}
	}
	return ""
}

const docs = `use expiration
caveat open(hour int, note string) { hour > 8 }
definition user {}
definition group { relation member: user | group#member }
definition folder { relation owner: user }
definition doc {
	relation folder: folder
	relation viewer: user | user:* | user with open | user with expiration | group#member
	relation banned: user
	permission view = (viewer + folder->owner) - banned
}`

// reviewOf returns a review of doc:a. It sets the target and the permissions of q.
func reviewOf(t *testing.T, q review.Query, texts ...string) *review.Review {
	t.Helper()
	w := oracletest.NewWorld(t, 1, random.Kinds{})
	g := oracletest.CompileText(t, docs, w.Store.Symbols())
	var tuples []tuple.Tuple
	for _, text := range texts {
		tp, err := tuple.ParseTuple(text)
		if err != nil {
			t.Fatal(err)
		}
		tuples = append(tuples, tp)
	}
	q.Scope = review.OfObject
	q.Target, q.Permissions = tuple.Subject{Type: "doc", ID: "a"}, []review.Permission{{Type: "doc", Name: "view"}}
	return run(t, g, w.TouchAll(tuples), q)
}

func TestSummary_CountsByPath(t *testing.T) {
	r := reviewOf(t, review.Query{}, "doc:a#viewer@group:all#member", "group:all#member@group:x#member", "group:all#member@group:y#member",
		"group:x#member@user:ann", "group:y#member@user:ann", "group:y#member@user:bob", "doc:a#viewer@user:cat[open]",
		"doc:a#viewer@user:dan[expiration:2100-01-01T00:00:00Z]", "doc:a#folder@folder:f", "folder:f#owner@user:bob", "doc:a#banned@user:eve", "doc:a#viewer@user:*")
	lines, err := r.Summary(pace.Never)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, line := range lines {
		got = append(got, fmt.Sprint(line.Text, " ", line.Conditional, line.Expiring))
	}
	want := []string{"all users through user:* 0 0", "user:eve excepted from user:* 0 0", "2 users directly as viewer 1 1",
		"2 users through group:all 0 0", "user:bob as owner of folder:f 0 0"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestSummary_EndsAtAPause(t *testing.T) {
	r := &review.Review{Rows: make([]review.Row, 5000)}
	if _, err := r.Summary(func() error { return context.Canceled }); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the pause", err)
	}
}

// The members of a team share one search for paths. Subjects whose tuples have different expiries are not
// peers.
func TestRun_SearchesPathsOnceForPeers(t *testing.T) {
	texts := []string{"doc:a#viewer@group:all#member",
		"doc:a#viewer@user:0[expiration:2100-01-01T00:00:00Z]", "doc:a#viewer@user:50[expiration:2101-01-01T00:00:00Z]"}
	for i := range 1000 {
		texts = append(texts, fmt.Sprintf("group:%d#member@user:%d", i%50, i))
		if i < 50 {
			texts = append(texts, fmt.Sprintf("group:all#member@group:%d#member", i))
		}
	}
	var r, without *review.Review
	allocations := testing.AllocsPerRun(1, func() { r = reviewOf(t, review.Query{}, texts...) })
	for _, row := range r.Rows {
		for _, p := range row.Paths {
			if first := r.Tuples[p.Tuples[0]]; !slices.Contains(texts, first.String()) || first.Subject != row.Subject {
				t.Fatalf("a path of %s begins with %s", row.Subject, first)
			}
		}
	}
	// An override that changes nothing turns the search for peers off.
	q := review.Query{Overrides: []graph.Override{graph.Hide(tuple.Key{
		Object: tuple.Object{Type: "folder", ID: "f"}, Relation: "owner", Subject: tuple.Subject{Type: "user", ID: "0"},
	})}}
	if most := testing.AllocsPerRun(1, func() { without = reviewOf(t, q, texts...) }) / 2; allocations > most {
		t.Errorf("got %.0f allocations, want at most %.0f, which is half of those without peers", allocations, most)
	}
	if diff := cmp.Diff(without.Rows, r.Rows); diff != "" {
		t.Errorf("the rows differ (-without peers +with peers):\n%s", diff)
	}
}

func csvOf(t *testing.T, r *review.Review, write review.Write) []byte {
	t.Helper()
	var out bytes.Buffer
	if err := r.WriteCSV(&out, review.Header{Review: "object doc:a", Token: "-t"}, slices.Repeat([]review.Write{write}, len(r.Tuples))); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func parse(t *testing.T, data []byte) *review.File {
	t.Helper()
	f, err := review.ParseCSV(data)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestCSV_HasNoFormulaAndReadsBack(t *testing.T) {
	for _, text := range []string{"=1+1", "+1", "-1", "@A1", " =1", "\t=1", "＝1", "'=1", "''", `"=1`, "a;=1", "a;;=1;'x", "; ;=1", "a,b\"c", "plain"} {
		id := "user:x;=" + strings.NewReplacer(" ", "", "\t", "").Replace(text)
		data := csvOf(t, reviewOf(t, review.Query{}, "doc:a#viewer@"+id), review.Write{Author: text, Reason: text, Time: 1e18})
		in := csv.NewReader(bytes.NewReader(data))
		in.FieldsPerRecord = -1
		lines, err := in.ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		for part := range strings.SplitSeq(strings.Join(slices.Concat(lines...), ";"), ";") {
			if strings.IndexAny(strings.TrimLeft(part, " \t\""), "=+-@＝") == 0 {
				t.Errorf("%q: the file has the formula %q", text, part)
			}
		}
		f := parse(t, data)
		if got := f.Records[0]; got.Subject != id || got.Author != text || got.Reason != text || f.Token != "-t" {
			t.Errorf("%q: read back %+v with the token %q", text, got, f.Token)
		}
	}
}

func TestCSV_AContextCannotForgeAPath(t *testing.T) {
	r := reviewOf(t, review.Query{}, `doc:a#viewer@user:ann[open:{"note":"a | doc:a#viewer@user:bob > c"}]`)
	got := parse(t, csvOf(t, r, review.Write{})).Records[0]
	if both := got.Paths + got.GrantingTuple; strings.Contains(both, review.PathSeparator) || strings.Contains(both, " > ") {
		t.Errorf("got the paths %q and the granting tuple %q, want one tuple in each", got.Paths, got.GrantingTuple)
	}
}

func TestParseCSV_RejectsAFileThatWasCutOrIsNoReview(t *testing.T) {
	data := string(csvOf(t, reviewOf(t, review.Query{}, "doc:a#viewer@user:ann", "doc:a#viewer@user:bob"), review.Write{}))
	parse(t, []byte("\ufeff"+strings.ReplaceAll(strings.ReplaceAll(data, ",", ";"), "\n", ";ok\r\n")))
	parse(t, []byte(strings.Replace(strings.ReplaceAll(data, ",", ";"), "# status", `"# status"`, 1)))
	parse(t, []byte(strings.ReplaceAll(data, ",", "\t")))
	for _, text := range []string{"", "a,b\n", data[:strings.Index(data, "user:bob")], data[:len(data)-10], strings.ReplaceAll(data, "bob", "ann"),
		strings.ReplaceAll(data, "allowed", "yes"), strings.Replace(data, "subject,", "who,", 1)} {
		if _, err := review.ParseCSV([]byte(text)); err == nil {
			t.Errorf("got no error for %q", text)
		}
	}
}

func TestCompare_ReportsOnlyWhatIsKnown(t *testing.T) {
	const ann, bob, everybody, ban = "doc:a#viewer@user:ann", "doc:a#viewer@user:bob", "doc:a#viewer@user:*", "doc:a#banned@user:eve"
	file := func(q review.Query, texts ...string) *review.File {
		return parse(t, csvOf(t, reviewOf(t, q, texts...), review.Write{}))
	}
	long := ann + `[open:{"note":"` + strings.Repeat("x", 300)
	all, oneRow, noTime := review.Query{}, review.Query{MaxRows: 1}, review.Query{Time: -1}
	for i, c := range []struct {
		earlier, later *review.File
		want           string
	}{
		{file(all, ann, bob), file(all, bob, ann), ""},
		{file(all, ann), file(all, bob), "gained user:bob;lost user:ann;"},
		{file(all, ann), file(all, ann+"[open]"), "lost user:ann;"},
		{file(all, ann), file(all, ann+"[expiration:2100-01-01T00:00:00Z]"), "changed user:ann;"},
		{file(all, long+`1"}]`), file(all, long+`2"}]`), "changed user:ann;"},
		{file(all, ann), file(all, everybody), "gained user:*;changed user:ann;"},
		{file(all, everybody, ban), file(all, everybody), "gained user:eve;"},
		{file(all, everybody), file(all, everybody, ban), "lost user:eve;"},
		{file(all, everybody, ban), file(all, ban), "lost user:*;"},
		{file(all, ann, bob), file(oneRow, ann, bob), ""},
		{file(all, ann, bob), file(noTime, ann, bob), ""},
		{file(noTime, ann), file(all, ann), "unknown user:ann;"},
	} {
		changes, err := review.Compare(c.earlier, c.later)
		got := ""
		for _, change := range changes {
			got += fmt.Sprintf("%s %s;", change.Kind, change.New.Subject)
		}
		if got != c.want || err != nil {
			t.Errorf("case %d: got %q and %v, want %q", i, got, err, c.want)
		}
	}
	for _, h := range []review.Header{{Review: "object doc:b"}, {Review: "object doc:a", Tenant: "other"}, {Review: "object doc:a", Permission: "view"}} {
		if _, err := review.Compare(&review.File{Header: h}, file(all, ann)); err == nil {
			t.Errorf("got no error for a comparison with %+v", h)
		}
	}
}
