package authz

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Shape names a relation whose subjects are plain objects of one type, such as doc#owner@user. It caches
// the store's symbols for these names, which makes the ReservedView methods that take a Shape fast. A Shape
// must not be copied after first use.
type Shape struct {
	Type, Relation, SubjectType string

	symbols atomic.Pointer[shapeSymbols]
}

// shapeSymbols holds the names of a Shape as resolved in one symbol table.
type shapeSymbols struct {
	symbols          *store.Symbols
	typ, subjectType store.Sym
	shape            store.ShapeID
	// stateID identifies the view that resolved the names.
	stateID uint64
}

// resolve returns the symbols of s. A name that the store lacks has the symbol 0.
func (v *ReservedView) resolve(s *Shape) *shapeSymbols {
	table := v.view.Symbols()
	cached := s.symbols.Load()
	// A complete result stays valid as long as the symbol table does. An incomplete result is valid only for
	// the same data, because the missing names may be added later.
	if cached != nil && cached.symbols == table && (cached.shape != 0 || (cached.stateID != 0 && cached.stateID == v.StateID())) {
		return cached
	}
	resolved := &shapeSymbols{symbols: table, typ: table.Lookup(s.Type), subjectType: table.Lookup(s.SubjectType), stateID: v.StateID()}
	resolved.shape = table.LookupShape(store.Shape{Type: resolved.typ, Relation: table.Lookup(s.Relation), SubjectType: resolved.subjectType})
	s.symbols.Store(resolved)
	return resolved
}

// An Object is a handle to an object that ReservedView.Find has looked up. It is valid only with the view
// that returned it.
type Object struct{ id store.ObjectID }

// OccursInTuple reports whether the object occurs in any tuple.
func (o Object) OccursInTuple() bool { return o.id != 0 }

// Find looks up the object of type s.Type with the given ID.
func (v *ReservedView) Find(s *Shape, id string) Object {
	return Object{v.view.FindObject(v.resolve(s).typ, id)}
}

// First returns the ID of an unexpired subject of o in the relation s. It is meant for relations with at most
// one subject. First allocates nothing, and its cost does not depend on the number of relations.
func (v *ReservedView) First(s *Shape, o Object) (subject string, found bool) {
	first := v.first(o.id, v.resolve(s).shape)
	if first == 0 {
		return "", false
	}
	_, subject = v.view.ObjectName(first)
	return subject, true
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

// AnyOnPath searches o and its ancestors, following the parent relation for at most maxLength objects.
// Whenever an object may have tuples of the shape wanted[i], it calls test with the object's ID and i. It
// returns true as soon as a test succeeds.
//
// AnyOnPath does not allocate if there are at most four wanted shapes.
func (v *ReservedView) AnyOnPath(o Object, parent *Shape, maxLength int, wanted []Shape, test func(id string, i int) bool) bool {
	shapes := make([]store.ShapeID, 0, 4)
	for i := range wanted {
		shapes = append(shapes, v.resolve(&wanted[i]).shape)
	}
	if slices.Max(shapes) == 0 {
		return false
	}

	parentShape := v.resolve(parent).shape
	object := o.id
	for n := 0; object != 0 && n < maxLength; n++ {
		for i, shape := range shapes {
			if shape == 0 || !v.view.MayHave(object, shape) {
				continue
			}
			// MayHave has false positives, and ruling them out is much cheaper than calling test.
			if it := v.view.Forward(object, shape); !it.Next() {
				continue
			}
			_, id := v.view.ObjectName(object)
			if test(id, i) {
				return true
			}
		}
		object = v.first(object, parentShape)
	}
	return false
}

// ObjectsOf returns the IDs of the objects that have the given subject in the relation s, ignoring expired
// tuples. It stores the result in ids, and allocates nothing. It returns false if ids is too short to hold
// all of them.
func (v *ReservedView) ObjectsOf(s *Shape, subjectID string, ids []string) (objects []string, complete bool) {
	resolved := v.resolve(s)
	subject := v.view.FindObject(resolved.subjectType, subjectID)
	if resolved.shape == 0 || subject == 0 {
		return nil, true
	}

	n := 0
	for it := v.view.Reverse(subject, resolved.shape); it.Next(); {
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

// Reaches reports whether a path of two tuples leads from an object to a subject:
//
//	id --first--> some intermediate object --second--> subjectID
//
// It ignores expired tuples, allocates nothing, and does not retain its arguments.
func (v *ReservedView) Reaches(id string, first, second *Shape, subjectID string) bool {
	from := v.resolve(first)
	object := v.view.FindObject(from.typ, id)
	if from.shape == 0 || object == 0 {
		return false
	}

	to := v.resolve(second)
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

// StateID returns a number that identifies the view's data, for use as a cache key. Within this process,
// views with the same nonzero StateID have the same data. It returns 0 if the number would overflow.
func (v *ReservedView) StateID() uint64 {
	// The revision takes the low bits, and the store's generation takes the rest.
	const revisionBits = 40
	generation := v.view.Generation()
	revision := v.view.Revision()
	if generation>>(64-revisionBits) != 0 || revision>>revisionBits != 0 {
		return 0
	}
	return generation<<revisionBits | revision
}

// TuplesOf yields an object's unexpired tuples, in no particular order. The callback selects which relations
// to include. Unlike Tuples, TuplesOf reads only the object's own tuples.
func (v *ReservedView) TuplesOf(o tuple.Object, wanted func(relation string) bool) iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) {
		symbols := v.view.Symbols()
		object := v.view.FindObject(symbols.Lookup(o.Type), o.ID)
		if object == 0 {
			return
		}

		var rows store.TupleSets
		// Visit the object's tuple sets of all shapes.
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
func (v *ReservedView) CheckSet(ctx context.Context, object tuple.Object, permission string, subjects []tuple.Subject) (Result, error) {
	q := Query{Object: object, Permission: permission}
	if len(subjects) > 0 {
		q.Subject, q.Implied = subjects[0], subjects[1:]
	}
	return v.check(ctx, &q, nil)
}
