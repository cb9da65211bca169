package store

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/tuple"
)

// Acyclic relations form a hierarchy, such as folders and their parents. Each is a single relation, so an
// object has at most one parent in it. Following them from object to subject, in any combination, must never
// lead back to the start. A new cycle must contain a new tuple, so it is enough to search upward from each
// new tuple.

const (
	// MaxFollowed limits how many tuples the cycle check follows upward, starting from a new tuple. The new
	// tuple counts toward the limit.
	MaxFollowed = 1000
	// MaxFollowedObjects limits how many objects Apply visits while it checks one command for cycles. An
	// object with many acyclic relations is slower to visit, so it counts one extra time for every
	// relationsPerObject of them.
	MaxFollowedObjects = 200_000
	relationsPerObject = 8
	// A command's cycle check may visit freeFollowedObjects objects, plus followedPerTuple for each new
	// tuple, but no more than MaxFollowedObjects. The fixed allowance is enough for any single tuple. The
	// per-tuple allowance lets a large batch write to trees that are 20 levels deep. Syncs need this because
	// they cannot split their batches.
	freeFollowedObjects = 5000
	followedPerTuple    = 20
	// maxAncestors limits the number of objects that an ancestry caches. The cache is cleared when it grows
	// larger. The limit exceeds MaxFollowedObjects, because a small cache could make Apply look up the same
	// few objects over and over.
	maxAncestors = 1 << 18

	// acyclicMark is the prefix of the lines in SingleRelations that declare a relation acyclic. It cannot be
	// confused with the start of a type name.
	acyclicMark = "^"
)

// IsAcyclic reports whether a relation of a type is acyclic.
func (s SingleRelations) IsAcyclic(typ, relation string) bool {
	return s.Has(acyclicMark+typ, relation)
}

// HasAcyclic reports whether any relation is acyclic.
func (s SingleRelations) HasAcyclic() bool { return len(s.linesWith([]byte(acyclicMark), 1)) > 0 }

// AcyclicOf returns the sorted names of the acyclic relations of a type.
func (s SingleRelations) AcyclicOf(typ string) []string {
	return s.linesWith([]byte(acyclicMark+typ+"#"), len(s))
}

// linesWith returns up to limit lines that begin with prefix, with the prefix removed.
func (s SingleRelations) linesWith(prefix []byte, limit int) (rests []string) {
	for line := range bytes.Lines(s[s.search(prefix):]) {
		if len(rests) == limit || !bytes.HasPrefix(line, prefix) {
			break
		}
		rests = append(rests, string(line[len(prefix):len(line)-1]))
	}
	return rests
}

// An ancestry detects cycles by following acyclic relations from an object to its ancestors. It caches each
// object's parents, because the tuples of one write tend to share ancestors. K is the type that identifies an
// object.
type ancestry[K comparable] struct {
	// appendParents appends an object's parents, which are its subjects in the acyclic relations. The order
	// of the parents decides whether a search finds a cycle before it hits its limit. To keep the outcome
	// deterministic, that order must depend only on the relation names.
	appendParents func(parents []K, object K) []K
	known         map[K]*ancestor[K]
	// searches counts the cycle searches. lookups counts the calls to appendParents. For a slow lookup,
	// appendParents may add an extra charge to this count.
	searches, lookups int
	// stack and buffer are scratch space that searches reuse.
	stack  []*ancestor[K]
	buffer []K
}

type ancestor[K comparable] struct {
	object K
	// parents is valid only if isLoaded is true. Most objects have a single parent, so the slice starts out
	// backed by the inline array, which avoids an allocation.
	parents  []*ancestor[K]
	inline   [1]*ancestor[K]
	isLoaded bool
	// search identifies the last search that visited the object.
	search int
}

