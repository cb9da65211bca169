package graph

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Limits bound the work of one question. Zero means the default.
type Limits struct {
	Depth      int // steps from object to object along one path; default 50, at most MaxDepth
	Reads      int // lookups and tuples read; default 1,000,000
	Contextual int // contextual tuples; default 100
	List       int // lookups and tuples read for a whole list; default 20,000,000
}

const (
	// DefaultDepth is the default depth limit.
	DefaultDepth = 50
	// MaxDepth is the highest depth limit. It leaves four programs in progress for each
	// object; see maxNested.
	MaxDepth = 500
)

// These are the defaults of Limits.Reads and Limits.List.
const (
	defaultReads     = 1_000_000
	defaultListReads = 20_000_000
)

var defaultLimits = Limits{Depth: DefaultDepth, Reads: defaultReads, Contextual: 100, List: defaultListReads}

func (l Limits) withDefaults() Limits {
	if l == (Limits{}) {
		return defaultLimits
	}
	d := &defaultLimits
	return Limits{cmp.Or(l.Depth, d.Depth), cmp.Or(l.Reads, d.Reads), cmp.Or(l.Contextual, d.Contextual), cmp.Or(l.List, d.List)}
}

// Question asks whether any of the subjects has the permission on the object.
type Question struct {
	Object     tuple.Object
	Permission string          // relation or permission
	Subjects   []tuple.Subject // at least one: the caller and the groups that it is known to be in
	Context    map[string]any  // caveat context, as tuple.DecodeContext returns it
	Contextual []tuple.Tuple   // tuples of this question only; they replace stored ones with the same key
	Now        int64           // Unix nanoseconds
	Limits     Limits
	Scheduler  Scheduler // nil = the question never waits for others

	Overrides []Override
}

// A Scheduler lets other questions use the processor. Only the question's goroutine uses it.
type Scheduler interface {
	// Pause is called every few hundred reads and may wait. The question ends with its error,
	// which is the cause of ctx if that has ended.
	Pause(ctx context.Context) error

	// Acquire is Pause before work that takes up to 100 ms and cannot pause.
	Acquire(ctx context.Context) error
}

// ResolvedSubject is a subject with numbers instead of names.
type ResolvedSubject struct {
	Type    int32          // index of the type in the graph
	Program int32          // of a userset, -1 = the subject itself
	ID      store.ObjectID // 0 = no tuple names it, and it is not the object

	wildcardNode store.ObjectID // the wildcard of the type; 0 = no tuple names it
}

// named returns the node by which tuples of shape sh name s.
func (s *ResolvedSubject) named(sh *shape) store.ObjectID {
	if sh.form == wildcard {
		return s.wildcardNode
	}
	return s.ID
}

// isBefore defines the order of subjects.
func (s *ResolvedSubject) isBefore(o *ResolvedSubject) bool {
	if s.Type != o.Type {
		return s.Type < o.Type
	}
	return s.Program < o.Program || s.Program == o.Program && s.ID < o.ID
}

// maxInline is the number of subjects that a Resolved holds without an allocation.
const maxInline = 6

