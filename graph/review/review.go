// Package review produces access reviews. A review lists who has which permission on one object or on all
// objects, or which permissions one subject has. It includes the paths that grant the access. The package
// also writes a review as CSV, reads it back, and compares two reviews.
// This package is not part of the supported API and may change in any version.
package review

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Scope selects what a review covers. Its values match the API's enum.
type Scope uint8

const (
	// OfObject reviews the access to one object.
	OfObject Scope = iota + 1
	// OfSubject reviews the access of one subject.
	OfSubject
	// OfMany reviews the access to every object that appears in a tuple.
	OfMany
)

// A Query describes the review to run.
type Query struct {
	Scope Scope
	// Target is the object or the subject to review. OfMany ignores it.
	Target tuple.Subject
	// SubjectType, if set, limits the review to subjects of this type. The scope OfSubject ignores it.
	SubjectType string
	// Permissions lists the permissions to review. For an object, they must belong to its type.
	Permissions []Permission
	// BySubject makes Run fill Review.Subjects instead of Review.Rows. MaxRows then limits the number of
	// subjects. It requires the scope OfObject.
	BySubject bool
	// Removable lists the relations whose tuples are treated as deleted when computing Subject.Remaining. An
	// empty list means all relations.
	Removable []string
	// MaxRows and Time limit the size and the duration of the review. Both must be positive.
	MaxRows int
	Time    time.Duration

	// These fields mean the same as in graph.Query.
	Overrides []graph.Override
	Now       int64
	Limits    graph.Limits
	Scheduler graph.Scheduler
}

// A Permission is a permission or relation of a type.
type Permission struct{ Type, Name string }

// A Review is the result of Run.
type Review struct {
	Scope Scope
	// Rows are in the order of Query.Permissions, and then sorted by object and subject.
	Rows []Row
	// Subjects is filled instead of Rows if Query.BySubject is set. Subjects that have tuples on the object
	// come first.
	Subjects []Subject
	// Tuples holds the tuples that Rows and Subjects refer to by index, without duplicates.
	Tuples []tuple.Tuple
	// Incomplete explains why rows are missing or have no decision. It is empty if the review is complete.
	Incomplete string
}

// A Row is one line of a review: a subject's decision for one permission on one object, checked without a
// caveat context. If a subject has no row, the row of its type's wildcard applies. If there is no such row
// either, the subject is denied.
type Row struct {
	Subject    tuple.Subject
	Permission string
	Object     tuple.Object
	// Outcome is the decision. It is OutcomeDenied only for a subject that is excluded from a wildcard grant.
	Outcome graph.Outcome
	// Note gives details about the outcome: the missing parameters if it is conditional, the error if it
	// failed, or the wildcard that the subject is excluded from.
	Note string
	// IsOnlySubtracted is true if the schema uses the permission only on the right side of exclusions. Such a
	// permission is often a ban, like "blocked" in "view = viewer - blocked". But it can also be real access,
	// like "view" in "request = member - view".
	IsOnlySubtracted bool
	Paths            []Path
	// HasMorePaths is true if Paths may be incomplete.
	HasMorePaths bool
}

// A Path is one way in which a subject has access.
type Path struct {
	// Tuples holds indexes into Review.Tuples, ordered from the subject to the object. It is empty if the
	// subject is the object itself. For an intersection, the operands' tuples are concatenated, and operands
	// that begin at a wildcard come last.
	Tuples []uint32
	Kind   Kind
	// Via describes the path in a few words, such as "through group:eng" or "directly as viewer".
	Via           string
	IsConditional bool
	// Expires is the earliest expiry of the tuples in Unix nanoseconds, or 0 if none of them expires.
	Expires int64
}

// Expires returns the time at which the last of the row's paths expires, in Unix nanoseconds. It returns 0 if
// any path never expires, or if the list of paths is incomplete.
func (r *Row) Expires() (last int64) {
	for _, p := range r.Paths {
		if p.Expires == 0 || r.HasMorePaths {
			return 0
		}
		last = max(last, p.Expires)
	}
	return last
}

// These constants estimate the memory of a row, a path and a tuple, in bytes. They include the copy in the
// API response, but not the text of IDs and contexts.
const (
	rowBytes   = 256
	pathBytes  = 192
	tupleBytes = 384
)

func (p *Path) bytes() int { return pathBytes + len(p.Via) + 8*len(p.Tuples) }