// follow checks whether a tuple from object to subject would create a cycle, by visiting all ancestors of
// subject. It returns the number of tuples that it followed, and OK, CodeCycle or CodeTooDeep.
func (a *ancestry[K]) follow(object, subject K) (followed int, code Code) {
	if a.known == nil || len(a.known) > maxAncestors {
		a.known = map[K]*ancestor[K]{}
	}

	a.searches++
	a.stack = append(a.stack[:0], a.ancestorOf(subject))
	for len(a.stack) > 0 {
		top := a.stack[len(a.stack)-1]
		a.stack = a.stack[:len(a.stack)-1]
		followed++
		switch {
		case followed > MaxFollowed:
			return followed, CodeTooDeep
		case top.object == object:
			return followed, CodeCycle
		case top.search != a.searches:
			top.search = a.searches
			a.stack = append(a.stack, a.parentsOf(top)...)
		}
	}
	return followed, OK
}

func (a *ancestry[K]) ancestorOf(object K) *ancestor[K] {
	n := a.known[object]
	if n == nil {
		n = &ancestor[K]{object: object}
		a.known[object] = n
	}
	return n
}

func (a *ancestry[K]) parentsOf(n *ancestor[K]) []*ancestor[K] {
	if !n.isLoaded {
		a.lookups++
		a.buffer = a.appendParents(a.buffer[:0], n.object)
		n.parents = n.inline[:0]
		n.isLoaded = true
		for _, parent := range a.buffer {
			n.parents = append(n.parents, a.ancestorOf(parent))
		}
	}
	return n.parents
}

// A Hierarchy predicts whether Apply would accept changes to acyclic relations, without writing them. It
// ignores tuples of other relations, and assumes that an object has at most one tuple in each relation.
type Hierarchy struct {
	ancestry[tuple.Object]
	single SingleRelations
	stored func(object tuple.Object, relation string) tuple.Object
	// changed holds the pending changes. It maps an object and relation to the new parent. The zero object
	// means that the parent was deleted.
	changed map[tuple.Key]tuple.Object
	// relations caches the results of AcyclicOf.
	relations map[string][]string
}

// NewHierarchy returns a Hierarchy with no pending changes. The Hierarchy calls stored to look up an object's
// existing parent. That function must return the zero object if there is no parent. It may be nil if no
// object has a parent yet.
func NewHierarchy(single SingleRelations, stored func(object tuple.Object, relation string) tuple.Object) *Hierarchy {
	if stored == nil {
		stored = func(tuple.Object, string) tuple.Object { return tuple.Object{} }
	}
	h := &Hierarchy{single: single, stored: stored, changed: map[tuple.Key]tuple.Object{}, relations: map[string][]string{}}
	h.appendParents = func(parents []tuple.Object, object tuple.Object) []tuple.Object {
		for _, relation := range h.Relations(object.Type) {
			if parent := h.Parent(object, relation); parent != (tuple.Object{}) {
				parents = append(parents, parent)
			}
		}
		return parents
	}
	return h
}

// Relations returns the names of the acyclic relations of a type.
func (h *Hierarchy) Relations(typ string) []string {
	relations, isKnown := h.relations[typ]
	if !isKnown {
		relations = h.single.AcyclicOf(typ)
		h.relations[typ] = relations
	}
	return relations
}

func (h *Hierarchy) covers(t tuple.Tuple) bool {
	return slices.Contains(h.Relations(t.Object.Type), t.Relation)
}

// Parent returns an object's parent in an acyclic relation, with the changes applied. It returns the zero
// object if there is no parent.
func (h *Hierarchy) Parent(object tuple.Object, relation string) tuple.Object {
	if parent, isChanged := h.changed[tuple.Key{Object: object, Relation: relation}]; isChanged {
		return parent
	}
	return h.stored(object, relation)
}

// Put adds t to the hierarchy. Its subject replaces the object's previous parent in that relation.
func (h *Hierarchy) Put(t tuple.Tuple) {
	if h.covers(t) {
		h.set(t, t.Subject.Object())
	}
}

// Delete removes t from the hierarchy. It does nothing unless t's subject is the current parent.
func (h *Hierarchy) Delete(t tuple.Tuple) {
	if h.covers(t) && t.Subject.Relation == "" && h.Parent(t.Object, t.Relation) == t.Subject.Object() {
		h.set(t, tuple.Object{})
	}
}

