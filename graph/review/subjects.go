package review

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

// A Subject describes everything that one subject may do with the reviewed object, and why. It corresponds to
// one entry in an application's sharing dialog.
type Subject struct {
	Subject tuple.Subject
	// Tuples lists the subject's unexpired tuples on the object, as indexes into Review.Tuples.
	Tuples []uint32
	// Rows has a row for each permission that is not denied, even if only a wildcard gives it.
	Rows []Row
	// Remaining holds the access that the subject would keep if its removable tuples on the object were
	// deleted. See Query.Removable.
	Remaining []Row
}

// addSubjects implements Query.BySubject by filling Review.Subjects. If it fails, the entries that it has
// already added are still valid and complete.
func (b *builder) addSubjects(ctx context.Context) error {
	found := subjectSet{limit: b.MaxRows, has: map[tuple.Subject]bool{}}
	findErr := b.findSubjectsWithTuples(ctx, &found)
	withTuples := len(found.list)

	for i := 0; i < len(b.Permissions) && findErr == nil; i++ {
		findErr = b.listSubjects(ctx, b.Permissions[i], b.Target, func(row Row) error { return b.addToSet(&found, row.Subject) })
		if errors.As(findErr, new(*graph.LimitError)) {
			b.out.Incomplete = fmt.Sprintf("the list of %s#%s for %s exceeded a limit", b.Permissions[i].Type, b.Permissions[i].Name, b.Target)
			findErr = nil
		}
	}
	if findErr != nil && !errors.Is(findErr, errFull) {
		return findErr
	}

	for _, part := range [][]tuple.Subject{found.list[:withTuples], found.list[withTuples:]} {
		if err := sortWithPauses(ctx, b, part, compareSubjects); err != nil {
			return err
		}
	}

	for _, subject := range found.list {
		if err := b.addSubject(ctx, subject); err != nil {
			return err
		}
	}
	return findErr
}

func compareSubjects(x, y tuple.Subject) int {
	return cmp.Or(strings.Compare(x.Type, y.Type), strings.Compare(x.ID, y.ID), strings.Compare(x.Relation, y.Relation))
}

// A subjectSet is an insertion-ordered set of subjects with a maximum size.
type subjectSet struct {
	limit int
	list  []tuple.Subject
	has   map[tuple.Subject]bool
}

// addToSet adds subject to s, or returns errFull.
func (b *builder) addToSet(s *subjectSet, subject tuple.Subject) error {
	switch {
	case s.has[subject]:
		return nil
	case len(s.list) == s.limit:
		return errFull
	}
	s.list = append(s.list, subject)
	s.has[subject] = true
	return b.grow(rowBytes + len(subject.ID))
}

// findSubjectsWithTuples adds the subjects that the object's own tuples name, whether or not they have
// access. It skips types that can never have access, such as a document's parent folder.
func (b *builder) findSubjectsWithTuples(ctx context.Context, found *subjectSet) (err error) {
	mayHaveAccess := map[string]bool{}
	for _, p := range b.Permissions {
		for _, typ := range b.graph.SubjectTypes(p.Type, p.Name) {
			mayHaveAccess[typ] = true
		}
	}
	pause := func() error { return b.pause(ctx) }
	scanErr := b.view.Scan(tuple.Filter{Type: b.Target.Type, ID: b.Target.ID}, nil, pause, func(t tuple.Tuple) bool {
		if b.counts(t) && (t.Subject.Relation != "" || mayHaveAccess[t.Subject.Type]) {
			err = b.addToSet(found, t.Subject)
		}
		return err == nil
	})
	return cmp.Or(err, scanErr)
}

// counts reports whether t has not expired, and the schema allows it.
func (b *builder) counts(t tuple.Tuple) bool {
	return !unixnano.HasPassed(t.ExpireTime, b.Now) && b.graph.HasShape(t.Key())
}

// addSubject adds the entry of one subject.
func (b *builder) addSubject(ctx context.Context, subject tuple.Subject) (err error) {
	s := Subject{Subject: subject}
	var hidden []graph.Override
	for _, r := range b.graph.Schema().Definition(b.Target.Type).Relations {
		key := tuple.Key{Object: b.Target.Object(), Relation: r.Name, Subject: subject}
		if t, exists := b.view.Stored(key); exists && b.counts(t) {
			s.Tuples = append(s.Tuples, b.indexOf(&t))
			if len(b.Removable) == 0 || slices.Contains(b.Removable, r.Name) {
				hidden = append(hidden, graph.Hide(key))
			}
		}
	}

	if s.Rows, err = b.rowsOf(ctx, subject, nil); err != nil {
		return err
	}

	s.Remaining = s.Rows
	if len(hidden) == 0 {
		// Count the rows a second time. Rows and Remaining share memory here, but the API response holds a
		// separate copy of each.
		for i := range s.Rows {
			b.bytes += s.Rows[i].bytes()
		}
	} else if s.Remaining, err = b.rowsOf(ctx, subject, hidden); err != nil {
		return err
	}

	b.out.Subjects = append(b.out.Subjects, s)
	return b.grow(0)
}

// rowsOf checks each permission for a subject, as if the given tuples were deleted. It returns the rows that
// are not denied.
func (b *builder) rowsOf(ctx context.Context, subject tuple.Subject, hidden []graph.Override) (rows []Row, err error) {
	for _, p := range b.Permissions {
		q := b.checkOf(subject, p.Name, b.Target.Object())
		q.Overrides = slices.Concat(b.Overrides, hidden)
		q.Shared = nil
		a, checkErr := b.graph.Check(ctx, b.view, q)
		if checkErr != nil && !reason.IsQueryError(checkErr) {
			return nil, checkErr
		}
		if err := b.pause(ctx); err != nil {
			return nil, err
		}
		if checkErr == nil && a.Decision == graph.Denied {
			continue
		}

		row := newRow(subject, p.Name, q.Object, graph.Listed{Decision: a.Decision, Missing: a.Missing, Err: checkErr})
		if err := b.completeRow(&row); err != nil {
			return nil, err
		}
		if checkErr == nil {
			if err := b.addPaths(ctx, &row, q); err != nil {
				return nil, err
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}
