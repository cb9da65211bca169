package impact

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An evaluator runs the checks and list queries of one search, against the state both before and after the
// change. It also tracks the reads and the memory that the search uses.
type evaluator struct {
	*comparison
	// yield suspends this search so that the others can run.
	yield func(struct{}) bool
	// sessions holds the sessions for before and after the change. Each is opened on first use.
	sessions [2]*graph.Session
	// spent counts the reads of this search.
	spent int
	// prepaid is the number of reads that Pause has already charged for the query in progress.
	prepaid int
	// heldSize is this search's share of comparison.size.
	heldSize int
	// isIncomplete is set once a limit has forced the search to skip work.
	isIncomplete bool
}

const (
	// Estimated sizes of one atom and one subject, in the same units as MaxImpactSize.
	atomSize    = 4
	subjectSize = 2

	// readsPerPause is the number of reads that a query makes between two calls of Pause.
	readsPerPause = 256
	// readsPerCheck is the fixed cost of a check, counted in reads.
	readsPerCheck = 4
	// readsPerScan is the fixed cost of a scan or a list, counted in reads.
	readsPerScan = 20
)

// spend records the given number of reads. At regular intervals, it yields to other queries and to the other
// searches. It reports whether the search may continue.
func (e *evaluator) spend(reads int) bool {
	before := e.spent
	e.spent += reads
	e.reads += reads
	if e.err == nil && e.Reads > 0 && e.reads > e.Reads {
		e.err = errReadLimit
	}
	if e.err == nil && e.spent/readsPerPause > before/readsPerPause {
		e.err = pause(e.ctx, e.Scheduler)
	}
	if e.err == nil && e.spent/e.Old.Thresholds().ReadsPerTurn > before/e.Old.Thresholds().ReadsPerTurn {
		// The result can be ignored: if it is false, e.err is already set.
		e.yield(struct{}{})
	}
	return e.err == nil
}

// grow reserves size units of memory, and reports whether it succeeded. If the limit is reached, it marks the
// search as incomplete.
func (e *evaluator) grow(size int) bool {
	if e.size+size > e.Old.Thresholds().MaxImpactSize {
		e.isIncomplete = true
		return false
	}
	e.size += size
	e.heldSize += size
	return true
}

func (e *evaluator) close() {
	e.size -= e.heldSize
	for _, s := range e.sessions {
		if s != nil {
			s.Close()
		}
	}
}

// Pause implements graph.Scheduler. It charges the reads of a query while the query runs, so that a long
// query takes turns with the other searches.
func (e *evaluator) Pause(context.Context) error {
	e.prepaid += readsPerPause
	e.spend(readsPerPause)
	return e.err
}

// Acquire implements graph.Scheduler.
func (e *evaluator) Acquire(ctx context.Context) error {
	if e.err == nil && e.Scheduler != nil {
		e.err = e.Scheduler.Acquire(ctx)
	}
	return e.err
}

// settle charges the reads of a finished query, minus the reads that Pause has already charged.
func (e *evaluator) settle(reads int) {
	reads -= e.prepaid
	e.prepaid = 0
	e.spend(reads)
}

// pauseScan is the pause callback for store scans, which call it once per store.ScanStep tuple versions. Like
// package graph, it charges one read per 16 versions. It returns e.err.
func (e *evaluator) pauseScan() error {
	e.spend(store.ScanStep / 16)
	return e.err
}

// scan yields the stored tuples that match f and have not expired.
func (e *evaluator) scan(f tuple.Filter, yield func(tuple.Tuple)) {
	e.scanAfter(f, nil, func(t tuple.Tuple) bool {
		yield(t)
		return true
	})
}

// scanAfter is like scan, but stops when yield returns false. If the key argument is not nil, the scan
// resumes after that key.
func (e *evaluator) scanAfter(f tuple.Filter, after *tuple.Key, yield func(tuple.Tuple) bool) {
	if !e.spend(readsPerScan) {
		return
	}
	err := e.view.Scan(f, after, e.pauseScan, func(t tuple.Tuple) bool {
		wantsMore := hasExpired(t, e.Now) || yield(t)
		return e.spend(1) && wantsMore
	})
	e.err = cmp.Or(e.err, err)
}

// markIncomplete marks the search as incomplete. It returns false, for use in a return statement.
func (e *evaluator) markIncomplete() bool {
	e.isIncomplete = true
	return false
}

// outcomeOf converts the result of a check to an outcome. Errors caused by the data, such as a failed caveat,
// become OutcomeFailed. For any other error, such as a timeout, outcomeOf marks the search as incomplete and
// returns false.
func (e *evaluator) outcomeOf(d graph.Decision, err error) (graph.Outcome, bool) {
	if err == nil {
		return [...]graph.Outcome{graph.Denied: graph.OutcomeDenied, graph.Conditional: graph.OutcomeConditional, graph.Allowed: graph.OutcomeAllowed}[d], true
	}
	var limit *graph.LimitError
	switch {
	case errors.As(err, &limit):
		if limit.Limit == graph.LimitDepth || limit.Limit == graph.LimitNesting {
			return graph.OutcomeFailed, true
		}
	case errors.As(err, new(*graph.CaveatError)), errors.As(err, new(*graph.NegativeCycleError)):
		return graph.OutcomeFailed, true
	case e.err == nil:
		e.err = err
	}
	return graph.OutcomeDenied, e.markIncomplete()
}