func (h *Hierarchy) set(t tuple.Tuple, parent tuple.Object) {
	h.changed[tuple.Key{Object: t.Object, Relation: t.Relation}] = parent
	if n := h.known[t.Object]; n != nil {
		n.isLoaded = false
	}
}

// Follow checks whether t would create a cycle, whether or not Put has been called for it. It returns the
// number of tuples that it followed upward from t, and OK, CodeCycle or CodeTooDeep.
func (h *Hierarchy) Follow(t tuple.Tuple) (followed int, code Code) {
	if !h.covers(t) {
		return 0, OK
	}
	return h.follow(t.Object, t.Subject.Object())
}

// checkAcyclic finds the first update that Apply would reject at v because of an acyclic relation. It returns
// the update's index and the code of the failure.
func (v View) checkAcyclic(updates []Update, pause func() error) (index int, code Code, err error) {
	stored := func(object tuple.Object, relation string) tuple.Object {
		// rival finds a tuple with the same object and relation but a different subject. Passing the zero
		// subject makes it match any subject.
		t, _, scanErr := v.rival(tuple.Tuple{Object: object, Relation: relation}, pause)
		err = cmp.Or(err, scanErr)
		return t.Subject.Object()
	}

	h := NewHierarchy(v.SingleRelations(), stored)
	for i := range updates {
		if u := &updates[i]; u.Op == OpDelete {
			h.Delete(u.Tuple)
		} else {
			h.Put(u.Tuple)
		}
	}

	for i := range updates {
		u := &updates[i]
		if u.Op == OpDelete || !h.covers(u.Tuple) || stored(u.Tuple.Object, u.Tuple.Relation) == u.Tuple.Subject.Object() {
			continue
		}
		_, code = h.Follow(u.Tuple)
		if err == nil {
			err = pause()
		}
		if code != OK || err != nil {
			return i, code, err
		}
	}
	return 0, OK, err
}

// NotAcyclic searches v for a cycle in the acyclic relations, and returns one tuple of the cycle. Each object
// in v must already have at most one subject in each of these relations. The since and pause arguments are
// the same as for NotSingle.
//
// Unlike Apply, NotAcyclic has no depth limit, because moving objects to new parents can make a chain
// arbitrarily long.
func (v View) NotAcyclic(single SingleRelations, since uint64, pause func() error) (found tuple.Tuple, isFound bool, err error) {
	s := &cycleSearch{view: v, single: single, pause: pause}
	for t, err := range v.inRelations(single.IsAcyclic, v.lastRefAt(since), pause) {
		if err == nil {
			found, isFound, err = s.from(v.FindObject(v.g.syms.Lookup(t.Object.Type), t.Object.ID))
		}
		if isFound || err != nil {
			return found, isFound, err
		}
	}
	return found, false, nil
}

// A cycleSearch is a depth-first search for cycles that follows parent links. It visits each object only
// once, even if it is run from several starting points.
type cycleSearch struct {
	view   View
	single SingleRelations
	pause  func() error
	// An object is added to entered when its visit begins, and to left when its visit ends. In between, the
	// object is on the current path.
	entered, left objectBits
	// stack holds the objects on the current path and the objects that are waiting to be visited.
	stack []ObjectID
	steps uint32
}

// from searches the ancestors of object, and returns a tuple that closes a cycle if it finds one.
func (s *cycleSearch) from(object ObjectID) (found tuple.Tuple, isFound bool, err error) {
	g := s.view.g
	for s.stack = append(s.stack[:0], object); len(s.stack) > 0; {
		s.steps++
		if err := pauseAt(s.steps, s.pause); err != nil {
			return found, false, err
		}

		top := s.stack[len(s.stack)-1]
		if s.entered.has(top) {
			s.left.add(top)
			s.stack = s.stack[:len(s.stack)-1]
			continue
		}

		s.entered.add(top)
		sym, _ := g.objectName(top)
		typ := g.syms.Name(sym)
		for _, shape := range g.tupleSetsOf(top, forward, tuple.Filter{Type: typ}) {
			it := s.view.Forward(top, shape)
			if !s.single.IsAcyclic(typ, g.syms.Name(g.syms.Shape(shape).Relation)) || !it.Next() {
				continue
			}
			if parent := it.Version().Subject; !s.entered.has(parent) {
				s.stack = append(s.stack, parent)
			} else if !s.left.has(parent) {
				return s.view.Tuple(it.Version()), true, nil
			}
		}
	}
	return found, false, nil
}

