package graph

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Limits bound the work of one query. A field that is zero selects its default.
type Limits struct {
	// Depth limits the steps from object to object along one path. The default is DefaultDepth, and
	// the value must not exceed MaxDepth.
	Depth int
	// Reads limits the lookups in the store plus the tuples that are read. The default is 20,000,000.
	Reads int
	// Contextual limits the number of contextual tuples. The default is 1,000.
	Contextual int
	// List limits the reads of a whole list. The default is 20,000,000.
	List int
}

const (
	// DefaultDepth is the default depth limit.
	DefaultDepth = 50
	// MaxDepth is the highest allowed depth limit. It is a quarter of maxNested, so a walk at this depth can
	// still have four nested programs per object.
	MaxDepth = 500
)

// defaultReads is the default for both Limits.Reads and Limits.List. With equal limits, any result that a
// list can decide can also be checked on its own.
const defaultReads = 20_000_000

var defaultLimits = Limits{Depth: DefaultDepth, Reads: defaultReads, Contextual: 1000, List: defaultReads}

func (l Limits) withDefaults() Limits {
	if l == (Limits{}) {
		return defaultLimits
	}
	d := &defaultLimits
	return Limits{
		Depth:      cmp.Or(l.Depth, d.Depth),
		Reads:      cmp.Or(l.Reads, d.Reads),
		Contextual: cmp.Or(l.Contextual, d.Contextual),
		List:       cmp.Or(l.List, d.List),
	}
}

// Query asks whether any of the subjects has the permission on the object.
type Query struct {
	Object tuple.Object
	// Permission is the name of a relation or a permission.
	Permission string
	// Subjects must not be empty. Typically it holds a user and groups that the user is known to be in.
	Subjects []tuple.Subject
	// Context holds the values of caveat parameters, in the form that tuple.DecodeContext returns.
	Context map[string]any
	// Contextual holds tuples that exist only for this query. They replace stored tuples with the
	// same key.
	Contextual []tuple.Tuple
	// Shared, if set, holds Contextual and Overrides in already resolved form. It must come from
	// ShareContextual with the same graph and view.
	Shared *SharedContextual
	// Overrides temporarily add or hide tuples. A tuple key may occur only once across Contextual and
	// Overrides.
	Overrides []Override
	// Now is the time against which expiries are compared, in Unix nanoseconds.
	Now    int64
	Limits Limits
	// Scheduler shares the CPU with other queries. If it is nil, the query never waits.
	Scheduler Scheduler
}

// A Scheduler lets a long query yield to other queries. Only the query's goroutine calls it.
type Scheduler interface {
	// Pause is called every few hundred reads and before other long steps, and may block while other queries run. If it returns
	// an error, the query ends with that error. Once ctx has ended, it must return the cause.
	Pause(ctx context.Context) error

	// Acquire is called before work that cannot be interrupted and may take up to 100 ms. It may block until
	// such work is allowed to run. If it returns an error, the query ends.
	Acquire(ctx context.Context) error
}

// ResolvedSubject is a subject whose names have been replaced by numbers.
type ResolvedSubject struct {
	// Type is the index of the subject's type in the graph.
	Type int32
	// Program identifies the relation of a userset. It is -1 for a plain subject.
	Program int32
	// ID may be 0 if no tuple names the subject and it is not the object of the query.
	ID store.ObjectID

	// wildcardID is the ID of the wildcard of the subject's type, or 0 if no tuple names it.
	wildcardID store.ObjectID
}

// idForShape returns the subject ID under which s would appear in a tuple of shape sh.
func (s *ResolvedSubject) idForShape(sh *shape) store.ObjectID {
	if sh.form == wildcard {
		return s.wildcardID
	}
	return s.ID
}

// isBefore reports whether s sorts before o: by type, then by program, then by ID.
func (s *ResolvedSubject) isBefore(o *ResolvedSubject) bool {
	if s.Type != o.Type {
		return s.Type < o.Type
	}
	return s.Program < o.Program || (s.Program == o.Program && s.ID < o.ID)
}

// maxInline is the number of subjects that a Resolved holds without an allocation.
const maxInline = 6

