package graph

import "github.com/pemba-authz/pemba/store"

// decider evaluates many decisions about the same subjects with one walk, and reuses its memo
// where that is sound.
//
// A value that was evaluated at some depth had enough depth left, so it is valid at that depth
// or less. memo.decision identifies the entries of earlier decisions.
type decider struct {
	walk *walk // nil = not created yet
	warm bool  // the memo has values of earlier decisions
}

// maxReusedEntries is the largest number of entries that a decider reuses.
const maxReusedEntries = 1 << 14

// decide answers a question as Check does, starting at that depth. It has the read limit of a
// question; the list pays for the reads.
func (l *list) decide(d *decider, program int32, n store.ObjectID, depth int) (a Answer, err error) {
	if n == l.only && program == l.r.Program {
		return Answer{Decision: Conditional}, nil // a walk is evaluating it already; see reverseSearch
	}
	w := l.walkFor(d)
	for {
		w.nextDecision(depth)
		err = w.answer(program, n, &a)
		sharesBits := d.warm && len(w.caveats.missing) > 63 // names may share bits that have their own in a single question
		l.release(d)
		if !sharesBits {
			return a, err
		}
	}
}

// walkFor returns d's walk, and creates it if necessary.
func (l *list) walkFor(d *decider) *walk {
	if d.walk == nil {
		d.walk = walks.Get().(*walk)
		d.walk.begin(l.ctx, l.g, &l.view, &l.r)
		d.walk.reusesMemo = true
	}
	return d.walk
}

// release accounts for the reads of d's walk, and resets it if its memo must not be reused.
func (l *list) release(d *decider) {
	w := d.walk
	l.steps += w.steps
	l.rows.skipped += w.skipped
	l.rows.caveats.time += w.caveats.time
	l.rows.chargeReads(w.reads) // many small decisions are a long list
	if l.rows.err == nil {
		l.rows.err = l.rows.checkCaveatTime()
	}
	if w.err != nil && l.rows.err == nil {
		l.rows.err = l.rows.pause() // the context or the scheduler has ended
	}
	if d.warm = w.isReusable(); !d.warm {
		w.reset()
	}
}

// nextDecision prepares a walk for another decision.
func (w *walk) nextDecision(depth int) {
	w.steps, w.reads, w.skipped, w.caveats.time, w.depth, w.err = 0, 0, 0, 0, depth, nil
	w.schedulePause()
	w.memo.decision++
}

// isReusable reports whether the memo of w can be reused: the decision is complete and nothing
// has failed, because errors of limits, cycles and caveats are those of one decision.
func (w *walk) isReusable() bool {
	return w.err == nil && len(w.causes) == 0 && len(w.caveats.missing) <= 63 &&
		len(w.memo.entries) < maxReusedEntries && len(w.caveats.values) < maxReusedEntries
}

// reset resets w.
func (w *walk) reset() {
	w.memo.reset()
	w.groups.closures, w.groups.all = w.groups.closures[:0], w.groups.all[:0]
	w.cycle, w.deep, w.solver, w.err = value{}, value{}, nil, nil
	w.caveats.values = nil
	clear(w.causes)
	w.causes, w.caveats.missing = w.causes[:0], w.caveats.missing[:0]
}
