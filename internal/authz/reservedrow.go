package authz

import (
	"context"
	"iter"
	"sync/atomic"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Row names a relation whose subjects are plain objects of one type. It caches the store's symbols
// for these names, so that the methods of ReservedView that take a Row are fast. Do not copy a Row after its first use.
type Row struct {
	Type, Relation, SubjectType string

	symbols atomic.Pointer[rowSymbols]
}

// rowSymbols holds the names of a Row as resolved in one symbol table.
type rowSymbols struct {
	symbols          *store.Symbols
	typ, subjectType store.Sym
	shape            store.ShapeID
}

// resolve returns the row's symbols in table. A name that the table lacks has the symbol 0.
func (r *Row) resolve(table *store.Symbols) *rowSymbols {
	if cached := r.symbols.Load(); cached != nil && cached.symbols == table {
		return cached
	}
	row := &rowSymbols{symbols: table, typ: table.Lookup(r.Type), subjectType: table.Lookup(r.SubjectType)}
	row.shape = table.LookupShape(store.Shape{Type: row.typ, Relation: table.Lookup(r.Relation), SubjectType: row.subjectType})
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
	first := v.first(object, row.shape)
	if first == 0 {
		return "", false, true
	}
	_, subject = v.view.ObjectName(first)
	return subject, true, true
}

// first returns the subject of an unexpired tuple with this object and shape, or 0 if there is none.
func (v *ReservedView) first(object store.ObjectID, shape store.ShapeID) store.ObjectID {
	if shape == 0 || !v.view.MayHave(object, shape) {
		return 0
	}
	for it := v.view.Forward(object, shape); it.Next(); {
		if f := it.Version(); v.isUnexpired(f.Expires) {
			return f.Subject
		}
	}
	return 0
}

func (v *ReservedView) isUnexpired(expires int64) bool { return expires == 0 || expires > v.Time }

// AnyOnPath reports whether test returns true for an object on a path. The path begins at the object with this ID, follows
// the relation parent, and has at most maxLength objects. AnyOnPath may skip objects without tuples in the relation r.
// It allocates nothing.
func (v *ReservedView) AnyOnPath(parent *Row, id string, maxLength int, r *Row, test func(id string) bool) bool {
	symbols := v.view.Symbols()
	row := r.resolve(symbols)
	if row.shape == 0 {
		return false
	}
	parentShape := parent.resolve(symbols).shape
	object := v.view.FindObject(row.typ, id)
	for n := 0; object != 0 && n < maxLength; n++ {
		if v.view.MayHave(object, row.shape) {
			_, objectID := v.view.ObjectName(object)
			if test(objectID) {
				return true
			}
		}
		object = v.first(object, parentShape)
	}
	return false
}

// ObjectsOf stores in ids the IDs of the objects that have the subject with this ID in the relation r, and returns that
// part of ids. It ignores expired tuples. If ids is too short, it returns false. It allocates nothing.
func (v *ReservedView) ObjectsOf(r *Row, subjectID string, ids []string) (objects []string, complete bool) {
	row := r.resolve(v.view.Symbols())
	subject := v.view.FindObject(row.subjectType, subjectID)
	if row.shape == 0 || subject == 0 {
		return nil, true
	}
	n := 0
	for it := v.view.Reverse(subject, row.shape); it.Next(); {
		f := it.Version()
		if !v.isUnexpired(f.Expires) {
			continue
		}
		if n == len(ids) {
			return nil, false
		}
		_, ids[n] = v.view.ObjectName(f.Object)
		n++
	}
	return ids[:n], true
}

// Reaches reports whether the object with this ID has a subject in the relation first that in turn has the subject
// subjectID in the relation second. It ignores expired tuples, allocates nothing, and does not keep its arguments.
func (v *ReservedView) Reaches(id string, first, second *Row, subjectID string) bool {
	symbols := v.view.Symbols()
	from := first.resolve(symbols)
	object := v.view.FindObject(from.typ, id)
	if from.shape == 0 || object == 0 {
		return false
	}
	to := second.resolve(symbols)
	subject := v.view.FindObject(to.subjectType, subjectID)
	if to.shape == 0 || subject == 0 {
		return false
	}
	for it := v.view.Forward(object, from.shape); it.Next(); {
		step := it.Version()
		last, found := v.view.Find(step.Subject, to.shape, subject)
		if found && v.isUnexpired(step.Expires) && v.isUnexpired(last.Expires) {
			return true
		}
	}
	return false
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