// Resolved is a query whose names have been replaced by numbers. The numbers are valid only for
// the graph that resolved the query, and for views with the same store.View.Generation.
type Resolved struct {
	// Program identifies the relation or permission to check.
	Program int32
	Object  store.ObjectID
	// n is the number of elements in use in the inline array.
	n int32
	// isSpilled is true if the overflow, contextual or locals field may be in use. Most queries need none of
	// them, so this flag saves reading and clearing them.
	isSpilled bool
	inline    [maxInline]ResolvedSubject
	Context   map[string]any
	Now       int64
	Scheduler Scheduler
	limits    Limits

	// overflow holds all subjects if there are more than maxInline.
	overflow []ResolvedSubject
	// contextual is nil if the query has neither contextual tuples nor overrides.
	contextual *contextual
	locals     locals
}

// Subjects returns the subjects, sorted and without duplicates. The slice is valid as long as
// r is.
func (r *Resolved) Subjects() []ResolvedSubject {
	if r.isSpilled && r.overflow != nil {
		return r.overflow
	}
	return r.inline[:r.n]
}

// IsStored reports whether r refers only to stored data: it has no contextual tuples, no overrides and no
// temporary IDs for unknown objects. Only then are its IDs comparable across queries.
func (r *Resolved) IsStored() bool { return !r.isSpilled || (r.locals.n == 0 && r.contextual == nil) }

// local returns the local ID of o, and assigns one if o has none yet.
func (r *Resolved) local(o tuple.Object) store.ObjectID {
	r.isSpilled = true
	return r.locals.add(o)
}

// idOf returns the ID of o. If the store does not know o, it assigns a local ID. An object keeps its local ID
// even if a concurrent write later adds it to the store, so that it never has two IDs in one query.
func (r *Resolved) idOf(v store.View, sym store.Sym, o tuple.Object) store.ObjectID {
	if r.isSpilled {
		if n := r.locals.find(o); n != 0 {
			return n
		}
	}
	if n := v.FindObject(sym, o.ID); n != 0 {
		return n
	}
	return r.local(o)
}

// Resolve replaces the names in q by numbers. The error is a *schema.UnknownNameError, a
// *tuple.FieldError, a *ContextualError, a *LimitError, or an error of q.Scheduler.
func (g *Graph) Resolve(ctx context.Context, v store.View, q *Query) (r Resolved, err error) {
	var keys [1 + maxInline]store.ObjectKey
	var ids [1 + maxInline]store.ObjectID
	n := g.seek(&v, q, &r, keys[:])
	v.FindObjects(keys[:n], ids[:n])
	if n == 0 || !g.finishResolve(&v, q, &r, ids[:n]) {
		r, err = g.resolve(ctx, v, q)
	}
	return r, err
}

// resolveBatch is the largest number of names that ResolveAll looks up together.
const resolveBatch = 32

// ResolveAll resolves each query qs[i] and stores the result in out[i] and errs[i]. It is much
// faster than many calls of Resolve, because it looks up names together. out and errs must have the
// length of qs. out[i] is undefined if errs[i] is not nil.
func (g *Graph) ResolveAll(ctx context.Context, v store.View, qs []Query, out []Resolved, errs []error) {
	for len(qs) > 0 {
		n := g.resolveChunk(ctx, &v, qs, out, errs)
		qs, out, errs = qs[n:], out[n:], errs[n:]
	}
}

// Limits returns the limits that the query was resolved with.
func (r *Resolved) Limits() Limits { return r.limits }

// resolveChunk resolves as many of the leading queries as fit into one batch of lookups. It returns the
// number of queries resolved.
func (g *Graph) resolveChunk(ctx context.Context, v *store.View, qs []Query, out []Resolved, errs []error) int {
	var (
		keys [resolveBatch]store.ObjectKey
		ids  [resolveBatch]store.ObjectID
		ends [resolveBatch / 2]int // ends[i] is the index after the last key of query i
		used int
		n    int
	)
	for n < len(ends) && n < len(qs) {
		// The first query is always taken, so that every call makes progress.
		if n > 0 && used+1+len(qs[n].Subjects) > len(keys) {
			break
		}
		used += g.seek(v, &qs[n], &out[n], keys[used:])
		ends[n] = used
		n++
	}

	v.FindObjects(keys[:used], ids[:used])

	begin := 0
	for i, end := range ends[:n] {
		errs[i] = nil
		if begin == end || !g.finishResolve(v, &qs[i], &out[i], ids[begin:end]) {
			out[i], errs[i] = g.resolve(ctx, *v, &qs[i])
		}
		begin = end
	}
	return n
}

