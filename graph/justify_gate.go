package graph

import "github.com/pemba-authz/pemba/store"

// A gate is an AND or OR node in a proof circuit. It stands for one claim.
type gate struct {
	claim
	isAnd, isOn bool
	inputs      []input
	// deciding is the index of the input that turned an OR gate on, or that keeps an AND gate off.
	deciding int
	// outputs lists the inputs of other gates that are waiting for this gate to turn on.
	outputs []wire
}

// A wire leads to one input of a gate.
type wire struct {
	to    *gate
	input int
}

// gateBytes and inputBytes estimate the size of a gate and an input, including map and slice overhead.
const gateBytes, inputBytes = 200, 100

// An input is one operand of a gate.
type input struct {
	kind inputKind
	// A non-constant input evaluates this rewrite on this object. The source field points to the gate that
	// computes the value, and is set by circuit.connect.
	rewrite int32
	object  store.ObjectID
	source  *gate
	// read is the data that the input relies on, if any.
	read tupleRead
}

type inputKind uint8

const (
	alwaysOff inputKind = iota
	alwaysOn
	// sameCircuit takes its value from another gate of the same circuit.
	sameCircuit
	// ownCircuit takes its value from a separate circuit. It is used for the target of .all(), which must be
	// decided independently of the gate that needs it.
	ownCircuit
	// negatedCircuit is like ownCircuit, but negates the value. It is used for the right side of an
	// exclusion.
	negatedCircuit
)

// A tupleRead identifies the data that a proof has read: either one tuple, which need not exist, or a whole
// tuple set. The zero value means no read.
type tupleRead struct {
	shape *shape
	// subject is 0 for a whole tuple set, and for a wildcard that the store does not know.
	object, subject store.ObjectID
	isTupleSet      bool
}

func constantInput(isOn bool) input {
	if isOn {
		return input{kind: alwaysOn}
	}
	return input{kind: alwaysOff}
}

// support returns the inputs that determine the state of a proven gate. An AND gate that is on depends on all
// its inputs, and so does an OR gate that is off. Any other gate depends only on its deciding input.
func (g *gate) support() []input {
	if g.isAnd == g.isOn {
		return g.inputs
	}
	return g.inputs[g.deciding : g.deciding+1]
}

// reads returns all reads that the proof of g depends on, directly or through other gates.
func (g *gate) reads() (reads []tupleRead) {
	visited := map[*gate]bool{g: true}
	for todo := []*gate{g}; len(todo) > 0; todo = todo[1:] {
		for _, in := range todo[0].support() {
			if in.read.shape != nil {
				reads = append(reads, in.read)
			}
			if in.source != nil && !visited[in.source] {
				visited[in.source] = true
				todo = append(todo, in.source)
			}
		}
	}
	return reads
}

// passes reports whether a tuple with the value v can turn g on.
func (g *gate) passes(v value) bool {
	if g.allows {
		return v.truth == allowed
	}
	return v.truth != denied
}

// addInputs builds the inputs of g from its rewrite. The cases mirror walk.eval.
func (j *justifier) addInputs(g *gate) {
	w := j.w
	switch r := w.g.rewrites[g.rewrite]; r.op {
	case opNil:
		// An OR gate without inputs stays off.
	case opSelf, opMember:
		j.add(g, constantInput(w.eval(g.rewrite, g.object).truth == allowed))
	case opProbe, opMembers:
		for i := r.from; i < r.to; i++ {
			sh := &w.g.shapes[i]
			j.addSubjects(g, sh)
			if r.op == opMembers && w.reaches(w.g.programs[sh.program].body) {
				j.addTargets(g, sh, sh.program)
			}
		}
	case opCall:
		j.add(g, j.call(sameCircuit, r.from, g.object))
	case opUnion, opIntersection:
		g.isAnd = r.op == opIntersection
		for _, k := range w.g.children[r.from:r.to] {
			j.add(g, j.operand(sameCircuit, k, g.object))
		}
	case opExclusion:
		g.isAnd = true
		j.add(g, j.operand(sameCircuit, r.from, g.object))
		j.add(g, j.operand(negatedCircuit, r.to, g.object))
	case opArrow:
		for _, h := range w.g.hops[r.from:r.to] {
			if h.target >= 0 && w.canGrant(h.target) {
				j.addTargets(g, &w.g.shapes[h.shape], h.target)
			}
		}
	case opAll:
		// An .all() without visible tuples denies access, but an AND gate without inputs would turn on. So
		// leave g as an OR gate unless there is a tuple.
		for _, h := range w.g.hops[r.from:r.to] {
			set := w.tupleSet(g.object, &w.g.shapes[h.shape])
			g.isAnd = g.isAnd || w.next(&set)
		}
		for _, h := range w.g.hops[r.from:r.to] {
			j.addTupleSet(g, &w.g.shapes[h.shape], ownCircuit, h.target)
		}
	default:
		panic("graph: addInputs does not handle an opcode")
	}
}

// operand returns a gate input that evaluates rewrite i on the object. The input is a constant if the schema
// alone decides it.
func (j *justifier) operand(kind inputKind, i int32, object store.ObjectID) input {
	if !j.w.reaches(i) {
		return constantInput(kind == negatedCircuit)
	}
	return input{kind: kind, rewrite: i, object: object}
}