func (r *Row) bytes() int {
	size := rowBytes + len(r.Subject.ID) + len(r.Object.ID) + len(r.Note)
	for i := range r.Paths {
		size += r.Paths[i].bytes()
	}
	return size
}

// unnamedID is a random ID that appears in no tuple. A subject with this ID has only the access that
// wildcards grant.
var unnamedID = rand.Text()

// errFull stops a review that has reached Query.MaxRows.
var errFull = errors.New("the review is full")

// Run produces the review that q describes. It reserves the review's memory through the lease. Reaching a
// limit makes the review incomplete, but is not an error.
func Run(ctx context.Context, g *graph.Graph, v store.View, q *Query, lease graph.Lease) (*Review, error) {
	b := newBuilder(ctx, g, v, q, lease)
	if !g.HasDependencies() {
		if err := g.PrepareDependencies(func() error { return b.pause(ctx) }); err != nil {
			return nil, err
		}
	}

	limited, cancel := context.WithTimeout(ctx, q.Time)
	defer cancel()

	// These strings go into the message that explains why a review is incomplete.
	where := ""
	noun := "row"
	var err error
	if q.BySubject {
		noun = "subject"
		err = b.addSubjects(limited)
	}
	for i := 0; i < len(q.Permissions) && !q.BySubject && err == nil; i++ {
		p := q.Permissions[i]
		first := len(b.out.Rows)
		where = " in " + p.Type + "#" + p.Name
		err = b.addPermission(limited, p)
		if err := sortWithPauses(ctx, b, b.out.Rows[first:], compareRows); err != nil {
			return nil, err
		}
	}

	switch {
	case errors.Is(err, errFull):
		b.out.Incomplete = fmt.Sprintf("it stopped%s at the limit of %s", where, numfmt.Count(q.MaxRows, noun))
	case err != nil && limited.Err() != nil && ctx.Err() == nil:
		b.out.Incomplete = fmt.Sprintf("it stopped%s at the time limit, after %s", where, numfmt.Count(len(b.out.Rows)+len(b.out.Subjects), noun))
	case err != nil:
		return nil, err
	}
	return &b.out, nil
}

// A builder is the state of Run.
type builder struct {
	*Query
	graph *graph.Graph
	view  store.View
	// overrides is the resolved form of Query.Overrides, or nil if there are none.
	overrides *graph.SharedContextual
	out       Review
	// indexes maps the key of each tuple in out.Tuples to its index.
	indexes map[tuple.Key]uint32
	lease   graph.Lease
	// The estimated size of the review so far, and the amount reserved for it.
	bytes, leased int
}

func newBuilder(ctx context.Context, g *graph.Graph, v store.View, q *Query, lease graph.Lease) *builder {
	b := &builder{Query: q, graph: g, view: v, lease: lease, indexes: map[tuple.Key]uint32{}, out: Review{Scope: q.Scope}}
	if len(q.Overrides) > 0 {
		b.overrides = g.ShareContextual(ctx, v, &graph.Query{Overrides: q.Overrides, Limits: q.Limits, Scheduler: q.Scheduler})
	}
	return b
}

// addPermission adds the rows of one permission. If it fails, the rows that it has already added are still
// correct.
func (b *builder) addPermission(ctx context.Context, p Permission) (err error) {
	if b.Scope != OfMany {
		return b.addList(ctx, p, b.Target)
	}
	pause := func() error { return cmp.Or(err, b.pause(ctx)) }
	scanErr := b.view.Objects([]store.Sym{b.view.Symbols().Lookup(p.Type)}, pause, func(_ int, object store.ObjectID) {
		if err = pause(); err == nil {
			_, id := b.view.ObjectName(object)
			err = b.addList(ctx, p, tuple.Subject{Type: p.Type, ID: id})
		}
	})
	return cmp.Or(err, scanErr)
}

// addList adds the rows for one permission and one target, including their paths. The target is a subject if
// the scope is OfSubject, and an object otherwise.
func (b *builder) addList(ctx context.Context, p Permission, target tuple.Subject) error {
	first := len(b.out.Rows)
	list := b.listSubjects
	if b.Scope == OfSubject {
		list = b.listObjects
	}
	listErr := list(ctx, p, target, b.addRow)
	if errors.As(listErr, new(*graph.LimitError)) {
		b.out.Incomplete = fmt.Sprintf("the list of %s#%s for %s exceeded a limit", p.Type, p.Name, target)
		listErr = nil
	}
	n, err := b.addAllPaths(ctx, b.out.Rows[first:])
	b.out.Rows = b.out.Rows[:first+n]
	return cmp.Or(err, listErr)
}

