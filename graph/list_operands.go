package graph

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// Choices records which operand of each intersection a list follows. This determines the order of the
// results. Different cluster nodes may choose differently, so the request for each page must include the
// Choices from the previous page. The value is opaque, is at most 320 bytes long, and is valid for all graphs
// of the same schema.
type Choices string

// An estimate is an estimator's current result.
type estimate struct {
	// size is the number of tuples in the tuple sets that the estimator has reached. It includes deleted
	// tuples.
	size       int
	isComplete bool
}

// An estimator incrementally counts the tuples that can be reached through one operand of an intersection.
type estimator interface {
	advance(w *walk)
	estimate() estimate
}

// An operandChooser chooses which operand of each intersection to follow. Any operand finds all results, but
// every candidate that it finds needs a check, so the operand with the fewest candidates is the cheapest.
type operandChooser struct {
	w *walk
	// reads is the number of reads that remain for estimates.
	reads int

	// chosen maps each intersection's rewrite index to the position of the chosen operand.
	chosen map[int32]int
	// estimates counts the operands of all intersections for which a choice has been made.
	estimates int
	// hasNarrowed is true if some estimate has selected an operand other than the first, which is the
	// default.
	hasNarrowed bool
}

// newOperandChooser returns a chooser that starts from the given earlier choices. It may spend up to the
// given number of reads on estimates for new choices. The reads are charged to w.
func newOperandChooser(w *walk, reads int, earlier Choices) *operandChooser {
	c := &operandChooser{w: w, reads: reads, chosen: map[int32]int{}}
	const choiceBytes = 5
	for rest := []byte(earlier); len(rest) >= choiceBytes; rest = rest[choiceBytes:] {
		i := binary.BigEndian.Uint32(rest)
		position := int(rest[choiceBytes-1])
		if int64(i) < int64(len(w.g.rewrites)) && w.g.rewrites[i].op == opIntersection && position < len(w.g.operandsOf(int32(i))) {
			c.chosen[int32(i)] = position
			c.estimates += len(w.g.operandsOf(int32(i)))
		}
	}
	return c
}

// choices returns the choices so far.
func (c *operandChooser) choices() Choices {
	var text []byte
	for _, i := range slices.Sorted(maps.Keys(c.chosen)) {
		text = append(binary.BigEndian.AppendUint32(text, uint32(i)), byte(c.chosen[i]))
	}
	return Choices(text)
}

// operandsOf returns the operands of rewrite i, which is a union or an intersection.
func (g *Graph) operandsOf(i int32) []int32 { return g.children[g.rewrites[i].from:g.rewrites[i].to] }

// fromSubjects chooses an operand of intersection i for a search that starts at the subjects. It returns the
// operand that is estimated to match the fewest objects.
func (c *operandChooser) fromSubjects(i int32) int32 {
	return c.choose(i, func(operand int32) estimator {
		b := newReverseIndexBuilder(c.w.g, c.fromSubjects)
		b.addGoal(-1)
		b.addRewrite(operand, 0, false)
		b.complete(1)
		if c.estimates > c.w.g.thresholds.FreeEstimates {
			c.reads -= b.index.size
		}
		return newSubjectEstimator(c.w, b.index)
	})
}

// newSubjectEstimator returns an estimator that counts the tuples between the subjects and the index's goal.
func newSubjectEstimator(w *walk, index *reverseIndex) estimator {
	w.chargeIndex(index)
	s := new(reverseSearch)
	s.begin(w, index)
	s.isEstimate = true
	return s
}

// fromObject returns the operand of intersection i that leads from the object to the fewest subjects. The
// choice is made once per intersection, and later calls reuse it for other objects.
func (c *operandChooser) fromObject(i int32, object store.ObjectID) int32 {
	return c.choose(i, func(operand int32) estimator {
		e := &objectEstimator{chooser: c}
		e.seen.reset()
		e.push(operand, object)
		return e
	})
}

// choose returns the operand to follow in intersection i. The first call for an intersection compares its
// operands, and later calls reuse the result. The start function creates an estimator for one operand, and
// may call choose recursively.
func (c *operandChooser) choose(i int32, start func(operand int32) estimator) int32 {
	operands := c.w.g.operandsOf(i)
	if position, ok := c.chosen[i]; ok {
		return operands[position]
	}

	if c.estimates+len(operands) > c.w.g.thresholds.MaxEstimates {
		return operands[0]
	}
	c.estimates += len(operands)
	if c.reads <= 0 || !c.w.canContinueSearch() {
		// Record the default as a choice. Otherwise the next page of a list, which may have enough reads and
		// memory for estimates, could choose differently.
		c.chosen[i] = 0
		return operands[0]
	}

	// The estimators are discarded after the choice, so restore the memory count.
	defer func(bytes int64) { c.w.narrowing.bytes = bytes }(c.w.narrowing.bytes)
	estimators := make([]estimator, len(operands))
	for position, operand := range operands {
		// Set a temporary choice, because the operand may lead back to this intersection.
		c.chosen[i] = position
		estimators[position] = start(operand)
	}

	c.chosen[i] = c.narrowest(estimators)
	c.hasNarrowed = c.hasNarrowed || c.chosen[i] != 0
	return operands[c.chosen[i]]
}

