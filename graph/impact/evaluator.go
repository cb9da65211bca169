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

// evaluator asks the questions of one search on both sides, and accounts for its work and memory.
type evaluator struct {
	*comparison
	yield    func(struct{}) bool // lets the other searches run
	sessions [2]*graph.Session   // nil = not opened yet
	spent    int                 // reads
	advanced int                 // the part of spent that Pause has estimated for the current question
	ownSize  int
	isCut    bool // something was left out
}

const (
	// maxSize bounds the memory of a comparison, in units of about 50 bytes.
	maxSize     = 2 << 20
	atomSize    = 4
	subjectSize = 2

	// The following are in reads.
	turn        = 4096 // of a search
	perPause    = 256  // what a question reads between two pauses
	perDecision = 4    // what a decision costs beside its reads
	perScan     = 20   // the same for a scan or a list
)

// spend accounts for some reads, and reports whether the search continues.
func (e *evaluator) spend(reads int) bool {
	before := e.spent
	e.spent, e.reads = e.spent+reads, e.reads+reads
	if e.err == nil && e.Reads > 0 && e.reads > e.Reads {
		e.err = errSpent
	}
	if e.err == nil && e.spent/perPause > before/perPause {
		e.err = pause(e.ctx, e.Scheduler)
	}
	if e.err == nil && e.spent/turn > before/turn {
		e.yield(struct{}{}) // false only after an error
	}
	return e.err == nil
}

// grow accounts for memory, and reports whether it is available.
func (e *evaluator) grow(size int) bool {
	if e.size+size > maxSize {
		e.isCut = true
		return false
	}
	e.size, e.ownSize = e.size+size, e.ownSize+size
	return true
}

func (e *evaluator) close() {
	e.size -= e.ownSize
	for _, s := range e.sessions {
		if s != nil {
			s.Close()
		}
	}
}

// Pause implements graph.Scheduler, so that a long question shares the time with other searches.
func (e *evaluator) Pause(context.Context) error {
	e.advanced += perPause
	e.spend(perPause)
	return e.err
}

// Acquire implements graph.Scheduler.
func (e *evaluator) Acquire(ctx context.Context) error {
	if e.err == nil && e.Scheduler != nil {
		e.err = e.Scheduler.Acquire(ctx)
	}
	return e.err
}

// settle accounts for a question that has ended.
func (e *evaluator) settle(reads int) {
	reads, e.advanced = reads-e.advanced, 0
	e.spend(reads)
}

func (e *evaluator) keepScanning() bool { return e.spend(store.ScanStep / 16) }

// scan yields the stored tuples that match f and have not expired.
func (e *evaluator) scan(f tuple.Filter, yield func(tuple.Tuple)) {
	if !e.spend(perScan) {
		return
	}
	e.view.Scan(f, nil, e.keepScanning, func(t tuple.Tuple) bool {
		if !hasExpired(t, e.Now) {
			yield(t)
		}
		return e.spend(1)
	})
}

// cut notes that something is left out, and returns false.
func (e *evaluator) cut() bool {
	e.isCut = true
	return false
}

// outcomeOf converts the result of a check. It reports false if the error is no result, because it
// depends on the work or the time that was left.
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
	return graph.OutcomeDenied, e.cut()
}

func denied(at atomKey, subject tuple.Subject) Access {
	return Access{at.object, at.name, subject, graph.OutcomeDenied, graph.OutcomeDenied}
}

func (a *Access) outcome(side int) *graph.Outcome {
	return [...]*graph.Outcome{&a.Before, &a.After}[side]
}

// check returns a subject's decisions on both sides. If one is missing, the search is cut, and both
// are "denied".
func (e *evaluator) check(at atomKey, subject tuple.Subject) Access {
	a := denied(at, subject)
	for i, s := range e.model.sides {
		if e.Old != e.New && (s.relations[at.member()] == nil || !s.types[subject.Type]) {
			continue
		}
		d, err := e.decide(i, at, subject)
		var ok bool
		if *a.outcome(i), ok = e.outcomeOf(d, err); !ok {
			return denied(at, subject)
		}
	}
	return a
}

func (e *evaluator) decide(side int, at atomKey, subject tuple.Subject) (d graph.Decision, err error) {
	if s := e.model.sides[side]; e.sessions[side] == nil {
		q := &graph.Question{Overrides: s.overrides, Now: e.Now, Limits: e.Limits, Scheduler: e}
		if e.sessions[side], err = s.graph.OpenSession(e.ctx, e.view, q); err != nil {
			return d, err
		}
	}
	d, reads, err := e.sessions[side].Check(at.object, at.name, subject)
	e.settle(reads + perDecision)
	return d, err
}

// list returns the plain subjects and wildcards that are listed on either side, with both decisions.
// If a list is incomplete, the search is cut, and there are none.
func (e *evaluator) list(at atomKey) (all []Access) {
	var types []string
	for _, s := range e.model.sides {
		types = append(types, s.graph.SubjectTypes(at.object.Type, at.name)...)
	}
	slices.Sort(types)
	size := 0
	defer func() { e.size, e.ownSize = e.size-size, e.ownSize-size }()
	for _, typ := range slices.Compact(types) {
		first, index := len(all), map[string]int{}
		unlisted := denied(at, tuple.Subject{})
		for side := range e.model.sides {
			ok := e.listSide(side, at, typ, func(id string, o graph.Outcome) bool {
				if _, isKnown := index[id]; !isKnown {
					if !e.grow(atomSize) {
						return false
					}
					size, index[id] = size+atomSize, len(all)
					all = append(all, Access{Object: at.object, Permission: at.name, Subject: tuple.Subject{Type: typ, ID: id}})
				}
				if *all[index[id]].outcome(side) = o; id == tuple.Wildcard {
					*unlisted.outcome(side) = o
				}
				return true
			})
			if !ok {
				return nil
			}
		}
		for i := first; i < len(all); i++ {
			all[i].Before, all[i].After = cmp.Or(all[i].Before, unlisted.Before), cmp.Or(all[i].After, unlisted.After)
		}
	}
	return all
}

// listSide reports whether the list is complete.
func (e *evaluator) listSide(side int, at atomKey, typ string, yield func(id string, o graph.Outcome) bool) bool {
	s, ok := e.model.sides[side], true
	if s.relations[at.member()] == nil || !s.types[typ] {
		return true
	}
	cost, err := s.graph.ListSubjects(e.ctx, e.view, &graph.SubjectsQuestion{
		Object: at.object, Permission: at.name, Type: typ, Overrides: s.overrides, Now: e.Now, Limits: e.Limits, Scheduler: e,
	}, func(l graph.Listed) bool {
		var o graph.Outcome
		o, ok = e.outcomeOf(l.Decision, l.Err)
		ok = ok && yield(l.ID, o)
		return ok
	})
	e.settle(cost.Reads + perScan + len(s.overrides))
	if err != nil {
		e.outcomeOf(graph.Denied, err) // ends the comparison unless it is a limit
		return e.cut()
	}
	return ok
}