// call returns a gate input that evaluates the given program on the object. The program is -1 if an arrow leads
// to a type that lacks the arrow's target.
func (j *justifier) call(kind inputKind, program int32, object store.ObjectID) input {
	switch {
	case program < 0:
		return constantInput(false)
	case j.w.member(program, object).truth == allowed:
		return constantInput(true)
	}
	return j.operand(kind, j.w.g.programs[program].body, object)
}

// add appends an input to g. If the input's data was written after j.stableSince, add replaces it with a
// constant that cannot help to prove the claim.
func (j *justifier) add(g *gate, in input) {
	if j.stableSince != anyRevision && j.w.lastWrite(in.read) > j.stableSince {
		in = constantInput(!g.allows)
	}
	g.inputs = append(g.inputs, in)
	j.w.memory.kept += inputBytes
}

// lastWrite returns the revision that last wrote the tuple or tuple set r, or 0. See store.View.LastWrite.
func (w *walk) lastWrite(r tupleRead) uint64 {
	switch {
	case r.shape == nil || isLocal(r.object) || isLocal(r.subject):
		return 0
	case r.isTupleSet:
		return w.view.LastTupleSetWrite(r.object, r.shape.id)
	}
	return w.view.LastWrite(r.object, r.shape.id, r.subject)
}

// addSubjects adds an input for each of the query's subjects. The input depends on the presence or absence of
// the one tuple of shape sh that names the subject. Tuples for other subjects are not read, so writing them
// does not invalidate the proof.
func (j *justifier) addSubjects(g *gate, sh *shape) {
	for i := range j.w.subjects {
		if s := &j.w.subjects[i]; s.Type == sh.typ && s.Program == sh.program {
			id := s.idForShape(sh)
			j.addTuple(g, sh, id, j.w.find(g.object, sh, id), constantInput(true))
		}
	}
}

// addTuple adds an input to g for one tuple. v is the tuple's own value, and target is the input for whatever
// the tuple leads to.
func (j *justifier) addTuple(g *gate, sh *shape, subject store.ObjectID, v value, target input) {
	if !g.passes(v) {
		target = constantInput(false)
	}
	target.read = tupleRead{shape: sh, object: g.object, subject: subject}
	j.add(g, target)
}

// addTargets adds an input to the OR gate g for each tuple in a tuple set. The input evaluates the given
// program on the tuple's subject.
//
// Proving "denies" requires the whole tuple set. Proving "allows" takes just one tuple, so in that case
// addTargets may skip tuples, with the help of a reverse search.
func (j *justifier) addTargets(g *gate, sh *shape, program int32) {
	if !g.allows {
		j.addTupleSet(g, sh, sameCircuit, program)
		return
	}

	w := j.w
	first := len(g.inputs)
	for set, read := w.tupleSet(g.object, sh), 0; w.nextOrInvisible(&set) && !w.hasEnded(); read++ {
		var found *reverseSearch
		if !w.narrowing.isIdle() {
			found = w.narrow(goal(program))
		}

		switch {
		case found != nil && read >= len(found.objects):
			g.inputs = g.inputs[:first]
			j.addTargetsAmong(g, sh, program, found.objects)
			return
		case found == nil && read >= j.width:
			// The tuple set is too large to follow in full, and the reverse search has not finished. There
			// may still be a short path, so also try the first objects that the reverse search has found.
			nearest := w.searchFor(goal(program)).objects
			j.addTargetsAmong(g, sh, program, nearest[:min(len(nearest), j.width)])
			j.metWideSet = true
			return
		case found == nil || found.has(set.subject):
			j.addTuple(g, sh, set.subject, set.value, j.call(sameCircuit, program, set.subject))
		}
	}
}

// addTargetsAmong is like addTargets, but considers only tuples that name one of the given subjects.
func (j *justifier) addTargetsAmong(g *gate, sh *shape, program int32, subjects []store.ObjectID) {
	for _, n := range subjects {
		j.addTuple(g, sh, n, j.w.find(g.object, sh, n), j.call(sameCircuit, program, n))
	}
}

// addTupleSet adds an input for every visible tuple of a tuple set. Each input evaluates the given program on
// the tuple's subject. One extra input records that the proof assumes there are no other tuples. It does not
// affect the gate's value.
func (j *justifier) addTupleSet(g *gate, sh *shape, kind inputKind, program int32) {
	w := j.w
	noOthers := constantInput(g.isAnd)
	noOthers.read = tupleRead{shape: sh, object: g.object, isTupleSet: true}
	j.add(g, noOthers)
	for set := w.tupleSet(g.object, sh); w.next(&set) && !w.hasEnded(); {
		if len(g.inputs) > store.MaxFacts {
			// Give up on this claim. The proof may still succeed along another path.
			j.limitErr = ErrTooManyFacts
			g.inputs = []input{constantInput(!g.allows)}
			return
		}
		j.addTuple(g, sh, set.subject, set.value, j.call(kind, program, set.subject))
	}
}