// objectBits is a bit set of object IDs.
type objectBits []uint64

func (b *objectBits) has(id ObjectID) bool {
	return int(id/64) < len(*b) && (*b)[id/64]&(1<<(id%64)) != 0
}

func (b *objectBits) add(id ObjectID) {
	for int(id/64) >= len(*b) {
		*b = append(*b, 0)
	}
	(*b)[id/64] |= 1 << (id % 64)
}

// A liveHierarchy checks a command for cycles during Apply. Unlike Hierarchy, it works with object IDs and
// uses the live index, so it never scans dead versions.
type liveHierarchy struct {
	ancestry[ObjectID]
	g      *generation
	single SingleRelations
	// changed holds the command's changes. It maps an object and relation to the new parent, or to 0 if the
	// command deletes the parent.
	changed map[objectRelation]ObjectID
	// newIDs assigns temporary IDs to objects that the store does not know yet. newTypes holds the types of
	// those objects.
	newIDs   map[tuple.Object]ObjectID
	newTypes []*liveType
	// byName and bySym cache the types seen so far.
	byName map[string]*liveType
	bySym  map[Sym]*liveType
}

// A liveType lists the acyclic relations of one object type, sorted by name.
type liveType struct {
	sym       Sym
	relations []string
	// relationSyms has the symbol of each relation, or 0 if the store does not know it.
	relationSyms []Sym
}

// An objectRelation identifies one acyclic relation of one object. The relation is an index into
// liveType.relations.
type objectRelation struct {
	object   ObjectID
	relation uint32
}

// newObject is the bit that marks the temporary IDs in liveHierarchy.newIDs. The store never assigns an ID
// that high.
const newObject ObjectID = 1 << 31

func newLiveHierarchy(g *generation, single SingleRelations) *liveHierarchy {
	h := &liveHierarchy{
		g:       g,
		single:  single,
		changed: map[objectRelation]ObjectID{},
		newIDs:  map[tuple.Object]ObjectID{},
		byName:  map[string]*liveType{},
		bySym:   map[Sym]*liveType{},
	}
	h.appendParents = h.appendLiveParents
	return h
}

func (h *liveHierarchy) idOf(o tuple.Object) ObjectID {
	typ := h.typeNamed(o.Type)
	if id := h.g.lookupObject(typ.sym, o.ID); id != 0 {
		return id
	}
	id := h.newIDs[o]
	if id == 0 {
		id = newObject | ObjectID(len(h.newTypes))
		h.newIDs[o] = id
		h.newTypes = append(h.newTypes, typ)
	}
	return id
}

func (h *liveHierarchy) typeNamed(name string) *liveType {
	typ := h.byName[name]
	if typ == nil {
		typ = &liveType{sym: h.g.syms.Lookup(name), relations: h.single.AcyclicOf(name)}
		for _, relation := range typ.relations {
			typ.relationSyms = append(typ.relationSyms, h.g.syms.Lookup(relation))
		}
		h.byName[name] = typ
	}
	return typ
}

func (h *liveHierarchy) typeOf(object ObjectID) *liveType {
	if object&newObject != 0 {
		return h.newTypes[object&^newObject]
	}
	sym, _ := h.g.objectName(object)
	typ := h.bySym[sym]
	if typ == nil {
		typ = h.typeNamed(h.g.syms.Name(sym))
		h.bySym[sym] = typ
	}
	return typ
}

