package review_test

import (
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// An offboarding is a random world, before and after the tuples of one subject are deleted.
type offboarding struct {
	*oracletest.World
	rev           uint64
	before, after oracle.World
	// query hides the deleted tuples, and asks for all permissions of their subject.
	query review.Query
}

// forEachOffboarding calls f with offboardings from random worlds.
func forEachOffboarding(t *testing.T, n int, f func(*offboarding)) {
	oracletest.ForEachSeed(t, n, func(seed uint64) {
		w := oracletest.NewWorld(t, seed, random.Kinds{Negation: seed%4 > 0, NegativeCycles: seed%8 == 1, Traits: seed%3 > 0, Dense: seed%5 < 2})
		d := &offboarding{World: w, rev: w.Write(40), before: *w.Caveats, after: *w.Caveats}
		d.before.Tuples, d.after.Tuples = w.Tuples[d.rev], nil
		if len(d.before.Tuples) == 0 {
			return
		}
		subject := d.before.Tuples[w.Rand.IntN(len(d.before.Tuples))].Subject
		if subject.IsWildcard() {
			return
		}
		d.query = review.Query{Scope: review.OfSubject, Target: subject, Permissions: allPermissions(w), Now: random.Time(w.Rand), Time: time.Hour}
		for _, tp := range d.before.Tuples {
			// An offboarding keeps some tuples, such as those of a sync.
			if tp.Subject == subject && w.Rand.IntN(5) > 0 {
				d.query.Overrides = append(d.query.Overrides, graph.Hide(tp.Key()))
			} else {
				d.after.Tuples = append(d.after.Tuples, tp)
			}
		}
		f(d)
	})
}

// solve returns the oracle's decisions for a subject in a world. They cover every object that appeared in a
// tuple before the offboarding, even if all its tuples have been deleted.
func (d *offboarding) solve(w *oracle.World, subject tuple.Subject) oracle.Table {
	q := &graph.Query{Subjects: []tuple.Subject{subject}, Object: d.before.Tuples[0].Object, Now: d.query.Now}
	table := oracle.Solve(w, q)
	for _, o := range d.query.Overrides {
		for _, object := range []tuple.Object{o.Tuple.Object, o.Tuple.Subject.Object()} {
			if !isNamed(w.Tuples, object) {
				q.Object = object
				for atom, bounds := range oracle.Solve(w, q) {
					table[atom] = bounds
				}
			}
		}
	}
	return table
}

// holdings returns the permissions that have a holder in a world, and the objects that are holders.
func (d *offboarding) holdings(w *oracle.World) (isHeld map[oracle.Atom]bool, isHolder map[tuple.Object]bool) {
	isHeld, isHolder = map[oracle.Atom]bool{}, map[tuple.Object]bool{}
	for _, subject := range allSubjects(d.World) {
		for atom, bounds := range d.solve(w, subject) {
			if v := bounds.Value(); (v == oracle.Allowed || v == oracle.Conditional) && isNamed(d.before.Tuples, atom.Object) {
				isHeld[atom], isHolder[subject.Object()] = true, true
			}
		}
	}
	return isHeld, isHolder
}

func TestFindOrphans_EqualsTheOracleOnRandomWorlds(t *testing.T) {
	found, withAccess := 0, 0
	forEachOffboarding(t, 240, func(d *offboarding) {
		orphans, isComplete, err := review.FindOrphans(t.Context(), d.Graph, oracletest.ViewOf(t, d.Store, d.rev), &d.query, graph.LeaseFrom(t.Context(), nil))
		if err != nil || !isComplete {
			t.Fatalf("seed %d: got the error %v and isComplete %t", d.Seed, err, isComplete)
		}
		wasHeld, _ := d.holdings(&d.before)
		isHeld, isHolder := d.holdings(&d.after)
		truth := oracletest.NewTruth(t, d.Rand, [2]*schema.Schema{d.Schema, d.Schema}, [2][]tuple.Tuple{}, d.query.Now)
		want := map[review.Orphan]bool{}
		for atom := range wasHeld {
			if !isHeld[atom] && truth.IsCompared(impact.Member{Type: atom.Object.Type, Name: atom.Relation}) {
				isSubtracted := d.Graph.Dependencies().IsOnlySubtracted(atom.Object.Type, atom.Relation)
				want[review.Orphan{Object: atom.Object, Permission: atom.Relation, IsOnlySubtracted: isSubtracted, HasAccess: isHolder[atom.Object]}] = true
			}
		}
		if len(orphans) != len(want) || slices.ContainsFunc(orphans, func(o review.Orphan) bool { return !want[o] }) {
			t.Fatalf("seed %d: without the tuples of %s: got the orphans %v, want %v", d.Seed, d.query.Target, orphans, want)
		}
		for _, o := range orphans {
			found++
			if o.HasAccess {
				withAccess++
			}
		}
	})
	if found < oracletest.MinCases(50) || withAccess < oracletest.MinCases(10) {
		t.Errorf("got only %d orphans, %d of them with access", found, withAccess)
	}
}

// The preview of an offboarding lists all that the subject keeps, whether it is marked or not.
func TestRun_WithHiddenTuplesEqualsTheOracle(t *testing.T) {
	marked := 0
	forEachOffboarding(t, 840, func(d *offboarding) {
		r := run(t, d.Graph, oracletest.ViewOf(t, d.Store, d.rev), d.query)
		for atom, bounds := range d.solve(&d.after, d.query.Target) {
			if got, want := outcomeIn(r, d.query.Target, atom), outcomes[bounds.Value()]; got != want {
				t.Fatalf("seed %d: %s keeps %s on %v, want %s", d.Seed, d.query.Target, got, atom, want)
			}
		}
		for _, row := range r.Rows {
			if row.IsOnlySubtracted {
				marked++
			}
			if row.IsOnlySubtracted && !isSubtracted(d.Schema, row.Permission) {
				t.Fatalf("seed %d: %s#%s is marked, but no exclusion leads to it", d.Seed, row.Object.Type, row.Permission)
			}
		}
	})
	if want := oracletest.MinCases(10); marked < want {
		t.Errorf("got %d marked rows, want at least %d", marked, want)
	}
}

// isSubtracted reports whether the right side of an exclusion leads to a relation or permission with this name.
func isSubtracted(s *schema.Schema, name string) bool {
	isReached := map[string]bool{}
	var visit func(e schema.Expr, isBelow bool)
	visit = func(e schema.Expr, isBelow bool) {
		switch e := e.(type) {
		case *schema.Ref:
			isReached[e.Name] = isReached[e.Name] || isBelow
		case *schema.Arrow:
			for _, name := range e.Names() {
				isReached[name] = isReached[name] || isBelow
			}
		case *schema.Exclusion:
			visit(e.Subtract, true)
		}
		for _, child := range schema.Children(e) {
			visit(child, isBelow)
		}
	}
	// The random schemas have fewer names than this, and each round but the last reaches a new one.
	for range 50 {
		for _, d := range s.Definitions {
			for _, r := range d.Relations {
				visit(r.Rewrite, isReached[r.Name])
				for _, t := range r.Types {
					isReached[t.Relation] = isReached[t.Relation] || isReached[r.Name]
				}
			}
		}
	}
	return isReached[name]
}

func TestFindOrphans_SaysThatItWasCutShort(t *testing.T) {
	forEachOffboarding(t, 24, func(d *offboarding) {
		find := func() ([]review.Orphan, bool, error) {
			return review.FindOrphans(t.Context(), d.Graph, oracletest.ViewOf(t, d.Store, d.rev), &d.query, graph.LeaseFrom(t.Context(), nil))
		}
		all, _, _ := find()
		d.query.Time = -1
		if some, isComplete, err := find(); err != nil || (isComplete && len(some) != len(all)) {
			t.Errorf("seed %d: got %d of %d orphans, isComplete %t and the error %v", d.Seed, len(some), len(all), isComplete, err)
		}
	})
}
