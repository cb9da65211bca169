package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

var (
	hierarchyRelations = []string{"dir#parent", "dir#home", "disk#mount"}
	acyclicHierarchy   = NewSingleRelations(append([]string{"dir#copy"}, hierarchyRelations...), hierarchyRelations...)
)

// declareAcyclic returns a command that declares the hierarchy acyclic. The command fails if a tuple written
// since the given revision violates that.
func declareAcyclic(since uint64) Command {
	c := declareSingle(since)
	c.Records[0].Value = acyclicHierarchy
	return c
}

// hasCycle reports whether the tuples contain a cycle. It repeatedly removes the tuples that lead to no other
// tuple, and any that remain lead into a cycle.
func hasCycle(tuples map[tuple.Key]bool) bool {
	left := map[tuple.Key]bool{}
	for k := range tuples {
		if k.Relation != "copy" {
			left[k] = true
		}
	}
	for before := -1; before != len(left); {
		before = len(left)
		hasParent := map[tuple.Object]bool{}
		for k := range left {
			hasParent[k.Object] = true
		}
		for k := range left {
			if !hasParent[k.Subject.Object()] {
				delete(left, k)
			}
		}
	}
	return len(left) > 0
}

// randomHierarchyWrite returns a write that keeps all relations single, and the tuples after it.
func randomHierarchyWrite(t *testing.T, r *rand.Rand, before map[tuple.Key]bool) (Command, map[tuple.Key]bool) {
	c, after := write(t, OpTouch), map[tuple.Key]bool{}
	for k := range before {
		after[k] = true
	}
	for _, set := range r.Perm(12)[:1+r.IntN(3)] {
		object := fmt.Sprintf([]string{"dir:%d#parent", "dir:%d#home", "disk:%d#mount", "dir:%d#copy"}[set%4], set/4)
		u := Update{[]Op{OpDelete, OpReplace, OpTouch}[r.IntN(3)], parse(t, fmt.Sprintf("%s@%s:%d", object, []string{"dir", "disk"}[r.IntN(2)], r.IntN(3)))}
		c.Updates = append(c.Updates, u)
		for k := range before {
			if u.Op == OpDelete || k.Object != u.Tuple.Object || k.Relation != u.Tuple.Relation || k == u.Tuple.Key() {
				continue
			}
			delete(after, k)
			if u.Op == OpTouch {
				c.Updates = append(c.Updates, Update{OpDelete, parse(t, k.String())})
			}
		}
		after[u.Tuple.Key()] = true
		if u.Op == OpDelete {
			delete(after, u.Tuple.Key())
		}
	}
	r.Shuffle(len(c.Updates), func(i, j int) { c.Updates[i], c.Updates[j] = c.Updates[j], c.Updates[i] })
	return c, after
}

func TestAcyclic_RejectsExactlyTheWritesThatLeaveACycle(t *testing.T) {
	const seed = 7
	r, s := rand.New(rand.NewPCG(seed, 0)), ready(t)
	apply(t, s, 2, declareAcyclic(1))
	stored, rejected := map[tuple.Key]bool{}, 0
	for rev := uint64(3); rev < 1000; rev++ {
		c, after := randomHierarchyWrite(t, r, stored)
		want := OK
		if hasCycle(after) {
			want = CodeCycle
			rejected++
		} else {
			stored = after
		}
		index, predicted, _ := harness.Must(s.View("default", 0)).CheckConstraints(c.Updates, func() error { return nil })
		if got := apply(t, s, rev, c)[0]; got.Code != want || predicted != want || got.Index != index {
			t.Fatalf("seed %d, %v: got %+v, and predicted %q at %d; want %q", seed, c.Updates, got, predicted, index, want)
		}
	}
	if rejected < 50 {
		t.Errorf("got %d refused writes, want many", rejected)
	}
}

func TestAcyclic_DeclarationFindsOldAndNewCycles(t *testing.T) {
	const seed = 8
	r := rand.New(rand.NewPCG(seed, 0))
	for range 200 {
		s, stored := ready(t), map[tuple.Key]bool{}
		var c Command
		var isFound bool
		for rev := uint64(2); rev < 8; rev++ {
			c, stored = randomHierarchyWrite(t, r, stored)
			apply(t, s, rev, c)
			if rev != 4 {
				continue
			}
			_, isFound, _ = harness.Must(s.View("default", 0)).NotAcyclic(acyclicHierarchy, 0, func() error { return nil })
			if isFound != hasCycle(stored) {
				t.Fatalf("seed %d: got %v for %v", seed, isFound, stored)
			}
		}
		if got := apply(t, s, 8, declareAcyclic(4))[0]; !isFound && (got.Code == CodePrecondition) != hasCycle(stored) {
			t.Fatalf("seed %d: got %+v for %v", seed, got, stored)
		}
	}
}

