// Package review lists who has which permission on an object, or which permissions a subject has, with the
// paths that grant them. It also writes such a review as CSV, reads it back, and compares two of them.
//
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
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Question asks for a review.
type Question struct {
	// Target is the object or, if IsSubject is set, the subject to review.
	Target    tuple.Subject
	IsSubject bool
	// Permissions lists the permissions to review. For an object, they must belong to its type.
	Permissions []Permission
	// MaxRows and Time cut the review short. Both must be positive.
	MaxRows int
	Time    time.Duration

	// These fields mean the same as in graph.Question.
	Overrides []graph.Override
	Now       int64
	Limits    graph.Limits
	Scheduler graph.Scheduler
}

// A Permission is a permission or relation of a type.
type Permission struct{ Type, Name string }

// A Review is the answer to a Question.
type Review struct {
	// Rows are in the order of Question.Permissions, and then sorted by object and subject.
	Rows []Row
	// Tuples holds each tuple on the paths of the rows once.
	Tuples []tuple.Tuple
	// Incomplete says why rows are missing or have no decision. It is empty if the review is complete.
	Incomplete string
	Reads      int
}

// A Row is the access of one subject to one object, checked without a caveat context. A subject that has no
// row has the outcome of the row of its type's wildcard, or is denied if there is no such row.
type Row struct {
	Subject    tuple.Subject
	Permission string
	Object     tuple.Object
	// Outcome is OutcomeDenied only for an exception from a wildcard.
	Outcome graph.Outcome
	// Note says what a conditional outcome depends on, why the check has failed, or that the row is an exception.
	Note  string
	Paths []Path
	// HasMorePaths is set if there may be further paths.
	HasMorePaths bool
}

// A Path is one way in which a subject has access.
type Path struct {
	// Tuples holds indexes into Review.Tuples, from the subject to the object. For an intersection, it holds the
	// tuples of one operand after the other. It is empty if the subject is the object itself.
	Tuples []uint32
	Kind   Kind
	// Via describes the path in a few words, such as "through group:eng" or "directly as viewer".
	Via           string
	IsConditional bool
	// Expires is the earliest expiry of the tuples, or 0 if none of them expires.
	Expires int64
}

// Expires returns when the last of the row's paths ends. It returns 0 if a path does not expire or is not known.
func (r *Row) Expires() (last int64) {
	for _, p := range r.Paths {
		if p.Expires == 0 || r.HasMorePaths {
			return 0
		}
		last = max(last, p.Expires)
	}
	return last
}

// These are estimates of memory, in bytes. They include the copies in a response, but not IDs and contexts.
const (
	rowBytes   = 256
	pathBytes  = 192
	tupleBytes = 384
)

func (p *Path) bytes() int { return pathBytes + len(p.Via) + 8*len(p.Tuples) }

// unnamedID is the ID of a subject that no tuple names.
var unnamedID = rand.Text()

// errFull ends a review that has Question.MaxRows rows.
var errFull = errors.New("the review is full")

// Run answers q, and accounts for the memory of the answer with lease. Reaching a limit makes the review
// incomplete, but is not an error. After an error, only Reads is valid.
func Run(ctx context.Context, g *graph.Graph, v store.View, q *Question, lease graph.Lease) (*Review, error) {
	limited, cancel := context.WithTimeout(ctx, q.Time)
	defer cancel()
	b := &builder{Question: q, graph: g, view: v, lease: lease, indexes: map[tuple.Key]uint32{}}
	if len(q.Overrides) > 0 {
		b.overrides = g.ShareContextual(ctx, v, &graph.Question{Overrides: q.Overrides, Limits: q.Limits, Scheduler: q.Scheduler})
	}
	for _, p := range q.Permissions {
		switch err := b.addPermission(limited, p); {
		case err == nil:
			// The permission is complete.
		case errors.As(err, new(*graph.LimitError)):
			b.out.Incomplete = fmt.Sprintf("the list for %s#%s exceeded a limit", p.Type, p.Name)
		case errors.Is(err, errFull):
			b.out.Incomplete = fmt.Sprintf("it stopped at the limit of %s", count(q.MaxRows, "row"))
			return &b.out, nil
		case limited.Err() != nil && ctx.Err() == nil:
			b.out.Incomplete = fmt.Sprintf("it stopped at the time limit, after %s", count(len(b.out.Rows), "row"))
			return &b.out, nil
		default:
			return &b.out, err
		}
	}
	return &b.out, nil
}

// A builder is the state of Run.
type builder struct {
	*Question
	graph *graph.Graph
	view  store.View
	// overrides is the resolved form of Question.Overrides, if there are any.
	overrides *graph.SharedContextual
	// classes is the result of findPeers, once that has succeeded.
	classes map[tuple.Subject]int
	out     Review
	// indexes maps the key of each tuple in out.Tuples to its index.
	indexes map[tuple.Key]uint32
	lease   graph.Lease
	// bytes estimates the memory of out, and leased is the size of the lease.
	bytes, leased int
}

// addPermission adds the rows of one permission. The rows that it has added before an error are correct.
func (b *builder) addPermission(ctx context.Context, p Permission) error {
	first := len(b.out.Rows)
	listErr := b.list(ctx, p)
	rows := b.out.Rows[first:]
	n := 0
	err := b.sort(ctx, rows)
	if err == nil {
		n, err = b.addAllPaths(ctx, rows)
	}
	b.out.Rows = b.out.Rows[:first+n]
	return cmp.Or(err, listErr)
}