// sortWithPauses sorts s, and yields to other queries regularly. It fails if ctx is canceled or the scheduler
// fails.
func sortWithPauses[T any](ctx context.Context, b *builder, s []T, compare func(x, y T) int) error {
	return pace.Run(func() error { return b.pause(ctx) }, func(pacer *pace.Pacer) error {
		slices.SortFunc(s, func(x, y T) int {
			pacer.Step(1)
			return compare(x, y)
		})
		return nil
	})
}

// compareRows orders the rows of one permission by object and subject.
func compareRows(x, y Row) int {
	return cmp.Or(strings.Compare(x.Object.ID, y.Object.ID), strings.Compare(x.Subject.Type, y.Subject.Type), strings.Compare(x.Subject.ID, y.Subject.ID))
}

// addAllPaths adds the paths to the rows of one list, and returns how many rows it has finished.
func (b *builder) addAllPaths(ctx context.Context, rows []Row) (n int, err error) {
	var classes map[tuple.Subject]int
	if len(rows) > 1 && b.Scope != OfSubject && len(b.Overrides) == 0 {
		classes, err = b.findPeers(ctx, rows[0].Object, b.graph.Thresholds().PeerReadsPerRow*len(rows))
		if err != nil {
			return 0, err
		}
	}

	// firstRows holds the first row of each class.
	firstRows := map[int]*Row{}
	for i := range rows {
		row := &rows[i]
		class := classes[rows[i].Subject]
		err = b.pause(ctx)
		switch {
		case err != nil, row.Outcome == graph.OutcomeDenied, row.Outcome == graph.OutcomeFailed:
			// There are no paths to add.
		case class != 0 && firstRows[class] != nil:
			err = b.copyPaths(row, firstRows[class])
		default:
			firstRows[class] = row
			err = b.addPaths(ctx, row, b.checkOf(row.Subject, row.Permission, row.Object))
		}
		if err != nil {
			return i, err
		}
	}
	return len(rows), nil
}

// listObjects calls the callback with a row for each object on which the subject has permission p. The rows
// have no paths yet. If the callback returns an error, listObjects stops and returns it.
func (b *builder) listObjects(ctx context.Context, p Permission, subject tuple.Subject, use func(Row) error) error {
	var useErr error
	_, err := b.graph.ListObjects(ctx, b.view, &graph.ObjectsQuery{
		Type:       p.Type,
		Permission: p.Name,
		Subjects:   []tuple.Subject{subject},
		Overrides:  b.Overrides,
		Now:        b.Now,
		Limits:     b.Limits,
		Scheduler:  b.Scheduler,
	}, func(l graph.Listed) bool {
		useErr = use(newRow(subject, p.Name, tuple.Object{Type: p.Type, ID: l.ID}, l))
		return useErr == nil
	})
	return cmp.Or(useErr, err, b.pause(ctx))
}

