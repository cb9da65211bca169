package graph

import (
	"errors"

	"github.com/pemba-authz/pemba/store"
)

var (
	// errDecided stops a walk whose decision is already in rootSearch.result. It never reaches the caller.
	errDecided = errors.New("the query has been decided")
	// errOffPath marks a branch that a speculative walk skipped because it strayed too far from the suggested
	// path.
	errOffPath = errors.New("the branch is too far from the path")
)

// rootSearch is the state of the reverse search whose goal is the checked permission itself. It starts once a
// walk has become expensive (ExpensiveWalk).
//
// Other reverse searches help only when they are complete. That takes too long if both ends of a check are
// large, even if a short path connects them. For example, a document is shared with 100,000 groups, the user
// is in 100,000 groups, and the first of the user's groups is among the document's.
//
// As soon as the root search reaches the checked object, a speculative walk evaluates the query along the
// path that was found. It is an ordinary walk, except that it tries the path first, and treats branches far
// from the path as failed. A failed branch can never cause a wrong decision, so an allowed or denied result
// is final. Otherwise the original walk continues. If the root search completes without reaching the object,
// the check is denied.
type rootSearch struct {
	isActive bool
	program  int32
	object   store.ObjectID
	// paid is the number of the walk's reads that have already been credited to the root search. It starts at
	// ExpensiveWalk, so that a cheap walk never starts the search.
	paid int
	// result holds the decision, allowed or denied, once the walk has ended with errDecided.
	result value

	// path is set only in a speculative walk. It maps each tuple set on the path to the subject to try first.
	path map[tupleSetID]store.ObjectID
	// strayed counts the tuples that a speculative walk has followed since it was last on its path.
	strayed int
}

// beginRootSearch prepares the search for a program on an object. It does no work yet.
func (w *walk) beginRootSearch(program int32, object store.ObjectID) {
	r := &w.narrowing.root
	// Do not use the root search in a list or a session. The search can stop the walk midway, which discards
	// the memo that they rely on.
	r.isActive = !w.reusesMemo
	r.program = program
	r.object = object
	r.paid = w.g.thresholds.ExpensiveWalk
	if w.shortcut.mode == SearchRandomly {
		r.paid = 0
	}
}

func (r *rootSearch) isDue(w *walk) bool { return r.isActive && w.reads > r.paid }

// searchForRoot advances the root search by as many reads as the walk has made since the last call. It ends
// the walk if that decides the query.
func (w *walk) searchForRoot() {
	r := &w.narrowing.root
	s := w.searchFor(goal(r.program))
	w.runSearch(s, w.reads-r.paid)
	r.paid = w.reads
	switch {
	case s.isOff || s.index == nil || w.hasEnded():
		// The search is disabled or has not started, or the walk has already ended.
	case s.has(r.object):
		r.isActive = false
		w.speculate(s.pathTo(w.g, r.object))
	case s.isUsable():
		r.result = value{truth: denied}
		w.err = errDecided
	}
}

// speculate runs a speculative walk along the given path. If that decides the query, it ends w. The
// speculative walk's read limit is a quarter of w's reads so far, but at least MinSpeculativeReads.
func (w *walk) speculate(path map[tupleSetID]store.ObjectID) {
	r := &w.narrowing.root
	query := Resolved{
		Context:    w.caveats.context,
		Now:        w.now,
		Scheduler:  w.scheduler,
		limits:     w.limits,
		isSpilled:  true,
		overflow:   w.subjects,
		contextual: w.contextual,
		locals:     w.locals,
	}
	query.limits.Reads = max(w.reads/4, w.g.thresholds.MinSpeculativeReads)

	speculative := walks.Get().(*walk)
	speculative.begin(w.ctx, w.g, &w.view, &query)
	speculative.shortcut.isOff = true
	speculative.narrowing.root.path = path
	speculative.narrowing.root.strayed = 0

	v := speculative.call(r.program, r.object)
	w.steps += speculative.steps
	w.searchReads += speculative.totalReads()
	switch {
	case v.truth == allowed || v.truth == denied:
		r.result = value{truth: v.truth}
		w.err = errDecided
		w.since = max(w.since, speculative.since)
		w.until = min(w.until, speculative.until)
	case speculative.memory.rejection == nil && !errors.As(speculative.err, new(*LimitError)):
		// Exceeding the speculative walk's own limits is harmless, but a scheduler error ends the whole
		// query.
		w.err = speculative.err
	}

	speculative.end()
	walks.Put(speculative)
}

// followPath takes the next step along a speculative walk's path. If the path passes through the object's
// tuple set of shape sh, followPath evaluates the given program on the next object. Otherwise it returns
// denied.
func (w *walk) followPath(object store.ObjectID, sh *shape, program int32) value {
	r := &w.narrowing.root
	subject, ok := r.path[tupleSetID{object, sh.id}]
	if !ok {
		return value{truth: denied}
	}
	r.strayed = 0
	v := w.anyAmong(object, sh, program, []store.ObjectID{subject})
	r.strayed = 0
	return v
}

// hasStrayed counts one tuple that a speculative walk follows off its path, and reports whether there have
// been too many.
func (w *walk) hasStrayed() bool {
	w.narrowing.root.strayed++
	return w.narrowing.root.strayed > w.g.thresholds.MaxStrayTuples
}
