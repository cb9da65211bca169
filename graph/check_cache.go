package graph

import (
	"time"

	"github.com/pemba-authz/pemba/store"
)

// A Subcheck is a part of a check, with the same subjects, context and time. Users rarely repeat a check, but the
// checks of different documents share expensive subchecks, such as "ann can read this project".
type Subcheck struct {
	Program int32
	Object  store.ObjectID
	// Depth is the number of steps from the checked object. It is 0 for the whole check.
	Depth int32
}

// A Cache connects the walk of one check to the results of other checks. Only the walk's goroutine calls it.
type Cache interface {
	// Find returns the subcheck's result, allowed or denied, if it has one that is valid for this check.
	Find(c Subcheck) (Result, bool)
	// Offer passes a result to the cache, with the work that it took in steps and reads. It reports whether that
	// work counts as expensive.
	Offer(c Subcheck, a Result, work int) bool
	// Coalesce is called at each pause of the walk. It returns an error to stop the walk, if the check should
	// wait for an equal one instead.
	Coalesce(isLong bool) error
}

const (
	// maxSubcheckDepth is the greatest distance from the checked object at which the walk uses the cache.
	maxSubcheckDepth = 2
	// hitWork is the cost of a cache hit, in steps and reads.
	hitWork = 8
)

// subchecks is the part of a walk that uses a Cache.
type subchecks struct {
	// cache is nil if the check uses no cache.
	cache Cache
	// maxDepth is maxSubcheckDepth, or 0 if the walk evaluates all subchecks itself.
	maxDepth int
	hits     int
	// excluded is the work that does not count toward the enclosing subchecks. It covers expensive subchecks, so
	// that the same work does not create an entry at each level, and the root search, which serves the whole check.
	excluded int
}

// offer passes a result to the cache. If it was expensive, later checks look up its program.
func (w *walk) offer(c Subcheck, r *Result, work int) {
	if w.subchecks.cache.Offer(c, *r, work) {
		w.subchecks.excluded += work
		if !w.g.WasExpensive(c.Program) {
			w.g.wasExpensive[c.Program].Store(true)
		}
	}
}

// WasExpensive reports whether a Cache has ever found a result of the program expensive.
func (g *Graph) WasExpensive(program int32) bool { return g.wasExpensive[program].Load() }

// work returns the cost of the current check so far, in steps and reads.
func (w *walk) work() int {
	// The flat price of a caveat covers only a simple expression, so add the time that caveats took.
	const readTime = 128 * time.Nanosecond
	return w.steps + w.subchecks.hits*hitWork + w.totalReads() + int(w.caveats.time/readTime)
}

// usesCache reports whether the walk uses the cache at its current depth.
func (w *walk) usesCache() bool {
	return w.depth <= w.subchecks.maxDepth && w.depth > 0 && w.solver == nil
}

// noEntry takes the place of a memo index for a leaf program, which has no memo entry.
const noEntry = -1

// subcheck returns the value of a program on the object from the cache, or else evaluates it and offers it to the
// cache. The index identifies its memo entry.
func (w *walk) subcheck(program int32, object store.ObjectID, index int32) (v value) {
	s := &w.subchecks
	c := Subcheck{program, object, int32(w.depth)}
	if w.g.WasExpensive(program) {
		if a, ok := s.cache.Find(c); ok {
			return w.useCached(&a, index)
		}
	}

	before := w.work() - s.excluded
	if index == noEntry {
		v = w.eval(w.g.programs[program].body, object)
	} else {
		v = w.fixpoint(index)
	}

	// A value that depends on an unfinished cycle may still change.
	isFinal := index == noEntry || w.memo.entries[index].state == final
	if isFinal && !w.hasEnded() && (v.truth == allowed || v.truth == denied) {
		// The subcheck may have used memoized values, so it inherits the expiries of the whole walk.
		r := Result{Since: w.since, Until: w.until}
		if v.truth == allowed {
			r.Decision = Allowed
		}
		w.offer(c, &r, w.work()-s.excluded-before)
	}
	return v
}

// useCached makes a cached result part of the walk, and returns its value.
func (w *walk) useCached(r *Result, index int32) (v value) {
	w.subchecks.hits++
	w.since, w.until = max(w.since, r.Since), min(w.until, r.Until)
	if r.Decision == Allowed {
		v.truth = allowed
	}
	if index != noEntry {
		e := &w.memo.entries[index]
		*e = entry{value: v, program: e.program, object: e.object, state: final, depth: int32(w.depth), decision: w.memo.decision}
	}
	return v
}
