package store

import (
	"maps"
	"slices"
	"strings"
	"sync"
)

// Sym identifies a name: a type, a relation or a caveat. 0 means none.
type Sym uint32

// ShapeID identifies a Shape. 0 means none.
type ShapeID uint32

// SymWildcard is the SubjectRelation of shapes with the subject "type:*".
const SymWildcard Sym = 1

// A Shape is the combination of an object type, a relation and a kind of subject, such as
// "doc#viewer: group#member". Every tuple has exactly one shape, and a schema allows or forbids
// tuples by their shape.
type Shape struct {
	Type, Relation, SubjectType Sym
	// SubjectRelation is the relation of a userset subject. It is 0 for plain subjects, and
	// SymWildcard for the subject "type:*".
	SubjectRelation Sym
}

// Symbols assigns consecutive numbers to names and to shapes. A Store has one such table until
// it adopts another state, and entries are never removed. The numbers differ between nodes, so neither the state
// hash nor snapshots contain them. Symbols is safe for concurrent use.
type Symbols struct {
	mu      sync.RWMutex
	ids     map[string]Sym
	names   []string // indexed by Sym
	shapes  []Shape  // indexed by ShapeID
	shapeID map[Shape]ShapeID
}

func newSymbols() *Symbols {
	return &Symbols{
		ids:     map[string]Sym{"*": SymWildcard},
		names:   []string{"", "*"},
		shapes:  make([]Shape, 1),
		shapeID: map[Shape]ShapeID{},
	}
}

// Clone returns an independent copy of the table. Compiling a draft schema with the copy keeps the
// draft's names out of the store. That schema can be used only with views taken before the call.
func (y *Symbols) Clone() *Symbols {
	y.mu.RLock()
	defer y.mu.RUnlock()
	return &Symbols{ids: maps.Clone(y.ids), names: slices.Clone(y.names), shapes: slices.Clone(y.shapes), shapeID: maps.Clone(y.shapeID)}
}

// len returns the number of names and shapes.
func (y *Symbols) len() int {
	y.mu.RLock()
	defer y.mu.RUnlock()
	return len(y.names) + len(y.shapes)
}

// Intern returns the Sym of name and adds it if necessary. The empty name is 0.
func (y *Symbols) Intern(name string) Sym {
	if id := y.Lookup(name); id != 0 || name == "" {
		return id
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	if id, ok := y.ids[name]; ok {
		return id
	}
	id := Sym(len(y.names))
	// Copy the name, so that the table does not keep a whole log entry in memory.
	name = strings.Clone(name)
	y.names = append(y.names, name)
	y.ids[name] = id
	return id
}

// Lookup returns the Sym of name, or 0 if it has none.
func (y *Symbols) Lookup(name string) Sym {
	y.mu.RLock()
	defer y.mu.RUnlock()
	return y.ids[name]
}

// Name returns the name of id, or "" for 0.
func (y *Symbols) Name(id Sym) string {
	y.mu.RLock()
	defer y.mu.RUnlock()
	return y.names[id]
}

// InternShape returns the ID of sh and adds it if necessary.
func (y *Symbols) InternShape(sh Shape) ShapeID {
	if id := y.LookupShape(sh); id != 0 {
		return id
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	if id, ok := y.shapeID[sh]; ok {
		return id
	}
	id := ShapeID(len(y.shapes))
	y.shapes = append(y.shapes, sh)
	y.shapeID[sh] = id
	return id
}

// LookupShape returns the ID of sh, or 0 if it has none.
func (y *Symbols) LookupShape(sh Shape) ShapeID {
	y.mu.RLock()
	defer y.mu.RUnlock()
	return y.shapeID[sh]
}

// Shape returns the shape of id, or the zero Shape for 0.
func (y *Symbols) Shape(id ShapeID) Shape {
	y.mu.RLock()
	defer y.mu.RUnlock()
	return y.shapes[id]
}
