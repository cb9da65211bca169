// Package impact finds who gains and who loses access by a change of the schema or of tuples.
//
// This package is not part of the supported API and may change in any version.
package impact

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Question describes a change of either the schema or tuples.
type Question struct {
	Old, New *graph.Graph    // the same, or New was compiled with Symbols that were copied after the view was taken
	Changes  []schema.Change // the result of schema.Diff
	Tuples   []graph.Override

	Now       int64 // Unix nanoseconds
	Limits    graph.Limits
	Scheduler graph.Scheduler // nil = the comparison never waits for others
	Time      time.Duration   // how long to compare; 0 = no limit
	Reads     int             // about how much to read; 0 = no limit
	Examples  int             // maximum length of Accesses.Sample, at least 1

	Relation Member              // is compared even if it is no permission; zero = none
	Subject  tuple.Subject       // is compared by name even if it is a userset, or a wildcard includes it; zero = none
	Counts   func(a Access) bool // is called once for each access that changes, and may leave it out; nil = all count
}

// Member is a relation or permission of a type.
type Member struct{ Type, Name string }

func (m Member) String() string { return m.Type + "#" + m.Name }

// Result is the impact of a change.
type Result struct {
	Permissions []Permission // that may change according to the schema, in its order
	Reads       int
}

// IsComplete reports whether all permissions were compared completely.
func (r *Result) IsComplete() bool {
	return !slices.ContainsFunc(r.Permissions, func(p Permission) bool { return !p.IsComplete })
}

// Permission is the impact on a permission, a computed relation, a relation of a type without
// permissions, or a relation that nothing else in the schema uses.
type Permission struct {
	Member
	IsRelation   bool
	IsComplete   bool // otherwise all counts are 0, and the samples have what was found
	Gained, Lost Accesses
	Uncertain    Accesses // conditional or an error before and after, and concerned by the change; see also CompareOverTime
}

// IsUnchanged reports whether the permission is known to stay as it is.
func (p *Permission) IsUnchanged() bool {
	return p.IsComplete && p.Gained.Count+p.Lost.Count+p.Uncertain.Count == 0
}

// Accesses are pairs of an object and a subject.
type Accesses struct {
	Count       int
	Objects     int      // different ones
	Subjects    int      // different ones; meaningless with HasWildcard
	SubjectType string   // "" = several
	HasWildcard bool     // one of the subjects is a wildcard
	Sample      []Access // sorted by object and subject
}

// Access is a subject whose decision on an object changes. The subject "type:*" means all that no
// tuple names, and others that have access only as part of a wildcard.
type Access struct {
	Object        tuple.Object
	Permission    string
	Subject       tuple.Subject
	Before, After graph.Outcome // OutcomeFailed = Check returns an error
}

// Direction returns 1 if the subject gains access, -1 if it loses access, and otherwise 0. As in
// schema.Diff, what is uncertain lies between denied and allowed.
func (a *Access) Direction() int { return cmp.Compare(rank(a.After), rank(a.Before)) }

// mayDiffer reports whether the decisions differ, or may differ in some context.
func (a *Access) mayDiffer() bool { return a.Direction() != 0 || isUncertain(a.Before) }

func isUncertain(o graph.Outcome) bool { return o != graph.OutcomeDenied && o != graph.OutcomeAllowed }

func rank(o graph.Outcome) int {
	switch o {
	case graph.OutcomeDenied:
		return 0
	case graph.OutcomeAllowed:
		return 2
	}
	return 1
}

// add counts a, and may put it into the sample.
func (to *Accesses) add(a Access, isNewObject, isNewSubject bool, examples int, random *rand.Rand) {
	if to.Count++; to.Count == 1 {
		to.SubjectType = a.Subject.Type
	} else if to.SubjectType != a.Subject.Type {
		to.SubjectType = ""
	}
	if isNewObject {
		to.Objects++
	}
	if isNewSubject {
		to.Subjects++
	}
	to.HasWildcard = to.HasWildcard || a.Subject.IsWildcard()
	if len(to.Sample) < examples {
		to.Sample = append(to.Sample, a)
	} else if i := random.IntN(to.Count); i < examples {
		to.Sample[i] = a
	}
}

// finish sorts the sample. It drops the counts of an incomplete comparison: they could be any
// fraction of the truth.
func (to *Accesses) finish(isComplete bool) {
	slices.SortFunc(to.Sample, func(a, b Access) int {
		return cmp.Or(strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Subject.Type, b.Subject.Type), strings.Compare(a.Subject.ID, b.Subject.ID))
	})
	if !isComplete {
		*to = Accesses{Sample: to.Sample}
	}
}

// Compare compares the decisions before and after a change, without context, on the objects that
// tuples name. Tuples that a schema does not allow grant nothing under it. An error is that of the
// context or the scheduler; the result then has only Reads.
func Compare(ctx context.Context, v store.View, q *Question) (*Result, error) {
	c := &comparison{Question: q, ctx: ctx, view: v, start: time.Now()}
	if c.model, c.err = newModel(ctx, v, q); c.err != nil {
		return &Result{}, c.err
	}
	if q.Time > 0 {
		var cancel context.CancelFunc
		c.ctx, cancel = context.WithTimeout(ctx, q.Time-time.Since(c.start))
		defer cancel()
	}
	permissions := c.model.targets(q)
	c.run(permissions)
	if c.err != nil && !errors.Is(c.err, errSpent) && (ctx.Err() != nil || c.ctx.Err() == nil) {
		return &Result{Reads: c.reads}, c.err
	}
	return &Result{permissions, c.reads}, nil
}

// comparison is what the searches for all permissions share.
type comparison struct {
	*Question
	ctx   context.Context // ends after Time
	view  store.View
	model *model
	start time.Time
	reads int
	size  int   // of all searches; see maxSize
	err   error // why all searches end
}

var errSpent = errors.New("the reads of the comparison are spent")

// run lets the searches take turns, so that a permission with few changes is compared completely
// beside one with millions.
func (c *comparison) run(permissions []Permission) {
	var waiting []func() (struct{}, bool)
	for i := 0; i < len(permissions) && c.err == nil; i++ {
		resume, stop := iter.Pull(func(yield func(struct{}) bool) { newSearch(c, &permissions[i], yield).run() })
		defer stop()
		if _, more := resume(); more {
			waiting = append(waiting, resume)
		}
	}
	for len(waiting) > 0 && c.err == nil {
		resume := waiting[0]
		waiting = waiting[1:]
		if _, more := resume(); more {
			waiting = append(waiting, resume)
		}
	}
}

// isLate reports whether two thirds of the time or the reads are spent.
func (c *comparison) isLate() bool {
	return c.Reads > 0 && c.reads > c.Reads/3*2 || c.Time > 0 && time.Since(c.start) > c.Time/3*2
}

// pause lets other questions run.
func pause(ctx context.Context, s graph.Scheduler) error {
	if s == nil {
		return ctx.Err()
	}
	return s.Pause(ctx)
}
