package graph

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Candidate describes objects that a check may allow. If Relation is set, these are the objects that
// have Subject in that relation. Otherwise it is the one object that Subject names.
type Candidate struct {
	Relation string
	Subject  tuple.Subject
}

// Candidates is the result of ListCandidates.
type Candidates struct {
	// All has each candidate once.
	All []Candidate
	// TooMany reports that there are more candidates than the limit. All is then empty.
	TooMany bool
}

// ListCandidates returns a compact superset of the result of ListObjects, for use as a filter in the
// caller's database. through names relations that the caller stores as columns. Instead of every
// document in a folder, for example, it then returns one candidate for "parent is that folder".
//
// It returns at most limit candidates. Every object that ListObjects would list matches a candidate, but
// other objects may match too. q.Prefix applies only to candidates without a Relation, and q.Skip and
// q.NoIDs are ignored. The limit of reads applies to each of at most two attempts, and not to the
// bounded estimates that choose an operand of each intersection.
func (g *Graph) ListCandidates(ctx context.Context, v store.View, q *ObjectsQuestion, through []string, limit int) (Candidates, Cost, error) {
	r, err := g.resolveObjects(ctx, v, q)
	if err != nil {
		return Candidates{}, Cost{}, err
	}
	shapes, err := g.throughShapes(r.Program, through)
	if err != nil {
		return Candidates{}, Cost{}, err
	}
	w := walks.Get().(*walk)
	defer walks.Put(w)
	w.begin(ctx, g, &v, &r)
	defer w.end()
	// An operand with an arrow over the caller's relations is preferred, because few candidates then describe many objects.
	arrows := arrowFinder{g: g, through: shapes, hasArrow: map[int32]bool{}}
	operands := newOperandChooser(w, g.thresholds.MaxEstimateReads, "")
	operands.prefer, operands.maxSize = arrows.firstWithArrow, g.thresholds.MaxNarrowedCandidates
	var total Cost
	for {
		plan := newCandidatePlan(g, r.Program, shapes, operands)
		if w.err != nil {
			return Candidates{}, Cost{Reads: w.totalReads()}, fmt.Errorf("list candidates: %w", w.err)
		}
		found, cost, err := plan.collect(ctx, v, r, q, through, limit)
		total.Steps, total.Reads = total.Steps+cost.Steps, total.Reads+cost.Reads
		if isOverLimit := found.TooMany || errors.As(err, new(*LimitError)); !isOverLimit || !operands.hasNarrowed {
			total.Reads += w.totalReads()
			return found, total, err
		}
		// An operand that covers fewer objects may need more candidates: one for each object, instead of one for
		// their folder. So try again with the preferred operands.
		operands = &operandChooser{w: w, prefer: arrows.firstWithArrow, estimates: g.thresholds.MaxEstimates}
	}
}

// collect lists the candidates of a complete plan for the question q, which r has resolved.
func (p *candidatePlan) collect(
	ctx context.Context, v store.View, r Resolved, q *ObjectsQuestion, through []string, limit int,
) (result Candidates, cost Cost, err error) {
	seen := map[Candidate]bool{}
	add := func(relation string, s tuple.Subject) bool {
		if c := (Candidate{Relation: relation, Subject: s}); !result.TooMany && !seen[c] {
			seen[c] = true
			result.All = append(result.All, c)
			if len(result.All) > limit {
				result = Candidates{TooMany: true}
			}
		}
		return !result.TooMany
	}
	// list calls found for each object that a program allows, within the reads that remain.
	list := func(program int32, s selection, found func(id string) bool) {
		if result.TooMany || err != nil {
			return
		}
		part := r
		part.Program = program
		part.limits.List = max(r.limits.List-cost.Reads, 1)
		var a Answer
		a, err = p.g.listObjects(ctx, v, part, s, func(l Listed) bool { return found(l.ID) })
		cost.Steps, cost.Reads = cost.Steps+a.Steps, cost.Reads+a.Reads
	}

	// List the objects that the caller's columns may point to, and then the objects that are allowed in
	// any other way.
	for _, a := range p.arrows {
		list(a.target, selection{}, func(id string) bool {
			return add(a.relation, tuple.Subject{Type: a.subject.Type, ID: id, Relation: a.subject.Relation})
		})
	}
	addObject := func(id string) bool { return add("", tuple.Subject{Type: q.Type, ID: id}) }
	list(r.Program, selection{prefix: q.Prefix, index: p.rest.index}, addObject)
	if err != nil {
		return Candidates{}, cost, fmt.Errorf("list candidates: %w", err)
	}
	// The caller's columns do not contain these tuples, so their objects are candidates themselves.
	for _, t := range append(Writes(q.Contextual...), q.Overrides...) {
		if t.Object.Type == q.Type && slices.Contains(through, t.Relation) && strings.HasPrefix(t.Object.ID, q.Prefix) {
			addObject(t.Object.ID)
		}
	}
	return result, cost, nil
}

// candidatePlan splits a permission into two parts: the arrows over the relations that the caller
// stores, and the rest. Together they allow at least everything that the permission allows.
type candidatePlan struct {
	g *Graph
	// through maps each shape of the caller's relations to the name of its relation.
	through map[int32]string
	arrows  []candidateArrow
	// rest builds the index for listing the rest, which is its program number 0. If that list must
	// check an object, it checks the whole permission.
	rest reverseIndexBuilder

	// added holds the rewrites that add has handled.
	added map[int32]bool
	// todo is a stack of the rewrites that have yet to be added.
	todo []int32
}

