package authz

import (
	"context"
	"iter"
	"sync/atomic"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Row names a relation whose subjects are plain objects of one type. It caches the store's symbols
// for these names, so that ReservedView.First is fast. Do not copy a Row after its first use.
type Row struct {
	Type, Relation, SubjectType string

	symbols atomic.Pointer[rowSymbols]
}

// rowSymbols holds the names of a Row as resolved in one symbol table.
type rowSymbols struct {
	symbols *store.Symbols
	typ     store.Sym
	shape   store.ShapeID
}

// resolve returns the row's symbols in table. A name that the table lacks has the symbol 0.
func (r *Row) resolve(table *store.Symbols) *rowSymbols {
	if cached := r.symbols.Load(); cached != nil && cached.symbols == table {
		return cached
	}
	row := &rowSymbols{symbols: table, typ: table.Lookup(r.Type)}
	row.shape = table.LookupShape(store.Shape{Type: row.typ, Relation: table.Lookup(r.Relation), SubjectType: table.Lookup(r.SubjectType)})
	if row.shape != 0 {
		// Cache only a complete result, because the table may gain the missing names later.
		r.symbols.Store(row)
	}
	return row
}

// First returns the ID of an unexpired subject that the object with this ID has in the relation r. It
// is meant for relations with at most one subject. named reports whether the object occurs in any
// tuple. First allocates nothing, and its cost does not depend on the number of relations.
func (v *ReservedView) First(r *Row, id string) (subject string, found, named bool) {
	row := r.resolve(v.view.Symbols())
	object := v.view.FindObject(row.typ, id)
	if object == 0 {
		return "", false, false
	}
	if row.shape == 0 || !v.view.MayHave(object, row.shape) {
		return "", false, true
	}
	for it := v.view.Forward(object, row.shape); it.Next(); {
		if f := it.Version(); f.Expires == 0 || f.Expires > v.Time {
			_, subject = v.view.ObjectName(f.Subject)
			return subject, true, true
		}
	}
	return "", false, true
}

// StateID returns a number that identifies the view's data. Within this process, views with the same
// number have the same data. The result is 0, which identifies nothing, if the number would overflow.
func (v *ReservedView) StateID() uint64 {
	// The revision takes the low bits, and the store's generation takes the rest.
	const revisionBits = 40
	generation, revision := v.view.Generation(), v.view.Revision()
	if generation>>(64-revisionBits) != 0 || revision>>revisionBits != 0 {
		return 0
	}
	return generation<<revisionBits | revision
}

// TuplesOf yields the unexpired tuples of an object whose relations satisfy wanted,
// in no particular order. Unlike Tuples, it reads only the object's own tuples.
func (v *ReservedView) TuplesOf(o tuple.Object, wanted func(relation string) bool) iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) {
		symbols := v.view.Symbols()
		object := v.view.FindObject(symbols.Lookup(o.Type), o.ID)
		if object == 0 {
			return
		}
		var rows store.Rows
		// Visit the object's rows of all shapes.
		for rows.Open(&v.view, object); rows.Next(nil, nil, 0, ^store.ShapeMask(0)); {
			if !wanted(symbols.Name(symbols.Shape(rows.Shape()).Relation)) {
				continue
			}
			for it := rows.Iter(); it.Next(); {
				f := it.Version()
				if f.Expires != 0 && f.Expires <= v.Time {
					continue
				}
				if !yield(v.view.Tuple(f)) {
					return
				}
			}
		}
	}
}

// CheckSet checks whether any of the subjects has the permission on the object.
func (v *ReservedView) CheckSet(ctx context.Context, object tuple.Object, permission string, subjects []tuple.Subject) (Answer, error) {
	q := Question{Object: object, Permission: permission}
	if len(subjects) > 0 {
		q.Subject, q.Implied = subjects[0], subjects[1:]
	}
	return v.check(ctx, &q, nil)
}

// SubjectsOf returns the IDs of the subjects of a type that are allowed a permission on an object. If
// relation is set, the subjects are the usersets with this relation.
func (v *ReservedView) SubjectsOf(ctx context.Context, object tuple.Object, permission, typ, relation string) ([]string, error) {
	t := &task{scheduler: v.service.scheduler}
	defer t.release()
	q := graph.SubjectsQuestion{
		Object: object, Permission: permission, Type: typ, Relation: relation, Now: v.Time, Limits: v.service.opts.Limits, Scheduler: v.taskOr(t),
	}
	var ids []string
	var failed error
	_, err := v.graph.ListSubjects(ctx, v.view, &q, func(l graph.Listed) bool {
		if l.Err != nil {
			failed = questionError(l.Err)
			return false
		}
		if l.Decision == Allowed {
			ids = append(ids, l.ID)
		}
		return true
	})
	if err != nil {
		return nil, listError(err)
	}
	return ids, failed
}
