package graph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// This file, justify_gate.go and justify_facts.go compute the facts of an authorized write. The technique is
// optimistic concurrency control (Kung and Robinson, 1981): evaluate on a snapshot, record a read set, and
// validate the read set at commit.
//
// An authorized write may commit only if its checks are allowed at its own position in the log. store.Apply
// cannot evaluate permissions, because its work must be bounded by the size of the command. So the proposer
// runs the check and attaches facts that imply the decision, and Apply verifies each fact with one lookup.
// Recording all reads of the check would cause needless conflicts, so the facts cover only one proof.
//
// For example, let share = editor - banned, where editor, banned and a group's member all accept users and
// groups. ann is an editor of doc:a through group:eng, and group:bad is banned. The proof that ann may share
// doc:a has two halves. One path is enough to show that editor allows her:
//
//	stored  doc:a#editor@group:eng#member
//	stored  group:eng#member@user:ann
//
// To show that banned denies her, every possible path must be closed:
//
//	absent  doc:a#banned@user:ann              she is not banned directly
//	count   doc:a#banned@group#member = 1      only one group is banned,
//	stored  doc:a#banned@group:bad#member      namely group:bad
//	absent  group:bad#member@user:ann          she is not in that group
//	count   group:bad#member@group#member = 0  and it has no subgroups
//
// The counts protect against phantoms: tuples that did not exist when the check ran. Other users can join
// either group, be banned or become editors without a conflict. Banning another group breaks a count, and the
// write is evaluated again.
//
// The walk cannot supply the proof, because its memo and optimizations keep no complete record, and ordinary
// checks should not pay for one. So Justify searches separately. A claim states that a rewrite allows, or
// denies, the subjects on an object. Each claim is an AND or OR gate whose inputs are tuples and other
// claims. A circuit builds gates breadth first, which keeps proofs short, and computes their least fixpoint,
// which handles cycles. In the example, share is an AND gate, and its second input comes from a separate
// circuit that proves "banned denies". Every negation and every target of .all() gets its own circuit, and no
// claim may support itself across circuits. This matches the well-founded semantics of Check.
//
// FACTS.md describes the limits, and how a retry avoids starvation.

// ErrUnjustified means that Justify was called for a query that is not allowed.
var ErrUnjustified = errors.New("no facts show that the check is allowed")

// ErrTooManyFacts means that a justification needs more than store.MaxFacts facts.
var ErrTooManyFacts = errors.New("the check depends on too many tuples")

// A ProofChoice specifies which proof Justify uses if there are several.
type ProofChoice uint8

const (
	// FirstProof takes the first proof that a breadth-first search finds.
	FirstProof ProofChoice = iota
	// OldestProof takes the proof whose tuples have been unchanged for the longest time. Finding it takes a
	// binary search over revisions, with one more proof search per step.
	OldestProof
)

// Justify returns facts about the tuples in v which imply that q is allowed. As long as the facts hold and
// the schema is unchanged, q stays allowed. Call Justify only after Check has allowed q.
//
// The error is ErrUnjustified, ErrTooManyFacts, or an error that Check may return.
func (g *Graph) Justify(ctx context.Context, v store.View, q *Query, choice ProofChoice) (store.Facts, error) {
	// Use resolve instead of Resolve, whose fast path drops the names of subjects that the store does not
	// know.
	r, err := g.resolve(ctx, v, q)
	if err != nil {
		return store.Facts{}, err
	}
	w := walks.Get().(*walk)
	w.begin(ctx, g, &v, &r)
	facts, err := w.justify(atom{r.Program, r.Object}, choice)
	if w.hasEnded() {
		// Discard the facts, because an interrupted read may have missed a tuple.
		facts = store.Facts{}
		err = fmt.Errorf("justify: %w", w.err)
	}
	w.end()
	walks.Put(w)
	return facts, err
}

// anyRevision is the value of justifier.stableSince that accepts all tuples.
const anyRevision = ^uint64(0)

func (w *walk) justify(root atom, choice ProofChoice) (store.Facts, error) {
	proof, err := w.prove(root, anyRevision)
	if err != nil {
		return store.Facts{}, err
	}
	if choice == OldestProof {
		proof = w.oldestProof(root, proof)
	}
	return collectFacts(w, proof)
}

// oldestProof returns the proof that has gone unchanged for the longest time. It does a binary search over
// revisions, using the given proof as the upper bound.
func (w *walk) oldestProof(root atom, proof []tupleRead) []tupleRead {
	var low, high uint64
	for _, r := range proof {
		high = max(high, w.lastWrite(r))
	}
	// Most checks have no older proof. Probing high-1 first detects that in one step.
	for probe := high - 1; low < high && !w.hasEnded(); probe = low + (high-low)/2 {
		// Each search has the limits of one check.
		w.nextDecision(0)
		w.memory.kept = 0
		if older, err := w.prove(root, probe); err == nil {
			proof = older
			high = probe
		} else {
			low = probe + 1
		}
	}
	return proof
}

// A claim is the statement that a rewrite allows the subjects on an object, or the statement that it denies
// them. If the rewrite's value is conditional or failed, neither claim is true.
type claim struct {
	rewrite int32
	object  store.ObjectID
	allows  bool
}

// A justifier proves claims. It relies on the walk only to read tuples and to skip tuples that cannot grant
// access. A bug in the walk's optimizations can therefore cause a missed proof, but never a false one.
type justifier struct {
	w *walk
	// stableSince restricts proofs to tuples that have not been written after this revision.
	stableSince uint64
	// proven maps each proven claim to the gate that proves it. An entry never changes.
	proven map[claim]*gate
	// unproven holds the claims that could not be proven in this round.
	unproven map[claim]bool
	// inProgress is the stack of claims whose circuits are running. Its length is the recursion depth.
	inProgress []claim
	// metCycle is set if a claim was needed for its own proof in this round.
	metCycle bool
	// width is the maximum number of tuples that this round follows per tuple set when it looks for a grant.
	// metWideSet is true if some tuple set exceeded it.
	width      int
	metWideSet bool
	// limitErr is set if a limit has prevented the search from exploring part of the graph.
	limitErr error
}

