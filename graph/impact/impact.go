// Package impact finds who would gain or lose access if the schema or some tuples changed.
// This package is not part of the supported API and may change in any version.
package impact

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Query describes a proposed change to either the schema or the tuples.
type Query struct {
	// Old and New are the compiled schemas before and after the change. If only tuples change, they are the
	// same pointer. Otherwise New must be compiled with a copy of the store's symbol table, and the copy must
	// be made after the view was obtained.
	Old, New *graph.Graph
	// Changes is the result of schema.Diff for the two schemas.
	Changes []schema.Change
	// Tuples holds the tuple changes: graph.EffectWrite for a write, and graph.EffectHide for a deletion. The
	// tuples must be valid and have distinct keys.
	Tuples []graph.Override

	Now    int64 // Unix nanoseconds
	Limits graph.Limits
	// Scheduler shares the CPU with other queries. If it is nil, the comparison never yields.
	Scheduler graph.Scheduler
	// Time limits the duration of the comparison. Zero means no limit.
	Time time.Duration
	// Reads is an approximate limit on the reads of the comparison. Zero means no limit.
	Reads int
	// Objects limits the size of the result. The comparison stops soon after it has found changes on more
	// than this many objects. It also abandons a permission after visiting about this many objects without
	// finding a change. Zero means no limit.
	Objects int
	// Examples is the maximum length of each Accesses.Sample. It must be at least 1.
	Examples int

	// Relation optionally names a relation or a private permission to include in the result. By default, the
	// result covers only public permissions.
	Relation Member
	// Subject optionally names a subject to compare individually, even if it is a userset or is covered
	// by a wildcard.
	Subject tuple.Subject
	// Include is an optional filter that is called once for each changed access. If it returns false, the
	// access is left out of the result.
	Include func(a Access) bool
}

// Member is a relation or permission of a type.
type Member struct{ Type, Name string }

func (m Member) String() string { return m.Type + "#" + m.Name }

// Result is the impact of a change.
type Result struct {
	// Permissions lists the permissions that the change could affect, judging by the schema alone. They are
	// in schema order.
	Permissions []Permission
	Reads       int
}

// IsComplete reports whether all permissions were compared completely.
func (r *Result) IsComplete() bool {
	return !slices.ContainsFunc(r.Permissions, func(p Permission) bool { return !p.IsComplete })
}

// Permission is the impact on one permission. A relation is also reported as a Permission if applications are
// likely to check it directly. That is assumed if it is computed, if its type has no permissions, or if
// nothing else in the schema uses it.
type Permission struct {
	Member
	IsRelation bool
	// IsComplete is false if the comparison stopped at a limit. All counts are then 0, and the samples hold
	// the accesses that were found before it stopped.
	IsComplete   bool
	Gained, Lost Accesses
	// Uncertain holds accesses whose change cannot be determined, because the decision is conditional or
	// fails both before and after. CompareOverTime also adds accesses that change only at a later time.
	Uncertain Accesses
}

// IsUnchanged reports whether the permission is known to stay as it is.
func (p *Permission) IsUnchanged() bool {
	return p.IsComplete && p.Gained.Count+p.Lost.Count+p.Uncertain.Count == 0
}

// Everybody is the subject count that stands for a wildcard.
const Everybody = math.MaxInt32

// Subjects returns the highest subject count among Gained, Lost and Uncertain.
func (p *Permission) Subjects() int {
	if p.Gained.HasWildcard || p.Lost.HasWildcard || p.Uncertain.HasWildcard {
		return Everybody
	}
	return max(p.Gained.Subjects, p.Lost.Subjects, p.Uncertain.Subjects)
}

// Accesses summarizes a set of accesses, each of which is a pair of an object and a subject.
type Accesses struct {
	Count int
	// Objects is the number of distinct objects.
	Objects int
	// Subjects is the number of distinct subjects. It is meaningless if HasWildcard is set.
	Subjects int
	// SubjectType is the type of the subjects. It is empty if they have several types.
	SubjectType string
	// HasWildcard is set if one of the subjects is a wildcard.
	HasWildcard bool
	// Sample holds some of the accesses, sorted by object and subject.
	Sample []Access
}

// An Access is a subject's decision on one permission of an object, before and after the change. The subject
// "type:*" stands for all subjects that appear in no tuple or that have access only through a wildcard.
type Access struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	// Before and After are the two decisions. OutcomeFailed means that Check returns an error.
	Before, After graph.Outcome
}