// denied returns an access that is denied both before and after the change.
func denied(key atomKey, subject tuple.Subject) Access {
	return Access{Object: key.object, Permission: key.name, Subject: subject, Before: graph.OutcomeDenied, After: graph.OutcomeDenied}
}

// outcome returns &a.Before if side is 0, and &a.After if side is 1.
func (a *Access) outcome(side int) *graph.Outcome {
	return [...]*graph.Outcome{&a.Before, &a.After}[side]
}

// check returns a subject's decisions before and after the change. If either decision cannot be determined,
// it marks the search as incomplete and reports both as denied.
func (e *evaluator) check(key atomKey, subject tuple.Subject) Access {
	a := denied(key, subject)
	for i, s := range e.model.sides {
		if e.Old != e.New && (s.relations[key.member()] == nil || !s.types[subject.Type]) {
			continue
		}
		d, err := e.decide(i, key, subject)
		var ok bool
		*a.outcome(i), ok = e.outcomeOf(d, err)
		if !ok {
			return denied(key, subject)
		}
	}
	return a
}

// decide checks a subject before (side 0) or after (side 1) the change.
func (e *evaluator) decide(side int, key atomKey, subject tuple.Subject) (d graph.Decision, err error) {
	if s := e.model.sides[side]; e.sessions[side] == nil {
		q := &graph.Query{Overrides: s.overrides, Now: e.Now, Limits: e.Limits, Scheduler: e}
		e.sessions[side], err = s.graph.OpenSession(e.ctx, e.view, q)
		if err != nil {
			return d, err
		}
	}
	d, reads, err := e.sessions[side].Check(key.object, key.name, subject)
	e.settle(reads + readsPerCheck)
	return d, err
}

// list runs ListSubjects for an atom before and after the change. It returns each plain subject and wildcard
// that is in either list, with both decisions. If a list is incomplete, it marks the search as incomplete and
// returns nil.
func (e *evaluator) list(key atomKey) (accesses []Access) {
	var types []string
	for _, s := range e.model.sides {
		types = append(types, s.graph.SubjectTypes(key.object.Type, key.name)...)
	}
	slices.Sort(types)

	// The result counts toward the memory limit only while it is being built.
	size := 0
	defer func() {
		e.size -= size
		e.heldSize -= size
	}()

	for _, typ := range slices.Compact(types) {
		first := len(accesses)
		index := map[string]int{}
		unlisted := denied(key, tuple.Subject{})
		for side := range e.model.sides {
			ok := e.listSide(side, key, typ, func(id string, o graph.Outcome) bool {
				if _, isKnown := index[id]; !isKnown {
					if !e.grow(atomSize) {
						return false
					}
					size += atomSize
					index[id] = len(accesses)
					accesses = append(accesses, Access{Object: key.object, Permission: key.name, Subject: tuple.Subject{Type: typ, ID: id}})
				}

				*accesses[index[id]].outcome(side) = o
				if id == tuple.Wildcard {
					*unlisted.outcome(side) = o
				}
				return true
			})
			if !ok {
				return nil
			}
		}

		// A subject that is missing from one list has the decision of that list's wildcard.
		for i := first; i < len(accesses); i++ {
			accesses[i].Before = cmp.Or(accesses[i].Before, unlisted.Before)
			accesses[i].After = cmp.Or(accesses[i].After, unlisted.After)
		}
	}
	return accesses
}

// listSide yields the subjects of one type that are listed before (side 0) or after (side 1) the change. It
// reports whether the list is complete.
func (e *evaluator) listSide(side int, key atomKey, typ string, yield func(id string, o graph.Outcome) bool) bool {
	s := e.model.sides[side]
	ok := true
	if s.relations[key.member()] == nil || !s.types[typ] {
		return true
	}

	cost, err := s.graph.ListSubjects(e.ctx, e.view, &graph.SubjectsQuery{
		Object:     key.object,
		Permission: key.name,
		Type:       typ,
		Overrides:  s.overrides,
		Now:        e.Now,
		Limits:     e.Limits,
		Scheduler:  e,
	}, func(l graph.Listed) bool {
		var o graph.Outcome
		o, ok = e.outcomeOf(l.Decision, l.Err)
		ok = ok && yield(l.ID, o)
		return ok
	})

	e.settle(cost.Reads + readsPerScan + len(s.overrides))
	if err != nil {
		// Let outcomeOf classify the error. Unless it is an exceeded limit, this stops the whole comparison.
		e.outcomeOf(graph.Denied, err)
		return e.markIncomplete()
	}
	return ok
}

// Lease implements graph.Lender for the queries that e runs.
func (e *evaluator) Lease(context.Context) graph.Lease {
	return evaluatorLease{graph.LeaseFrom(e.ctx, e.Scheduler), e}
}

// An evaluatorLease is a memory lease that stops the whole comparison if any query fails to reserve memory.
type evaluatorLease struct {
	graph.Lease
	e *evaluator
}

func (l evaluatorLease) Raise(bytes int64) error {
	if l.e.err == nil {
		l.e.err = l.Lease.Raise(bytes)
	}
	return l.e.err
}