// widthGrowth is the factor by which justifier.width grows from round to round.
const widthGrowth = 8

// prove proves that the root atom allows the subjects, and returns the reads that the proof depends on. It
// ignores tuples and tuple sets that were written after revision stableSince.
//
// It works in rounds. Within a negative cycle, a claim can fail only because another claim has not been
// proven yet. So prove starts a new round as long as the last one proved something new. If a round skipped
// part of a tuple set, prove also retries with a larger width.
func (w *walk) prove(root atom, stableSince uint64) ([]tupleRead, error) {
	if w.member(root.program, root.object).truth == allowed {
		return nil, nil
	}

	j := justifier{w: w, stableSince: stableSince, proven: map[claim]*gate{}, width: 1 + w.g.thresholds.IdleTuples/widthGrowth}
	for {
		before := len(j.proven)
		j.unproven = map[claim]bool{}
		j.metCycle = false
		j.metWideSet = false
		if top := j.solve(claim{w.g.programs[root.program].body, root.object, true}); top != nil {
			return top.reads(), nil
		}

		if j.metWideSet {
			j.width *= widthGrowth
		} else if !j.metCycle || len(j.proven) == before {
			return nil, cmp.Or(j.limitErr, ErrUnjustified)
		}
	}
}

// solve returns the proof of c, or nil if it finds none.
func (j *justifier) solve(c claim) *gate {
	switch {
	case j.proven[c] != nil || j.unproven[c]:
		return j.proven[c]
	case slices.Contains(j.inProgress, c):
		j.metCycle = true
		return nil
	case len(j.inProgress) == maxNested:
		j.limitErr = &LimitError{Limit: LimitNesting, Max: maxNested, Used: maxNested + 1}
		return nil
	}
	j.inProgress = append(j.inProgress, c)
	(&circuit{justifier: j, gates: map[claim]*gate{}}).run(c)
	j.inProgress = j.inProgress[:len(j.inProgress)-1]
	return j.proven[c]
}

// settle records whether the claim of g is proven. The state of g must be final.
func (j *justifier) settle(g *gate) {
	if g.isOn != g.allows {
		j.unproven[g.claim] = true
	} else if j.proven[g.claim] == nil {
		j.proven[g.claim] = g
	}
}

// A circuit proves a set of mutually dependent claims by computing a least fixpoint. Its claims are either
// all "allows" claims or all "denies" claims. Each claim has a gate. Gates are built breadth first. A gate is
// initially off, and once it turns on, it stays on.
//
// An "allows" gate turns on once access is certain, which proves its claim. A "denies" gate turns on once
// access is possible, so its claim is proven if the gate is still off at the end. For example, groups that
// contain only each other never turn on, and thus deny the subjects.
type circuit struct {
	*justifier
	gates map[claim]*gate
	// queue lists all gates in the order of their creation.
	queue []*gate
}

// run builds and evaluates gates until the root claim is settled or the walk ends.
func (c *circuit) run(root claim) {
	top := c.gateFor(root)
	for i := 0; i < len(c.queue); i++ {
		if !c.w.chargeRead() {
			return
		}

		g := c.queue[i]
		c.addInputs(g)
		if c.advance(g) {
			c.turnOn(g)
		}
		if top.isOn {
			// Stop without settling the gates that are still off, because they might have turned on later.
			return
		}
	}

	for _, g := range c.queue {
		c.settle(g)
	}
}

func (c *circuit) gateFor(of claim) *gate {
	g := c.gates[of]
	if g == nil {
		g = &gate{claim: of}
		c.gates[of] = g
		c.queue = append(c.queue, g)
		c.w.memory.kept += gateBytes
	}
	return g
}

// advance connects the inputs of g, starting at index g.deciding, and reports whether g must turn on. An AND
// gate stops at its first input that is off, and an OR gate stops at its first input that is on.
func (c *circuit) advance(g *gate) bool {
	for ; g.deciding < len(g.inputs); g.deciding++ {
		if isOn := c.connect(g, g.deciding); isOn != g.isAnd {
			return isOn
		}
	}
	return g.isAnd
}

// connect sets the source of input i of g, and reports whether the input is on.
func (c *circuit) connect(g *gate, i int) bool {
	in := &g.inputs[i]
	if in.kind == alwaysOn || in.kind == alwaysOff {
		return in.kind == alwaysOn
	}
	needed := claim{in.rewrite, in.object, g.allows != (in.kind == negatedCircuit)}
	if in.kind != sameCircuit || c.proven[needed] != nil || c.unproven[needed] {
		in.source = c.solve(needed)
		return (in.source != nil) == g.allows
	}
	// The source gate is off. If it were on, its claim would be settled, and we would have returned above.
	in.source = c.gateFor(needed)
	in.source.outputs = append(in.source.outputs, wire{g, i})
	return false
}

// turnOn turns on a gate, and all gates that turn on as a result.
func (c *circuit) turnOn(first *gate) {
	first.isOn = true
	c.settle(first)

	for todo := []*gate{first}; len(todo) > 0; todo = todo[1:] {
		for _, out := range todo[0].outputs {
			g := out.to
			if g.isOn {
				continue
			}

			g.deciding = out.input
			if g.isAnd {
				g.deciding++
				if !c.advance(g) {
					continue
				}
			}

			g.isOn = true
			c.settle(g)
			todo = append(todo, g)
		}
	}
}
