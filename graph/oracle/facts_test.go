package oracle_test

import (
	"errors"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// Each of the omissions removes one kind of fact from a command. Each must cause some write to commit that
// the oracle does not allow, which shows that this kind of fact is needed.
var omissions = map[string]func(*store.Command){
	"stored tuples":  omitFacts(store.FactStored),
	"absent tuples":  omitFacts(store.FactAbsent),
	"row counts":     omitFacts(store.FactCount),
	"interval start": func(c *store.Command) { c.Facts.Since = math.MinInt64 },
	"interval end":   func(c *store.Command) { c.Facts.Until = math.MaxInt64 },
	"schema":         func(c *store.Command) { c.SchemaRevision = 0 },
}

func omitFacts(kind store.FactKind) func(*store.Command) {
	return func(c *store.Command) {
		c.Facts.Tuples = slices.DeleteFunc(slices.Clone(c.Facts.Tuples), func(f store.Fact) bool { return f.Kind == kind })
	}
}

// raceCounts summarizes the authorized writes of many races.
type raceCounts struct {
	// committed counts the writes that committed, and revoked counts the writes that had lost their
	// permission.
	committed, revoked int
	mostFacts          int
	// wrong counts, for each omission, the revoked writes that committed because of the omission.
	wrong map[string]int
}

// A race evaluates checks, changes the world, and then applies the authorized writes.
type race struct {
	*oracletest.World
	counts         *raceCounts
	tuples         []tuple.Tuple
	schemaRevision uint64
	// candidates returns tuples that may be written.
	candidates func() []tuple.Tuple
}

type justifiedCheck struct {
	atom  oracle.Atom
	facts store.Facts
}

var schemaWrite = store.Command{Kind: store.KindWrite, Tenant: oracletest.Tenant, Records: []store.RecordUpdate{{Key: store.SchemaRecord}}}

// runRaces runs several races on the tuples of a revision, which must be the newest. The last one changes the schema.
func runRaces(w *oracletest.World, rev uint64, rounds int, counts *raceCounts, candidates func() []tuple.Tuple) {
	r := race{World: w, counts: counts, tuples: w.Tuples[rev], schemaRevision: w.Apply(schemaWrite), candidates: candidates}
	for i := range rounds {
		for _, c := range r.change(openHubs(w.Schema)) {
			w.Apply(c)
		}
		q := random.Query(w.Rand, w.Schema)
		if i < 2 {
			// Only users can satisfy the added negations, and a user without tuples needs the most facts for
			// them.
			q.Subjects = []tuple.Subject{{Type: "user", ID: []string{"stranger", "a"}[i]}}
		}
		checks := r.justify(q)
		if len(checks) == 0 {
			continue
		}
		victim := pick(w.Rand, checks)
		if i < 2 || w.Rand.IntN(2) == 0 {
			victim = slices.MaxFunc(checks, func(a, b justifiedCheck) int { return len(a.facts.Tuples) - len(b.facts.Tuples) })
		}
		counts.mostFacts = max(counts.mostFacts, len(victim.facts.Tuples))
		var changes []store.Command
		switch {
		case i == rounds-1:
			w.Caveats = harness.Must(oracle.NewWorld(oracletest.Mutant(w.Rand, w.Schema), nil))
			changes = []store.Command{schemaWrite}
		case i%2 == 0:
			changes = r.change(r.aroundFacts(victim.facts))
		default:
			changes = r.change(r.againstFacts(victim.facts))
		}
		if w.Rand.IntN(2) == 0 {
			q.Now = random.Time(w.Rand)
		}
		r.commit(q, changes, checks)
	}
}

func (r *race) solve(q *graph.Query) oracle.Table {
	world := *r.Caveats
	world.Tuples = r.tuples
	return oracle.Solve(&world, q)
}

// justify returns allowed checks with their facts. Justify must succeed for exactly the checks that the oracle allows.
func (r *race) justify(base graph.Query) (checks []justifiedCheck) {
	table, v := r.solve(&base), oracletest.ViewOf(r.T, r.Store, 0)
	hubs := maps.Clone(table)
	maps.DeleteFunc(hubs, func(a oracle.Atom, _ oracle.Bounds) bool {
		return !slices.Contains(random.Objects(a.Object.Type), a.Object)
	})
	for _, q := range append(oracletest.Queries(r.Rand, hubs, base, 40), oracletest.Queries(r.Rand, table, base, 10)...) {
		atom := oracle.Atom{Object: q.Object, Relation: q.Permission}
		facts, err := r.Graph.Justify(r.T.Context(), v, &q, pick(r.Rand, []graph.ProofChoice{graph.FirstProof, graph.OldestProof}))
		switch want := table[atom].Value(); {
		case want == oracle.Allowed && err == nil:
			checks = append(checks, justifiedCheck{atom, facts})
			if out := r.Store.Preview(new(r.command(q.Now, facts))).Outcome; out.Code != store.OK {
				r.T.Fatalf("seed %d: the facts of %v do not hold in their own state: %v\n%+v", r.Seed, atom, out.Err(), facts)
			}
		case want == oracle.Allowed || !errors.Is(err, graph.ErrUnjustified):
			r.T.Fatalf("seed %d: Justify(%+v) returned the error %v, and the oracle says %v\n%s", r.Seed, q, err, want, schema.Print(r.Schema))
		}
	}
	return checks
}

func (r *race) command(now int64, facts store.Facts) store.Command {
	return store.Command{Kind: store.KindWrite, Tenant: oracletest.Tenant, Time: now, SchemaRevision: r.schemaRevision,
		Preconditions: []store.Precondition{{Kind: store.PreAllowed}}, Facts: facts}
}

// referencedBy returns a function that reports whether the facts refer to a tuple or its tuple set.
func referencedBy(facts store.Facts) func(tuple.Tuple) bool {
	keys := map[tuple.Key]bool{}
	for _, f := range facts.Tuples {
		keys[f.Tuple.Key()] = true
	}
	return func(t tuple.Tuple) bool {
		set := t.Key()
		set.Subject.ID = ""
		return keys[t.Key()] || (keys[set] && !t.Subject.IsWildcard())
	}
}

// randomUpdates deletes half of the tuples and writes about as many.
func (r *race) randomUpdates() (updates []store.Update) {
	for _, t := range r.tuples {
		if r.Rand.IntN(2) == 0 {
			updates = append(updates, store.Update{Op: store.OpDelete, Tuple: t})
		}
	}
	for _, t := range r.candidates() {
		updates = append(updates, store.Update{Op: store.OpTouch, Tuple: t})
	}
	r.Rand.Shuffle(len(updates), func(i, j int) { updates[i], updates[j] = updates[j], updates[i] })
	return updates
}

// aroundFacts changes many tuples that the facts do not refer to. This exposes a missing fact.
func (r *race) aroundFacts(facts store.Facts) []store.Update {
	isReferenced := referencedBy(facts)
	return slices.DeleteFunc(r.randomUpdates(), func(u store.Update) bool { return isReferenced(u.Tuple) })
}

// againstFacts changes a few tuples that the facts refer to. This exposes a fact that the store does not
// verify.
func (r *race) againstFacts(facts store.Facts) []store.Update {
	isReferenced := referencedBy(facts)
	updates := slices.DeleteFunc(r.randomUpdates(), func(u store.Update) bool { return !isReferenced(u.Tuple) })
	return updates[:min(len(updates), 1+r.Rand.IntN(3))]
}

// change applies the first update of each key to r.tuples, and returns the commands that do the same in the store.
func (r *race) change(updates []store.Update) (commands []store.Command) {
	isChanged := map[tuple.Key]bool{}
	var distinct []store.Update
	var written []tuple.Tuple
	for _, u := range updates {
		if isChanged[u.Tuple.Key()] {
			continue
		}
		isChanged[u.Tuple.Key()] = true
		distinct = append(distinct, u)
		if u.Op == store.OpTouch {
			written = append(written, u.Tuple)
		}
	}
	r.tuples = append(slices.DeleteFunc(r.tuples, func(t tuple.Tuple) bool { return isChanged[t.Key()] }), written...)
	for batch := range slices.Chunk(distinct, store.MaxUpdates) {
		commands = append(commands, store.Command{Kind: store.KindWrite, Tenant: oracletest.Tenant, Updates: batch})
	}
	return commands
}

// commit applies the changes and then the authorized writes at the time of q, often in the same log entry.
func (r *race) commit(q graph.Query, changes []store.Command, checks []justifiedCheck) {
	if r.Rand.IntN(2) == 0 {
		for _, c := range changes {
			r.Apply(c)
		}
		changes = nil
	}
	entry := store.Entry{Commands: changes}
	for _, c := range checks {
		entry.Commands = append(entry.Commands, r.command(q.Now, c.facts))
	}
	r.Entries = append(r.Entries, entry.Append(nil))
	outcomes := r.Store.Apply(uint64(len(r.Entries)), r.Entries[len(r.Entries)-1])[len(changes):]

	// The oracle evaluates only objects that appear in some tuple. Add a tuple without a relation, which has
	// no other effect.
	referencing := q
	for _, c := range checks {
		referencing.Contextual = append(referencing.Contextual, tuple.Tuple{Object: c.atom.Object, Subject: q.Subjects[0]})
	}
	table := r.solve(&referencing)
	for i, c := range checks {
		switch want := table[c.atom].Value(); {
		case outcomes[i].Code == store.OK && want != oracle.Allowed:
			r.T.Fatalf("seed %d: a write committed although %v is %v for %+v\nfacts: %+v\n%s", r.Seed, c.atom, want, q, c.facts, schema.Print(r.Schema))
		case outcomes[i].Code == store.OK:
			r.counts.committed++
		case want != oracle.Allowed:
			r.counts.revoked++
			r.tryOmissions(r.command(q.Now, c.facts))
		}
	}
}

func (r *race) tryOmissions(revoked store.Command) {
	for name, omit := range omissions {
		c := revoked
		omit(&c)
		if r.Store.Preview(&c).Outcome.Code == store.OK {
			r.counts.wrong[name]++
		}
	}
}

// addNegations adds the permission "open - X" for each relation and permission X. In a random schema, few
// allowed checks depend on a complex denial. With these permissions, every denial of X gives such a check.
func addNegations(w *oracletest.World, thresholds threshold.Set) {
	for _, d := range w.Schema.Definitions {
		for _, r := range d.Relations {
			negation := &schema.Exclusion{Base: &schema.Ref{Name: "open"}, Subtract: &schema.Ref{Name: r.Name}}
			d.Relations = append(d.Relations, &schema.Relation{Name: "not_" + r.Name, Rewrite: negation})
		}
		d.Relations = append(d.Relations, &schema.Relation{Name: "open", Types: []schema.TypeRestriction{{Type: "user", Wildcard: true}}})
	}
	w.Schema = parse(w.T, schema.Print(w.Schema))
	w.SetThresholds(thresholds)
}

// openHubs gives all users the relation "open" of addNegations on the objects that most tuples use.
func openHubs(s *schema.Schema) (updates []store.Update) {
	for _, d := range s.Definitions {
		for _, o := range random.Objects(d.Name) {
			t := tuple.Tuple{Object: o, Relation: "open", Subject: tuple.Subject{Type: "user", ID: tuple.Wildcard}}
			updates = append(updates, store.Update{Op: store.OpTouch, Tuple: t})
		}
	}
	return updates
}

func raceKinds(seed uint64) random.Kinds {
	return random.Kinds{Negation: true, Traits: seed%5 != 0, NegativeCycles: seed%7 < 3, Dense: seed%11 < 5}
}

func TestFacts_AWriteCommitsOnlyIfTheOracleAllowsIt(t *testing.T) {
	counts := raceCounts{wrong: map[string]int{}}
	oracletest.ForEachSeed(t, 200, func(seed uint64) {
		w := oracletest.NewWorld(t, seed, raceKinds(seed))
		thresholds := threshold.Default()
		thresholds.Tuning = random.Tuning(w.Rand)
		// The oracle knows exactly which negative cycles a check can skip.
		thresholds.KindBits = threshold.Default().KindBits
		addNegations(w, thresholds)
		size := 40 + w.Rand.IntN(300)
		runRaces(w, w.Write(size), 9, &counts, func() []tuple.Tuple { return random.Tuples(w.Rand, w.Schema, size, true) })
	})
	t.Logf("%+v", counts)
	if want := oracletest.MinCases(2000); min(counts.committed, counts.revoked) < want {
		t.Errorf("got %+v, want at least %d committed and revoked writes", counts, want)
	}
	for name := range omissions {
		if counts.wrong[name] < oracletest.MinCases(1) {
			t.Errorf("no write committed wrongly without the %s, so the test would not notice that omission", name)
		}
	}
}

func TestFacts_AreCompleteOnMediumGraphs(t *testing.T) {
	if testing.Short() {
		t.Skip("the oracle takes seconds on a medium graph")
	}
	counts := raceCounts{wrong: map[string]int{}}
	oracletest.ForEachSeed(t, 5, func(seed uint64) {
		w, rev := oracletest.NewMediumWorld(t, seed, raceKinds(seed))
		addNegations(w, threshold.Default())
		runRaces(w, rev, 3, &counts, func() []tuple.Tuple { return random.MediumTuples(w.Rand, w.Schema) })
	})
	t.Logf("%+v", counts)
	if counts.committed == 0 || counts.revoked == 0 || counts.mostFacts < 300 {
		t.Errorf("got %+v, want committed and revoked writes, and one with at least 300 facts", counts)
	}
}