// narrowest returns the index of the estimator with the smallest size, or 0 if there is no clear winner. It
// always advances whichever estimator is currently smallest, so a large operand costs no more reads than the
// smallest one. It leaves half of the remaining reads for other intersections.
func (c *operandChooser) narrowest(estimators []estimator) int {
	for reserve := c.reads / 2; ; c.reads-- {
		best := 0
		for position, e := range estimators {
			if e.estimate().size < estimators[best].estimate().size {
				best = position
			}
		}
		smallest := estimators[best].estimate()
		if !smallest.isComplete && c.reads > reserve && c.w.canContinueSearch() {
			estimators[best].advance(c.w)
			continue
		}
		if smallest.isComplete || smallest.size < estimators[0].estimate().size/2 {
			return best
		}
		return 0
	}
}

// An objectEstimator estimates an operand's size by following tuples from an object, as ListSubjects would.
// It ignores contextual tuples, because there are few of them.
type objectEstimator struct {
	chooser *operandChooser
	// todo holds the rewrites that remain to be followed, and seen holds every rewrite that was ever queued.
	todo queue[task]
	seen table
	// sets holds the tuple sets that have been counted, but whose subjects have not been read yet.
	sets     queue[estimatedSet]
	current  estimatedSet
	progress estimate
}

// estimatedSet is a tuple set, with the rewrite to follow on each of its subjects.
type estimatedSet struct {
	tuples  store.Iter
	rewrite int32
}

func (e *objectEstimator) estimate() estimate { return e.progress }

func (e *objectEstimator) push(i int32, object store.ObjectID) {
	if isLocal(object) || !e.chooser.w.reaches(i) {
		return
	}
	if _, isNew := e.seen.add(i, object); isNew {
		e.todo.push(task{rewrite: i, object: object})
		e.chooser.w.narrowing.bytes += foundStateBytes
	}
}

func (e *objectEstimator) advance(w *walk) {
	if next, ok := e.todo.pop(); ok {
		e.follow(w, next.rewrite, next.object)
	} else if w.step(&e.current.tuples) {
		e.push(e.current.rewrite, e.current.tuples.Version().Subject)
		w.chargeSearchRead()
	} else {
		e.current, ok = e.sets.pop()
		e.progress.isComplete = !ok
	}
}

// follow counts the tuples that rewrite i reads on the object, and queues the rewrites that it leads to.
func (e *objectEstimator) follow(w *walk, i int32, object store.ObjectID) {
	switch g, r := w.g, w.g.rewrites[i]; r.op {
	case opProbe:
		for s := r.from; s < r.to; s++ {
			if sh := &g.shapes[s]; sh.typ == w.subjects[0].Type {
				e.addTupleSet(w, object, sh, -1)
			}
		}
	case opMembers:
		for s := r.from; s < r.to; s++ {
			e.addTupleSet(w, object, &g.shapes[s], g.shapes[s].program)
		}
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if h.target >= 0 {
				e.addTupleSet(w, object, &g.shapes[h.shape], h.target)
			}
		}
	case opCall:
		e.push(g.programs[r.from].body, object)
	case opUnion:
		for _, k := range g.operandsOf(i) {
			e.push(k, object)
		}
	case opIntersection:
		e.push(e.chooser.fromObject(i, object), object)
	case opExclusion:
		// Follow only the base, because the subtracted operand cannot add subjects.
		e.push(r.from, object)
	}
}

// addTupleSet adds the size of a tuple set to the estimate. It also queues the given program to be followed
// on the tuples' subjects, unless the program is -1.
func (e *objectEstimator) addTupleSet(w *walk, object store.ObjectID, sh *shape, program int32) {
	if w.isAbsent(object, sh) || (program >= 0 && !w.canGrant(program)) {
		return
	}
	w.chargeSearchRead()
	tuples := w.view.Forward(object, sh.id)
	size := tuples.MaxLen()
	if sh.form == wildcard {
		// A wildcard allows everybody without naming anybody, so a list cannot follow this operand alone.
		// Make it look huge.
		const everybody = 1 << 24
		size = min(size, 1) * everybody
	}
	e.progress.size += size
	if program >= 0 && size > 0 {
		e.sets.push(estimatedSet{tuples, w.g.programs[program].body})
		w.narrowing.bytes += 2 * foundStateBytes
	}
}