// listSubjects calls the callback with a row for each subject that has permission p on the object, and for
// each exception to a wildcard. The rows have no paths yet. If the callback returns an error, listSubjects
// stops and returns it.
func (b *builder) listSubjects(ctx context.Context, p Permission, object tuple.Subject, use func(Row) error) error {
	for _, typ := range b.graph.SubjectTypes(p.Type, p.Name) {
		if b.SubjectType != "" && typ != b.SubjectType {
			continue
		}

		var useErr error
		_, err := b.graph.ListSubjects(ctx, b.view, &graph.SubjectsQuery{
			Object:     object.Object(),
			Permission: p.Name,
			Type:       typ,
			Exceptions: true,
			Overrides:  b.Overrides,
			Shared:     b.overrides,
			Now:        b.Now,
			Limits:     b.Limits,
			Scheduler:  b.Scheduler,
		}, func(l graph.Listed) bool {
			useErr = use(newRow(tuple.Subject{Type: typ, ID: l.ID}, p.Name, object.Object(), l))
			return useErr == nil
		})
		if err := cmp.Or(useErr, err, b.pause(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// newRow returns a row with the decision of l.
func newRow(subject tuple.Subject, permission string, object tuple.Object, l graph.Listed) Row {
	row := Row{Subject: subject, Permission: permission, Object: object, Outcome: graph.OutcomeAllowed}
	switch {
	case l.Err != nil:
		row.Outcome = graph.OutcomeFailed
		row.Note = l.Err.Error()
	case l.Decision == graph.Conditional:
		row.Outcome = graph.OutcomeConditional
		row.Note = "depends on " + strings.Join(l.Missing, ", ")
	case l.Decision == graph.Denied:
		row.Outcome = graph.OutcomeDenied
		row.Note = "excepted from " + subject.Type + ":*"
	}
	return row
}

// addRow adds a row to the review, or returns errFull.
func (b *builder) addRow(row Row) error {
	if len(b.out.Rows) == b.MaxRows {
		return errFull
	}
	err := b.completeRow(&row)
	b.out.Rows = append(b.out.Rows, row)
	return err
}

// completeRow sets row.IsOnlySubtracted and reserves memory for the row. If the row's check has failed, it
// marks the review as incomplete.
func (b *builder) completeRow(row *Row) error {
	if row.Outcome == graph.OutcomeFailed {
		b.out.Incomplete = cmp.Or(b.out.Incomplete, "some checks failed, so their rows have no decision")
	}
	row.IsOnlySubtracted = b.graph.Dependencies().IsOnlySubtracted(row.Object.Type, row.Permission)
	return b.grow(row.bytes())
}

// checkOf returns the check query for one row. It replaces a wildcard with a subject that appears in no
// tuple.
func (b *builder) checkOf(subject tuple.Subject, permission string, object tuple.Object) *graph.Query {
	if subject.IsWildcard() {
		subject.ID = unnamedID
	}
	return &graph.Query{
		Object:     object,
		Permission: permission,
		Subjects:   []tuple.Subject{subject},
		Overrides:  b.Overrides,
		Shared:     b.overrides,
		Now:        b.Now,
		Limits:     b.Limits,
		Scheduler:  b.Scheduler,
	}
}

// addPaths sets the paths of a row that has access. q is the check query for the row.
func (b *builder) addPaths(ctx context.Context, row *Row, q *graph.Query) error {
	grants, err := reason.FindGrants(ctx, b.graph, b.view, q, reason.MaxGrants)
	if errors.As(err, new(*graph.LimitError)) {
		// The row's decision is already known from the list query, so only its paths are missing.
		row.HasMorePaths = true
		return nil
	}
	if err != nil {
		return err
	}

	row.HasMorePaths = grants.HasMore
	size := 0
	for _, a := range grants.Access {
		p := Path{IsConditional: a.IsConditional || row.Outcome == graph.OutcomeConditional}
		a.Paths = withWildcardsLast(a.Paths)
		p.Kind, p.Via = describe(a.Paths)
		if p.Kind == KindWildcard && b.deniesUnnamedSubject(ctx, *q) {
			p.Kind = KindIndirect
			p.Via = "as an exception from a ban of " + row.Subject.Type + ":*"
		}

		for _, step := range slices.Concat(a.Paths...) {
			p.Tuples = append(p.Tuples, b.indexOf(step.Tuple))
			if expires := step.Tuple.ExpireTime.UnixNano(); expires != 0 && (p.Expires == 0 || expires < p.Expires) {
				p.Expires = expires
			}
		}

		row.Paths = append(row.Paths, p)
		size += p.bytes()
	}
	return b.grow(size)
}

// deniesUnnamedSubject reports whether q is known to be denied for a subject that appears in no tuple.
func (b *builder) deniesUnnamedSubject(ctx context.Context, q graph.Query) bool {
	q.Subjects = []tuple.Subject{{Type: q.Subjects[0].Type, ID: unnamedID}}
	a, err := b.graph.Check(ctx, b.view, &q)
	return err == nil && a.Decision == graph.Denied
}

// indexOf returns the index of t in the tuples of the review, and adds t if it is new.
func (b *builder) indexOf(t *tuple.Tuple) uint32 {
	index, isKnown := b.indexes[t.Key()]
	if !isKnown {
		index = uint32(len(b.out.Tuples))
		b.indexes[t.Key()] = index
		b.out.Tuples = append(b.out.Tuples, *t)
		b.bytes += tupleBytes + 2*t.Size()
	}
	return index
}

// grow reserves more bytes for the review. It raises the lease in steps of 64 KiB, because raising it takes a
// lock.
func (b *builder) grow(bytes int) error {
	b.bytes += bytes
	if b.bytes <= b.leased {
		return nil
	}
	b.leased = b.bytes + 64<<10
	return b.lease.Raise(int64(b.leased))
}

// pause yields the CPU to other queries. The builder must call it regularly, because the small queries that
// it runs never yield by themselves.
func (b *builder) pause(ctx context.Context) error {
	if b.Scheduler == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return b.Scheduler.Pause(ctx)
}
