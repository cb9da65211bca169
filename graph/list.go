package graph

import (
	"context"
	"strings"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// ObjectsQuestion asks on which objects of a type the subjects have a permission.
type ObjectsQuestion struct {
	Type, Permission string          // of the objects to list
	Subjects         []tuple.Subject // as in Question
	Context          map[string]any
	Contextual       []tuple.Tuple
	Overrides        []Override
	Now              int64
	Limits           Limits
	Scheduler        Scheduler // as in Question
	Prefix           string    // only IDs that begin with it
	Skip             uint64    // Position of the last Listed of an earlier call with the same question at the same view and time; 0 = from the start
	NoIDs            bool      // leave Listed.ID empty, to count without reading names
	Progress         *Progress // is updated before each result; may be nil
}

// SubjectsQuestion asks which subjects of a kind have a permission on an object.
type SubjectsQuestion struct {
	Object         tuple.Object
	Permission     string
	Type, Relation string // of the subjects to list: "user", "" or, for usersets, "group", "member"
	Context        map[string]any
	Contextual     []tuple.Tuple
	Overrides      []Override
	Now            int64
	Limits         Limits
	Scheduler      Scheduler
	Prefix         string // as in ObjectsQuestion; the wildcard is listed in any case
	Skip           uint64
	NoIDs          bool
	Progress       *Progress

	// Exceptions marks the exceptions from "*". It also lists those that are conditional on the same
	// parameters as "*", because their caveats may have other stored values.
	Exceptions bool
}

// Listed is one result of a list. Its decision, missing names and error are those of Check.
type Listed struct {
	ID       string
	Decision Decision // Allowed or Conditional; in ListSubjects also Denied: an exception from a wildcard that is listed
	Missing  []string // sorted, with Conditional
	Err      error    // why there is no decision; Decision is then Denied and has no meaning
	Position uint64   // for Skip

	// With SubjectsQuestion.Exceptions:
	IsException bool // there may be a context in which "*" is allowed and this subject is not
	IsNegated   bool // tuples name the subject only on the right side of exclusions
}

// Cost is the cost of a list or an expansion.
type Cost struct {
	Steps int // relations and permissions of objects that were visited; in lists also those of all decisions
	Reads int // lookups and tuples read
}

// Progress is the cost of a list so far.
type Progress struct {
	Reads int
	Bytes int // an estimate of the memory that it holds
}

// list is common to both lists. It is reused and keeps only the memory of its tables.
type list struct {
	ctx     context.Context
	g       *Graph
	view    store.View
	r       Resolved
	rows    *walk // reads tuples for the list; its reads are those of the whole list, and its err ends it
	states  stateTable
	listed  nodeSet // also contains what need not be listed
	steps   int
	yield   func(Listed) bool
	stopped bool // by yield

	selection
	position uint64
	buffered resultBuffer
}

// selection says which results are wanted.
type selection struct {
	prefix   string
	skip     uint64
	noIDs    bool
	progress *Progress
	only     store.ObjectID // the only object to look for, 0 = all; see reverseSearch
	index    *reverseIndex  // the edges that a list of objects follows; nil = all that lead to its program
}

func (l *list) begin(ctx context.Context, g *Graph, v store.View, yield func(Listed) bool, wanted selection) {
	l.ctx, l.g, l.view, l.yield, l.selection = ctx, g, v, yield, wanted
	l.position, l.steps, l.stopped = 0, 0, false
	l.buffered.n, l.buffered.capacity = 0, 1
	l.states.reset()
	l.listed.reset()
	l.rows = walks.Get().(*walk)
	l.rows.begin(ctx, g, &v, &l.r)
	l.rows.limits.Reads, l.rows.caveats.maxTime = l.r.limits.List, maxListCaveatTime
	l.rows.schedulePause()
	l.rows.err = ctx.Err()
}

// end drops all references. It returns the cost of the list and how long it holds.
func (l *list) end(deciders ...*decider) (Answer, error) {
	l.flush()
	out, err := Answer{Steps: l.steps, Reads: l.rows.reads, Since: l.rows.since, Until: l.rows.until}, l.rows.err
	for _, d := range append(deciders, &decider{walk: l.rows}) {
		if d.walk != nil {
			out.Since, out.Until = max(out.Since, d.walk.since), min(out.Until, d.walk.until)
			out.UsedContext = out.UsedContext || d.walk.caveats.used
			d.walk.end()
			walks.Put(d.walk)
		}
		*d = decider{}
	}
	l.ctx, l.g, l.view, l.yield, l.r, l.rows = nil, nil, store.View{}, nil, Resolved{}, nil
	l.selection = selection{}
	l.states.shrink()
	l.listed.shrink()
	return out, err
}

// canContinue reports whether neither an error nor the caller has ended the list.
func (l *list) canContinue() bool { return !l.stopped && l.rows.err == nil }

// candidate counts a candidate and reports whether it is wanted. Which candidates there are,
// and their order, must not depend on Skip.
func (l *list) candidate(n store.ObjectID) (id string, isRequested bool) {
	if l.only != 0 {
		return "", n == l.only
	}
	l.flush()
	if l.position++; l.position <= l.skip || l.stopped {
		return "", false
	}
	if l.noIDs && l.prefix == "" {
		return "", true
	}
	if isLocal(n) {
		id = l.rows.object(n).ID
	} else {
		_, id = l.view.ObjectName(n)
	}
	return id, strings.HasPrefix(id, l.prefix)
}

// emit yields the result for the last candidate.
func (l *list) emit(r Listed) {
	if r.Position = l.position; l.noIDs {
		r.ID = ""
	}
	if l.progress != nil { // a read can add 4 bytes to a queue
		*l.progress = Progress{l.rows.reads, 40*len(l.states.all) + 32*len(l.listed.words) + 4*l.rows.reads}
	}
	l.stopped = !l.yield(r)
}