// candidateArrow is an arrow over the tuples of one shape.
type candidateArrow struct {
	relation string
	subject  tuple.Subject // without an ID
	target   int32
}

// throughShapes maps each shape of the relations in through to the name of its relation. They belong to the type of program.
func (g *Graph) throughShapes(program int32, through []string) (map[int32]string, error) {
	shapes := map[int32]string{}
	typ := g.programs[program].typ
	for _, name := range through {
		relation, ok := g.types[typ].relations[name]
		if !ok {
			return nil, &schema.UnknownError{Field: "through", Value: name, Type: g.types[typ].name, Hint: g.schema.Definitions[typ].SuggestRelation(name)}
		}
		if g.programs[relation].source.IsPermission() {
			return nil, &tuple.FieldError{Field: "through", Value: name, Hint: "this is a permission; name a relation that the application stores as a column"}
		}
		for s := g.programs[relation].shapes.from; s < g.programs[relation].shapes.to; s++ {
			shapes[s] = name
		}
	}
	return shapes, nil
}

// newCandidatePlan returns the plan for listing program.
func newCandidatePlan(g *Graph, program int32, through map[int32]string, operands *operandChooser) *candidatePlan {
	p := &candidatePlan{g: g, through: through, rest: newReverseIndexBuilder(g, operands.fromSubjects), added: map[int32]bool{}}
	// If the permission refers to itself, the reference means the whole permission and not only the rest.
	p.rest.addGoal(program)
	p.addProgram(program)
	for len(p.todo) > 0 {
		next := p.todo[len(p.todo)-1]
		p.todo = p.todo[:len(p.todo)-1]
		p.add(next)
	}
	p.rest.complete(1)
	return p
}

// addProgram adds a relation or permission of the listed type to the plan.
func (p *candidatePlan) addProgram(program int32) {
	if rewrites := p.g.programs[program].rewrites; rewrites.from < rewrites.to && p.g.cyclic[rewrites.from] {
		// Only a list of the whole program finds the objects that depend on their own negation.
		p.rest.add(source{opCall, p.rest.number(program)}, reverseEdge{shape: -1})
		return
	}
	p.rest.add(source{opMember, program}, reverseEdge{shape: -1}) // a userset is a member of itself
	p.todo = append(p.todo, p.g.programs[program].body)
}

// add adds rewrite i to the plan, unless it was added before. It keeps only one operand of an
// intersection and only the base of an exclusion, which can only add candidates.
func (p *candidatePlan) add(i int32) {
	if p.added[i] {
		return
	}
	p.added[i] = true
	switch g, r := p.g, p.g.rewrites[i]; {
	case r.op == opCall:
		p.addProgram(r.from)
	case r.op == opUnion:
		for _, k := range slices.Backward(g.operandsOf(i)) {
			p.todo = append(p.todo, k)
		}
	case r.op == opIntersection:
		p.todo = append(p.todo, p.rest.choose(i))
	case r.op == opExclusion:
		p.todo = append(p.todo, r.from)
	case g.isArrowThrough(r, p.through):
		for _, h := range g.hops[r.from:r.to] {
			sh := &g.shapes[h.shape]
			a := candidateArrow{relation: p.through[h.shape], subject: tuple.Subject{Type: g.types[sh.typ].name}, target: h.target}
			if sh.form == userset {
				a.subject.Relation = g.programs[sh.program].name
			}
			if h.target >= 0 {
				p.arrows = append(p.arrows, a)
			}
		}
	default:
		p.rest.addRewrite(i, 0, false)
	}
}

// isArrowThrough reports whether r is an arrow over one of the relations that the caller stores.
func (g *Graph) isArrowThrough(r rewrite, through map[int32]string) bool {
	return (r.op == opArrow || r.op == opAll) && r.from < r.to && through[g.hops[r.from].shape] != ""
}

// An arrowFinder finds the rewrites that lead to an arrow over the relations that the caller stores.
type arrowFinder struct {
	g       *Graph
	through map[int32]string
	// hasArrow caches the result of leadsToArrow for each rewrite.
	hasArrow map[int32]bool
	// depth counts the calls of leadsToArrow that are in progress.
	depth int
}

// firstWithArrow returns the position of the first operand that leads to an arrow, or 0 if none does.
func (f *arrowFinder) firstWithArrow(operands []int32) int {
	return max(slices.IndexFunc(operands, f.leadsToArrow), 0)
}

// leadsToArrow reports whether adding rewrite i to a plan would add an arrow. In cycles and beyond maxNested it may
// miss one, which makes the candidates more numerous, but not wrong.
func (f *arrowFinder) leadsToArrow(i int32) bool {
	found, done := f.hasArrow[i]
	if done || f.depth == maxNested {
		return found
	}
	f.depth++
	f.hasArrow[i] = false
	switch r := f.g.rewrites[i]; r.op {
	case opCall:
		found = f.leadsToArrow(f.g.programs[r.from].body)
	case opUnion, opIntersection:
		found = slices.ContainsFunc(f.g.operandsOf(i), f.leadsToArrow)
	case opExclusion:
		found = f.leadsToArrow(r.from)
	default:
		found = f.g.isArrowThrough(r, f.through)
	}
	f.depth--
	f.hasArrow[i] = found
	return found
}