// sort sorts rows by object and subject. It fails if ctx or the scheduler ends it.
func (b *builder) sort(ctx context.Context, rows []Row) error {
	return pace.Run(func() error { return b.pause(ctx) }, func(pacer *pace.Pacer) error {
		slices.SortFunc(rows, func(x, y Row) int {
			pacer.Step(1)
			return cmp.Or(strings.Compare(x.Object.ID, y.Object.ID), strings.Compare(x.Subject.Type, y.Subject.Type), strings.Compare(x.Subject.ID, y.Subject.ID))
		})
		return nil
	})
}

// addAllPaths adds the paths to the rows of one permission, and returns how many rows it has finished.
func (b *builder) addAllPaths(ctx context.Context, rows []Row) (n int, err error) {
	if b.classes == nil && !b.IsSubject && len(b.Overrides) == 0 {
		b.classes, err = b.findPeers(ctx, peerReadsPerRow*len(rows))
		if err != nil {
			return 0, err
		}
	}
	// firstRows holds the first row of each class.
	firstRows := map[int]*Row{}
	for i := range rows {
		row, class := &rows[i], b.classes[rows[i].Subject]
		err = b.pause(ctx)
		switch {
		case err != nil, row.Outcome == graph.OutcomeDenied, row.Outcome == graph.OutcomeFailed:
			// There are no paths to add.
		case class != 0 && firstRows[class] != nil:
			err = b.copyPaths(row, firstRows[class])
		default:
			firstRows[class] = row
			err = b.addPaths(ctx, row)
		}
		if err != nil {
			return i, err
		}
	}
	return len(rows), nil
}

// list adds the rows of one permission, without their paths.
func (b *builder) list(ctx context.Context, p Permission) error {
	// stopErr says why addRow has stopped a list.
	var stopErr error
	if b.IsSubject {
		cost, err := b.graph.ListObjects(ctx, b.view, &graph.ObjectsQuestion{
			Type: p.Type, Permission: p.Name, Subjects: []tuple.Subject{b.Target}, Overrides: b.Overrides, Now: b.Now, Limits: b.Limits, Scheduler: b.Scheduler,
		}, func(l graph.Listed) bool {
			stopErr = b.addRow(Row{Subject: b.Target, Permission: p.Name, Object: tuple.Object{Type: p.Type, ID: l.ID}}, l)
			return stopErr == nil
		})
		b.out.Reads += cost.Reads
		return cmp.Or(stopErr, err, b.pause(ctx))
	}
	for _, typ := range b.graph.SubjectTypes(p.Type, p.Name) {
		cost, err := b.graph.ListSubjects(ctx, b.view, &graph.SubjectsQuestion{
			Object: b.Target.Object(), Permission: p.Name, Type: typ, Exceptions: true,
			Overrides: b.Overrides, Now: b.Now, Limits: b.Limits, Scheduler: b.Scheduler,
		}, func(l graph.Listed) bool {
			stopErr = b.addRow(Row{Subject: tuple.Subject{Type: typ, ID: l.ID}, Permission: p.Name, Object: b.Target.Object()}, l)
			return stopErr == nil
		})
		b.out.Reads += cost.Reads
		if err := cmp.Or(stopErr, err, b.pause(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// addRow adds a row with the decision of l.
func (b *builder) addRow(row Row, l graph.Listed) error {
	if len(b.out.Rows) == b.MaxRows {
		return errFull
	}
	switch {
	case l.Err != nil:
		row.Outcome, row.Note = graph.OutcomeFailed, l.Err.Error()
		b.out.Incomplete = cmp.Or(b.out.Incomplete, "some checks failed, so their rows have no decision")
	case l.Decision == graph.Conditional:
		row.Outcome, row.Note = graph.OutcomeConditional, "depends on "+strings.Join(l.Missing, ", ")
	case l.Decision == graph.Denied:
		row.Outcome, row.Note = graph.OutcomeDenied, "excepted from "+row.Subject.Type+":*"
	default:
		row.Outcome = graph.OutcomeAllowed
	}
	b.out.Rows = append(b.out.Rows, row)
	return b.grow(rowBytes + len(l.ID) + len(row.Note))
}

// addPaths finds the paths of a row that has access.
func (b *builder) addPaths(ctx context.Context, row *Row) error {
	subject := row.Subject
	if subject.IsWildcard() {
		subject.ID = unnamedID
	}
	grants, err := reason.FindGrants(ctx, b.graph, b.view, &graph.Question{
		Object: row.Object, Permission: row.Permission, Subjects: []tuple.Subject{subject},
		Overrides: b.Overrides, Shared: b.overrides, Now: b.Now, Limits: b.Limits, Scheduler: b.Scheduler,
	}, reason.MaxGrants)
	b.out.Reads += grants.Reads
	if errors.As(err, new(*graph.LimitError)) {
		// The list has decided the row, so only its paths are unknown.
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
		p.Kind, p.Via = describe(a.Paths)
		for _, step := range slices.Concat(a.Paths...) {
			p.Tuples = append(p.Tuples, b.indexOf(step.Tuple))
			if expires := step.Tuple.Expires; expires != 0 && (p.Expires == 0 || expires < p.Expires) {
				p.Expires = expires
			}
		}
		row.Paths = append(row.Paths, p)
		size += p.bytes()
	}
	return b.grow(size)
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

// grow accounts for more bytes. It raises the lease in steps, because that takes a lock.
func (b *builder) grow(bytes int) error {
	b.bytes += bytes
	if b.bytes <= b.leased {
		return nil
	}
	b.leased = b.bytes + 64<<10
	return b.lease.Raise(int64(b.leased))
}

// pause lets other questions run. Small questions never pause by themselves.
func (b *builder) pause(ctx context.Context) error {
	if b.Scheduler == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return b.Scheduler.Pause(ctx)
}