// seek starts the fast path for resolving a query. It prepares one lookup key for the object, followed by one for
// each subject, and returns the number of keys. Any earlier query in resolved is overwritten.
//
// The fast path handles only ordinary queries, which have few subjects, no contextual tuples, and only names
// that the schema defines. For any other query, seek returns 0 and the caller must call g.resolve.
func (g *Graph) seek(view *store.View, query *Query, resolved *Resolved, keys []store.ObjectKey) int {
	subjectCount := len(query.Subjects)
	if subjectCount == 0 || subjectCount > min(maxInline, len(keys)-1) || query.hasContextual() || query.Object.ID == tuple.Wildcard {
		return 0
	}

	typ, ok := g.typeIndex[query.Object.Type]
	if !ok {
		return 0
	}
	program, ok := g.types[typ].relations[query.Permission]
	if !ok {
		return 0
	}

	view.Seek(&keys[0], g.types[typ].sym, query.Object.ID)
	if resolved.isSpilled {
		*resolved = Resolved{}
	}

	for i := range query.Subjects {
		s := &query.Subjects[i]
		out := &resolved.inline[i]
		if i > 0 && s.Type == query.Subjects[i-1].Type {
			out.Type = resolved.inline[i-1].Type
		} else {
			out.Type, ok = g.typeIndex[s.Type]
			if !ok {
				return 0
			}
		}

		out.Program = -1
		out.wildcardID = 0
		if s.Relation != "" && s.Relation != tuple.NonUserset {
			out.Program, ok = g.types[out.Type].relations[s.Relation]
			if !ok {
				return 0
			}
		}

		if s.IsWildcard() {
			return 0
		}
		view.Seek(&keys[i+1], g.types[out.Type].sym, s.ID)
	}

	// The fields are set one by one, because overwriting all of resolved would cost as much as the lookups.
	resolved.Program = program
	resolved.n = int32(subjectCount)
	resolved.Context = query.Context
	resolved.Now = query.Now
	resolved.Scheduler = query.Scheduler
	resolved.limits = query.Limits.withDefaults()
	return subjectCount + 1
}

// finishResolve completes the fast path that g.seek started, using the IDs that were looked up. A subject
// that is not stored gets ID 0.
//
// It returns false if the caller must fall back to g.resolve. This happens if a subject may be invalid. It
// also happens if the object is not stored, because the object might also be one of the subjects, and the two
// would need the same local ID.
func (g *Graph) finishResolve(v *store.View, q *Query, r *Resolved, ids []store.ObjectID) bool {
	if ids[0] == 0 {
		return false
	}
	r.Object = ids[0]

	subjects := r.inline[:r.n]
	inOrder := true
	for i := range subjects {
		s := &subjects[i]
		s.ID = ids[1+i]
		if s.ID == 0 && (q.Subjects[i].Relation == tuple.NonUserset || !tuple.ValidID(q.Subjects[i].ID)) {
			return false
		}
		if s.Program < 0 && g.types[s.Type].wildcards {
			s.wildcardID = g.wildcardID(*v, s.Type, r)
		}
		inOrder = inOrder && (i == 0 || subjects[i-1].isBefore(s))
	}

	if !inOrder {
		unordered := r.inline
		n := r.n
		r.n = 0
		for _, s := range unordered[:n] {
			r.addSubject(s)
		}
	}
	return true
}

// resolve is the slow path of Resolve. It looks up one name at a time, handles any query, and returns a
// descriptive error for an invalid one.
func (g *Graph) resolve(ctx context.Context, v store.View, q *Query) (Resolved, error) {
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	if err := g.resolveObject(ctx, v, q, &r); err != nil {
		return r, g.withSwapHint(err, q.Object.ID, q.Subjects...)
	}
	return r, g.resolveSubjects(v, q.Subjects, &r)
}