func (h *liveHierarchy) appendLiveParents(parents []ObjectID, object ObjectID) []ObjectID {
	typ := h.typeOf(object)
	h.lookups += len(typ.relations) / relationsPerObject
	for i := range typ.relations {
		key := objectRelation{object, uint32(i)}
		parent, isChanged := h.changed[key]
		if !isChanged {
			parent = h.stored(typ, key)
		}
		if parent != 0 {
			parents = append(parents, parent)
		}
	}
	return parents
}

// stored returns the parent that is currently stored for key, or 0 if there is none. typ is the type of key's
// object.
func (h *liveHierarchy) stored(typ *liveType, key objectRelation) (subject ObjectID) {
	h.g.steps++
	shapes := shapeFilter{typ: typ.sym, relation: typ.relationSyms[key.relation]}
	if key.object&newObject != 0 || shapes.relation == 0 {
		return 0
	}
	search := liveSearch{g: h.g, shapes: shapes, object: key.object}
	search.each(func(ref uint32) bool {
		subject = h.g.versions.at(ref).subject
		return false
	})
	return subject
}

// checkAcyclic returns a failed outcome if an update would violate an acyclic relation. The command must have
// passed checkSingle. Tuples that already exist are skipped. This lets a retried write succeed even if the
// hierarchy has changed in the meantime.
func (a *applier) checkAcyclic(g *generation, command *Command) Outcome {
	single := a.singleAfter(g, command)
	if len(single) == 0 || !single.HasAcyclic() {
		return Outcome{}
	}

	// Skip the check for replicas and restores. They receive the tuples in different batches than the
	// original writes used, so they could exceed a limit on valid data. A restore is instead verified with
	// NotAcyclic at the end.
	if a.store.opts.IsReplica || tenantname.Name(command.Tenant).IsRestoring() {
		return Outcome{}
	}

	type newTuple struct {
		index           int
		object, subject ObjectID
	}
	var added []newTuple
	h := newLiveHierarchy(g, single)
	for i := range command.Updates {
		u := &command.Updates[i]
		typ := h.typeNamed(u.Tuple.Object.Type)
		relation := slices.Index(typ.relations, u.Tuple.Relation)
		if u.Tuple.Subject.Relation != "" || relation < 0 {
			continue
		}

		key := objectRelation{h.idOf(u.Tuple.Object), uint32(relation)}
		subject := h.idOf(u.Tuple.Subject.Object())
		isStored := h.stored(typ, key) == subject
		_, isChanged := h.changed[key]
		switch {
		case u.Op == OpDelete && isStored && !isChanged:
			h.changed[key] = 0
		case u.Op != OpDelete && !isStored:
			h.changed[key] = subject
			added = append(added, newTuple{i, key.object, subject})
		}
	}

	maxLookups := min(freeFollowedObjects+followedPerTuple*len(added), MaxFollowedObjects)
	for _, t := range added {
		_, code := h.follow(t.object, t.subject)
		if code == OK && h.lookups > maxLookups {
			code = CodeTooManyFollowed
		}
		if code != OK {
			return a.fail(code, t.index, command.Updates[t.index].Tuple.Key().String())
		}
	}
	return Outcome{}
}

// acyclicSince reports a violation if a recently written tuple is part of a cycle. It checks the tuples that
// are newer than the given revision, which are the versions with ref > after. ok is false if the search
// exceeds MaxFollowedObjects.
func (g *generation) acyclicSince(single SingleRelations, after uint32, since uint64) (violation string, ok bool) {
	h := newLiveHierarchy(g, single)
	newest := View{g: g, rev: newestRevision, limit: g.versions.len()}
	for t := range newest.inRelations(single.IsAcyclic, after, pace.Never) { //nolint:errcheck // a scan that never pauses has no error
		if _, code := h.follow(h.idOf(t.Object), h.idOf(t.Subject.Object())); code != OK {
			return fmt.Sprintf("%s was written after revision %d", t.Key(), since), true
		}
		if h.lookups > MaxFollowedObjects {
			return "", false
		}
	}
	return "", true
}
