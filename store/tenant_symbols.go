package store

import (
	"runtime"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/tuple"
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

// Symbols is a handle to the symbol table, which interns names and shapes as small numbers. Each tenant and
// each compiled schema has its own handle. All handles to one table get the same number for the same name,
// which lets tenants share a compiled schema.
//
// A number stays valid as long as the handle that returned it is reachable. Once the garbage collector has
// freed all handles that interned a name, the name is removed and its number can be reused.
//
// The numbers differ between nodes, so neither the state hash nor snapshots contain them. Symbols is safe for
// concurrent use.
type Symbols struct {
	*heldSymbols
	// isStoreWide is true for the store's own handle. Lookups through that handle also find symbols that
	// other handles have interned.
	isStoreWide bool
}

// heldSymbols lists the names and shapes that one handle has interned. It is a separate object, so that a
// cleanup function can release them after the handle has become unreachable.
type heldSymbols struct {
	// allNames and allShapes are the symbol table, which all handles share.
	allNames  *numbering[string]
	allShapes *numbering[Shape]

	// mu guards the fields below.
	mu     sync.RWMutex
	names  map[string]Sym
	shapes map[Shape]ShapeID
	// nameBytes is the total length of the names.
	nameBytes int64
}

// These are the estimated sizes of an interned name, excluding its text, and of an interned shape, in bytes.
// Each handle is charged for the entry in the shared table, even if other handles use it too.
const (
	symbolBytes = 130
	shapeBytes  = 100
)

// newSymbols creates a symbol table and returns the store's own handle to it.
func newSymbols() *Symbols {
	s := &Symbols{heldSymbols: &heldSymbols{allNames: newNumbering[string](), allShapes: newNumbering[Shape]()}, isStoreWide: true}
	// Intern the wildcard first, so that its number is SymWildcard. This handle is never released, so the
	// number is permanent.
	s.Intern(tuple.Wildcard)
	return s
}

// NewHandle returns a new handle to the same symbol table. The handle has not interned anything yet.
func (s *Symbols) NewHandle() *Symbols {
	handle := &Symbols{heldSymbols: &heldSymbols{allNames: s.allNames, allShapes: s.allShapes}}
	runtime.AddCleanup(handle, (*heldSymbols).release, handle.heldSymbols)
	return handle
}

// release drops the handle's references to its names and shapes. Shapes go first, because they refer to
// names.
func (h *heldSymbols) release() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range h.shapes {
		h.allShapes.release(uint32(id))
	}
	for _, id := range h.names {
		h.allNames.release(uint32(id))
	}
}

// Bytes estimates the memory of the names and shapes that s has interned.
func (s *Symbols) Bytes() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return int64(len(s.names))*symbolBytes + s.nameBytes + int64(len(s.shapes))*shapeBytes
}

// Intern returns the Sym of name and adds it if necessary. The empty name is 0.
func (s *Symbols) Intern(name string) Sym {
	if id := s.heldName(name); id != 0 || name == "" {
		return id
	}

	defer runtime.KeepAlive(s)
	s.mu.Lock()
	defer s.mu.Unlock()
	if id, ok := s.names[name]; ok {
		return id
	}

	if s.names == nil {
		s.names = map[string]Sym{}
	}
	// Copy the name, so that the table does not keep a whole log entry in memory.
	name = strings.Clone(name)
	id := Sym(s.allNames.acquire(name))
	s.names[name] = id
	s.nameBytes += int64(len(name))
	return id
}

// Lookup returns the Sym of name, or 0 if s has not interned it. Names interned by other handles are not
// found, because they may be freed at any time. The store's own handle is an exception: it finds all names.
func (s *Symbols) Lookup(name string) Sym {
	switch {
	case name == tuple.Wildcard:
		return SymWildcard
	case s.isStoreWide:
		return Sym(s.allNames.number(name))
	}
	return s.heldName(name)
}

func (h *heldSymbols) heldName(name string) Sym {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.names[name]
}

// Name returns the name of id, or "" for 0. id may come from any handle that is still reachable.
func (s *Symbols) Name(id Sym) string {
	name := s.allNames.key(uint32(id))
	runtime.KeepAlive(s)
	return name
}

// InternShape returns the ID of sh and adds it if necessary. s must have interned the names in sh.
func (s *Symbols) InternShape(sh Shape) ShapeID {
	if id := s.heldShape(sh); id != 0 {
		return id
	}
	defer runtime.KeepAlive(s)
	s.mu.Lock()
	defer s.mu.Unlock()
	if id, ok := s.shapes[sh]; ok {
		return id
	}
	if s.shapes == nil {
		s.shapes = map[Shape]ShapeID{}
	}
	id := ShapeID(s.allShapes.acquire(sh))
	s.shapes[sh] = id
	return id
}

// LookupShape returns the ID of sh, or 0 if s has not interned it.
func (s *Symbols) LookupShape(sh Shape) ShapeID {
	if s.isStoreWide {
		return ShapeID(s.allShapes.number(sh))
	}
	return s.heldShape(sh)
}

func (h *heldSymbols) heldShape(sh Shape) ShapeID {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.shapes[sh]
}

// Shape returns the shape of id, or the zero Shape for 0. id may come from any handle that is still
// reachable.
func (s *Symbols) Shape(id ShapeID) Shape {
	sh := s.allShapes.key(uint32(id))
	runtime.KeepAlive(s)
	return sh
}