// resolveObject resolves everything except the subjects.
func (g *Graph) resolveObject(ctx context.Context, v store.View, q *Query, r *Resolved) error {
	typ, err := g.resolvePermission(q.Object.Type, q.Permission, r)
	if err != nil {
		return err
	}
	if q.Shared != nil {
		return q.Shared.resolveObject(v, g.types[typ].sym, q.Object, r)
	}

	r.Object = v.FindObject(g.types[typ].sym, q.Object.ID)
	if r.Object == 0 || q.Object.ID == tuple.Wildcard {
		if err := q.Object.Validate("object"); err != nil {
			return err
		}
		r.Object = r.local(q.Object)
	}

	if q.hasContextual() {
		return g.resolveContextual(ctx, v, q, r)
	}
	return nil
}

// resolvePermission looks up a permission by name and stores its program in r. It returns the index of the
// object type.
func (g *Graph) resolvePermission(typ, permission string, r *Resolved) (int32, error) {
	t, ok := g.typeIndex[typ]
	if !ok {
		return 0, &schema.UnknownNameError{Field: "object.type", Value: typ, Hint: g.schema.SuggestType(typ)}
	}
	r.Program, ok = g.types[t].relations[permission]
	if !ok {
		return 0, g.unknownRelation(permissionField, t, permission)
	}
	return t, nil
}

func (g *Graph) resolveSubjects(v store.View, subjects []tuple.Subject, r *Resolved) error {
	if len(subjects) == 0 {
		return &tuple.FieldError{Field: "subject", Value: "", Hint: "a check needs at least one subject, for example user:ann"}
	}
	for i := range subjects {
		s, err := g.resolveSubject(v, &subjects[i], r)
		if err != nil {
			return err
		}
		r.addSubject(s)
	}
	return nil
}

func (g *Graph) resolveSubject(v store.View, s *tuple.Subject, r *Resolved) (ResolvedSubject, error) {
	if s.IsWildcard() {
		return ResolvedSubject{}, &tuple.FieldError{Field: "subject.id", Value: s.ID, Hint: "a wildcard cannot be the subject of a check"}
	}
	out, err := g.resolveKind(s.Type, s.Relation)
	if err != nil {
		return out, err
	}
	out.ID = r.idOf(v, g.types[out.Type].sym, s.Object())
	if isLocal(out.ID) {
		if err := s.Validate("subject"); err != nil {
			return out, err
		}
	}
	if out.Program < 0 {
		out.wildcardID = g.wildcardID(v, out.Type, r)
	}
	return out, nil
}

// resolveKind resolves the type and the relation of a subject. The result has no ID yet.
func (g *Graph) resolveKind(typ, relation string) (ResolvedSubject, error) {
	out := ResolvedSubject{Program: -1}
	var ok bool
	out.Type, ok = g.typeIndex[typ]
	if !ok {
		return out, &schema.UnknownNameError{Field: "subject.type", Value: typ, Hint: g.schema.SuggestType(typ)}
	}
	if relation != "" && relation != tuple.NonUserset {
		out.Program, ok = g.types[out.Type].relations[relation]
		if !ok {
			return out, g.unknownRelation("subject.relation", out.Type, relation)
		}
	}
	return out, nil
}

// wildcardID returns the ID of the wildcard of a type, or 0 if no tuple can name that wildcard.
func (g *Graph) wildcardID(v store.View, typ int32, r *Resolved) store.ObjectID {
	t := &g.types[typ]
	switch {
	case !t.wildcards:
		return 0
	case r.contextual != nil:
		return r.idOf(v, t.sym, tuple.Object{Type: t.name, ID: tuple.Wildcard})
	}
	return v.FindObject(t.sym, tuple.Wildcard)
}

// addSubject inserts s in order, unless it is a duplicate.
func (r *Resolved) addSubject(s ResolvedSubject) {
	subjects := r.Subjects()
	i := len(subjects)
	for i > 0 && s.isBefore(&subjects[i-1]) {
		i--
	}
	if i > 0 && s == subjects[i-1] {
		return
	}
	switch {
	case r.overflow != nil || int(r.n) == len(r.inline):
		r.isSpilled = true
		r.overflow = append(append(append([]ResolvedSubject(nil), subjects[:i]...), s), subjects[i:]...)
	default:
		copy(r.inline[i+1:], r.inline[i:r.n])
		r.inline[i] = s
		r.n++
	}
}