func TestAcyclic_FollowsALimitedNumberOfTuples(t *testing.T) {
	s := ready(t)
	var chain []string
	for i := range MaxFollowed {
		chain = append(chain, fmt.Sprintf("dir:%d#parent@dir:%d", i+1, i))
	}
	lowest := chain[MaxFollowed-1]
	for i, step := range []struct {
		c    Command
		want Code
	}{
		{declareAcyclic(1), OK},
		{write(t, OpTouch, chain...), OK},
		{write(t, OpTouch, fmt.Sprintf("dir:below#parent@dir:%d", MaxFollowed)), CodeTooDeep},
		{write(t, OpTouch, fmt.Sprintf("dir:0#parent@dir:%d", MaxFollowed-1)), CodeCycle},
		{write(t, OpTouch, fmt.Sprintf("dir:0#parent@dir:%d", MaxFollowed)), CodeTooDeep},
		// The chain can grow at its top. Its tuples can still be written again, and deleted.
		{write(t, OpTouch, "dir:0#parent@dir:top"), OK},
		{write(t, OpTouch, lowest), OK},
		{write(t, OpDelete, lowest), OK},
	} {
		if got := apply(t, s, uint64(i+2), step.c)[0]; got.Code != step.want {
			t.Errorf("step %d: got %+v, want %q", i, got, step.want)
		}
	}
}

func TestAcyclic_LimitsTheObjectsAboveOneWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 450,000 tuples")
	}
	for _, c := range []struct {
		name                              string
		relations, chains, depth, updates int
		want                              Code
	}{
		{"an object counts once, however often it is reached", 1, 20, MaxFollowed, 1100, OK},
		{"a small write gets few objects", 1, 6, MaxFollowed, 6, CodeTooManyFollowed},
		{"an object with many relations counts more", 32, 2, MaxFollowed, 2, CodeTooManyFollowed},
		{"one tuple always fits", 32, 1, MaxFollowed, 1, OK},
		{"a default import batch into separate deep trees", 1, 1000, 25, 1000, OK},
		{"the largest batch into separate trees", 1, MaxUpdates, 20, MaxUpdates, OK},
		{"the largest batch into deeper trees", 1, MaxUpdates, 21, MaxUpdates, CodeTooManyFollowed},
	} {
		s, rev := ready(t), uint64(1)
		var tuples []string
		for chain := range c.chains {
			for i := range c.depth - 1 {
				tuples = append(tuples, fmt.Sprintf("dir:%d_%d#up0@dir:%[1]d_%[3]d", chain, i, i+1))
			}
		}
		for batch := range slices.Chunk(tuples, MaxUpdates) {
			rev++
			apply(t, s, rev, write(t, OpTouch, batch...))
		}
		var relations, leaves []string
		for i := range c.relations {
			relations = append(relations, fmt.Sprint("dir#up", i))
		}
		declare := declareAcyclic(rev)
		declare.Records[0].Value = NewSingleRelations(relations, relations...)
		if got := apply(t, s, rev+1, declare)[0]; got.Code != OK {
			t.Fatalf("%s: got %+v for the declaration", c.name, got)
		}
		for i := range c.updates {
			leaves = append(leaves, fmt.Sprintf("dir:leaf%d#up0@dir:%d_0", i, i%c.chains))
		}
		if got := apply(t, s, rev+2, write(t, OpTouch, leaves...))[0]; got.Code != c.want {
			t.Errorf("%s: got %+v, want %q", c.name, got, c.want)
		}
	}
}

// A replica receives all commands of a revision merged into one command.
func TestAcyclic_LimitDoesNotApplyToAReplica(t *testing.T) {
	s := ready(t)
	s.opts.IsReplica = true
	var chain []string
	for i := range MaxFollowed + 1 {
		chain = append(chain, fmt.Sprintf("dir:%d#parent@dir:%d", i+1, i))
	}
	apply(t, s, 2, declareAcyclic(1))
	if got := apply(t, s, 3, write(t, OpTouch, chain...))[0]; got.Code != OK {
		t.Errorf("got %+v, want success", got)
	}
}