// Resolved is a question with numbers instead of names. They are valid for one graph and for
// views of one generation.
type Resolved struct {
	Program   int32 // which relation or permission
	Object    store.ObjectID
	n         int32 // of few
	isSpilled bool  // many, contextual or locals is set
	inline    [maxInline]ResolvedSubject
	Context   map[string]any
	Now       int64
	Scheduler Scheduler // as in Question
	limits    Limits

	overflow   []ResolvedSubject // all subjects, if there are more than maxInline
	contextual *contextual       // nil = no contextual tuples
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

// IsStored reports whether all nodes of the question are stored ones, or 0 for subjects that
// no tuple names. Other nodes have a meaning only in this question.
func (r *Resolved) IsStored() bool { return !r.isSpilled || r.locals.n == 0 && r.contextual == nil }

// local returns the local node of o.
func (r *Resolved) local(o tuple.Object) store.ObjectID {
	r.isSpilled = true
	return r.locals.node(o)
}

// node returns the node of o, a local one if no stored tuple names o. A name that has become
// local stays local, because a writer may add it at any time, and a name must have one node.
func (r *Resolved) node(v store.View, sym store.Sym, o tuple.Object) store.ObjectID {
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

// Resolve turns names into numbers. The error is a *schema.UnknownError, a *tuple.FieldError, a
// *ContextualError or a *LimitError.
func (g *Graph) Resolve(v store.View, q *Question) (r Resolved, err error) {
	var keys [1 + maxInline]store.ObjectKey
	var nodes [1 + maxInline]store.ObjectID
	n := g.seek(&v, q, &r, keys[:])
	v.FindObjects(keys[:n], nodes[:n])
	if n == 0 || !g.finishResolve(&v, q, &r, nodes[:n]) {
		r, err = g.resolve(v, q)
	}
	return r, err
}

// resolveBatch is the number of names that are looked up together, of several questions.
const resolveBatch = 32

// ResolveAll is Resolve for each of qs. It is much faster with many questions, because it
// looks up names together. out and errs have the length of qs; out[i] is undefined if errs[i]
// is not nil.
func (g *Graph) ResolveAll(v store.View, qs []Question, out []Resolved, errs []error) {
	for len(qs) > 0 {
		n := g.resolveChunk(&v, qs, out, errs)
		qs, out, errs = qs[n:], out[n:], errs[n:]
	}
}

// Limits returns the limits that the question was resolved with.
func (r *Resolved) Limits() Limits { return r.limits }

// resolveChunk resolves the first questions whose names can be looked up together, and returns
// their number.
func (g *Graph) resolveChunk(v *store.View, qs []Question, out []Resolved, errs []error) int {
	var (
		keys  [resolveBatch]store.ObjectKey
		nodes [resolveBatch]store.ObjectID
		ends  [resolveBatch / 2]int // by question: the end of its keys
		used  int
		n     int
	)
	for n < len(ends) && n < len(qs) && (n == 0 || used+1+len(qs[n].Subjects) <= len(keys)) {
		used += g.seek(v, &qs[n], &out[n], keys[used:])
		ends[n] = used
		n++
	}
	v.FindObjects(keys[:used], nodes[:used])
	begin := 0
	for i, end := range ends[:n] {
		if errs[i] = nil; begin == end || !g.finishResolve(v, &qs[i], &out[i], nodes[begin:end]) {
			out[i], errs[i] = g.resolve(*v, &qs[i])
		}
		begin = end
	}
	return n
}

// seek starts to look up the names of an ordinary question: few subjects, no contextual
// tuples, and types and relations that the schema has. It returns the number of keys: of the
// object, then of the subjects. For other questions it returns 0, and resolve takes over. r is
// a zero value or an earlier question.
func (g *Graph) seek(v *store.View, q *Question, r *Resolved, keys []store.ObjectKey) int {
	n := len(q.Subjects)
	if n == 0 || n > min(maxInline, len(keys)-1) || q.hasContextual() || q.Object.ID == tuple.Wildcard {
		return 0
	}
	typ, ok := g.typeIndex[q.Object.Type]
	if !ok {
		return 0
	}
	program, ok := g.types[typ].relations[q.Permission]
	if !ok {
		return 0
	}
	v.Seek(&keys[0], g.types[typ].sym, q.Object.ID)
	if r.isSpilled {
		*r = Resolved{}
	}
	for i := range q.Subjects {
		s, out := &q.Subjects[i], &r.inline[i]
		if i > 0 && s.Type == q.Subjects[i-1].Type {
			out.Type = r.inline[i-1].Type
		} else if out.Type, ok = g.typeIndex[s.Type]; !ok {
			return 0
		}
		if out.Program, out.wildcardNode = -1, 0; s.Relation != "" && s.Relation != tuple.Plain {
			if out.Program, ok = g.types[out.Type].relations[s.Relation]; !ok {
				return 0
			}
		}
		if s.IsWildcard() {
			return 0
		}
		v.Seek(&keys[i+1], g.types[out.Type].sym, s.ID)
	}
	// The other fields are zero. Setting all of them would cost as much as the names.
	r.Program, r.Context, r.Now, r.Scheduler, r.n, r.limits = program, q.Context, q.Now, q.Scheduler, int32(n), q.Limits.withDefaults()
	return n + 1
}

// finishResolve completes what seek has started, with the nodes of its keys. It reports false if the
// object is not stored. Then the object may be one of the subjects, and the question needs
// local nodes. A subject that is not stored gets node 0: it is not the object, and no tuple
// names it.
func (g *Graph) finishResolve(v *store.View, q *Question, r *Resolved, nodes []store.ObjectID) bool {
	if nodes[0] == 0 {
		return false
	}
	r.Object = nodes[0]
	all, inOrder := r.inline[:r.n], true
	for i := range all {
		s := &all[i]
		if s.ID = nodes[1+i]; s.ID == 0 && (q.Subjects[i].Relation == tuple.Plain || !tuple.ValidID(q.Subjects[i].ID)) {
			return false
		}
		if s.Program < 0 && g.types[s.Type].wildcards {
			s.wildcardNode = g.wildcardNode(*v, s.Type, r)
		}
		inOrder = inOrder && (i == 0 || all[i-1].isBefore(s))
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

// resolve handles all questions, one name at a time, and returns the errors.
func (g *Graph) resolve(v store.View, q *Question) (Resolved, error) {
	r := Resolved{Context: q.Context, Now: q.Now, Scheduler: q.Scheduler, limits: q.Limits.withDefaults()}
	if err := g.resolveObject(v, q, &r); err != nil {
		return r, err
	}
	return r, g.resolveSubjects(v, q.Subjects, &r)
}

// resolveObject resolves everything except the subjects.
func (g *Graph) resolveObject(v store.View, q *Question, r *Resolved) error {
	typ, err := g.resolvePermission(q.Object.Type, q.Permission, r)
	if err != nil {
		return err
	}
	if r.Object = v.FindObject(g.types[typ].sym, q.Object.ID); r.Object == 0 || q.Object.ID == tuple.Wildcard {
		if err := q.Object.Validate("object"); err != nil {
			return err
		}
		r.Object = r.local(q.Object)
	}
	if q.hasContextual() {
		return g.resolveContextual(v, q, r)
	}
	return nil
}

// resolvePermission sets the program of r and returns its type.
func (g *Graph) resolvePermission(typ, permission string, r *Resolved) (int32, error) {
	t, ok := g.typeIndex[typ]
	if !ok {
		return 0, &schema.UnknownError{Field: "object.type", Value: typ, Hint: g.schema.SuggestType(typ)}
	}
	if r.Program, ok = g.types[t].relations[permission]; !ok {
		return 0, &schema.UnknownError{Field: "permission", Value: permission, Type: typ, Hint: g.schema.Definitions[t].SuggestRelation(permission)}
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
	if out.ID = r.node(v, g.types[out.Type].sym, s.Object()); isLocal(out.ID) {
		if err := s.Validate("subject"); err != nil {
			return out, err
		}
	}
	if out.Program < 0 {
		out.wildcardNode = g.wildcardNode(v, out.Type, r)
	}
	return out, nil
}

// resolveKind returns a subject of a type and relation, without its node.
func (g *Graph) resolveKind(typ, relation string) (ResolvedSubject, error) {
	out := ResolvedSubject{Program: -1}
	var ok bool
	if out.Type, ok = g.typeIndex[typ]; !ok {
		return out, &schema.UnknownError{Field: "subject.type", Value: typ, Hint: g.schema.SuggestType(typ)}
	}
	if relation != "" && relation != tuple.Plain {
		if out.Program, ok = g.types[out.Type].relations[relation]; !ok {
			return out, &schema.UnknownError{Field: "subject.relation", Value: relation, Type: typ, Hint: g.schema.Definitions[out.Type].SuggestRelation(relation)}
		}
	}
	return out, nil
}

// wildcardNode returns the node of the type's wildcard, 0 if no tuple names it.
func (g *Graph) wildcardNode(v store.View, typ int32, r *Resolved) store.ObjectID {
	t := &g.types[typ]
	switch {
	case !t.wildcards:
		return 0
	case r.contextual != nil:
		return r.node(v, t.sym, tuple.Object{Type: t.name, ID: tuple.Wildcard})
	}
	return v.FindObject(t.sym, tuple.Wildcard)
}

// addSubject inserts s in order, unless it is a duplicate.
func (r *Resolved) addSubject(s ResolvedSubject) {
	all := r.Subjects()
	at := len(all)
	for at > 0 && s.isBefore(&all[at-1]) {
		at--
	}
	if at > 0 && s == all[at-1] {
		return
	}
	switch {
	case r.overflow != nil || int(r.n) == len(r.inline):
		r.isSpilled = true
		r.overflow = append(append(append([]ResolvedSubject(nil), all[:at]...), s), all[at:]...)
	default:
		copy(r.inline[at+1:], r.inline[at:r.n])
		r.inline[at] = s
		r.n++
	}
}