// Direction returns 1 if the subject gains access, -1 if it loses access, and otherwise 0. Conditional and
// failed decisions rank between denied and allowed.
func (a *Access) Direction() int { return cmp.Compare(rank(a.After), rank(a.Before)) }

// mayDiffer reports whether the decisions before and after the change differ, or could differ for some caveat
// context.
func (a *Access) mayDiffer() bool { return a.Direction() != 0 || isUncertain(a.Before) }

func isUncertain(o graph.Outcome) bool { return o != graph.OutcomeDenied && o != graph.OutcomeAllowed }

// rank orders outcomes by how much access they give: denied, then uncertain, then allowed.
func rank(o graph.Outcome) int {
	switch o {
	case graph.OutcomeDenied:
		return 0
	case graph.OutcomeAllowed:
		return 2
	}
	return 1
}

// add counts one access. It uses reservoir sampling to maintain a uniform sample of the given maximum size.
func (as *Accesses) add(a Access, isNewObject, isNewSubject bool, examples int, random *rand.Rand) {
	as.Count++
	if as.Count == 1 {
		as.SubjectType = a.Subject.Type
	} else if as.SubjectType != a.Subject.Type {
		as.SubjectType = ""
	}

	if isNewObject {
		as.Objects++
	}
	if isNewSubject {
		as.Subjects++
	}
	as.HasWildcard = as.HasWildcard || a.Subject.IsWildcard()

	if len(as.Sample) < examples {
		as.Sample = append(as.Sample, a)
	} else if i := random.IntN(as.Count); i < examples {
		as.Sample[i] = a
	}
}

// finish sorts the sample. If the comparison is incomplete, it clears the counts, because the true numbers
// could be far higher.
func (as *Accesses) finish(isComplete bool) {
	slices.SortFunc(as.Sample, func(a, b Access) int {
		return cmp.Or(strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Subject.Type, b.Subject.Type), strings.Compare(a.Subject.ID, b.Subject.ID))
	})
	if !isComplete {
		*as = Accesses{Sample: as.Sample}
	}
}

// Compare compares the decisions before and after a change, for all objects that appear in tuples. Its checks
// have no caveat context. A tuple grants nothing under a schema that does not allow it.
//
// Reaching the limit q.Time, q.Reads or q.Objects makes the result incomplete, but is not an error. If ctx is
// canceled or the scheduler fails, Compare returns that error and a result in which only Reads is set.
func Compare(ctx context.Context, v store.View, q *Query) (*Result, error) {
	c := &comparison{Query: q, ctx: ctx, view: v, start: time.Now(), changed: map[tuple.Object]bool{}}
	c.model, c.err = newModel(ctx, v, q)
	if c.err != nil {
		return &Result{}, c.err
	}

	if q.Time > 0 {
		var cancel context.CancelFunc
		c.ctx, cancel = context.WithTimeout(ctx, q.Time-time.Since(c.start))
		defer cancel()
	}

	permissions := c.model.targets(q)
	c.run(permissions)

	// Exhausting q.Reads or q.Time only makes the result incomplete.
	isOutOfTime := c.ctx.Err() != nil && ctx.Err() == nil
	if c.err != nil && !errors.Is(c.err, errReadLimit) && !isOutOfTime {
		return &Result{Reads: c.reads}, c.err
	}
	return &Result{Permissions: permissions, Reads: c.reads}, nil
}

// A comparison holds the state of one call to Compare. It is shared by the per-permission searches.
type comparison struct {
	*Query
	// ctx is the caller's context, with Query.Time as an additional timeout.
	ctx   context.Context
	view  store.View
	model *model
	start time.Time
	reads int
	// changed is the set of objects with a changed access so far. It is maintained only if Query.Objects is
	// set.
	changed map[tuple.Object]bool
	// size is the memory that all searches hold, in the units of MaxImpactSize.
	size int
	// err is set when all searches must end.
	err error
}

var errReadLimit = errors.New("the reads of the comparison are spent")

// run runs one search for each permission. The searches are coroutines that take turns, so that a permission
// with few changes is compared completely even if another has millions.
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

// isLate reports whether the comparison has used two thirds of its time limit or read limit.
func (c *comparison) isLate() bool {
	return (c.Reads > 0 && c.reads > c.Reads/3*2) || (c.Time > 0 && time.Since(c.start) > c.Time/3*2)
}

// pause yields the CPU to other queries. If s is nil, it only checks whether ctx is done.
func pause(ctx context.Context, s graph.Scheduler) error {
	if s == nil {
		return ctx.Err()
	}
	return s.Pause(ctx)
}
