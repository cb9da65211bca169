package store

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// applier applies the commands of one log entry. Each command sees the effects
// of those before it, although the revision is not published yet.
type applier struct {
	store          *Store
	state          *state // published after the last command
	rev            uint64
	deletedTenants []string // tenants deleted by this entry
	effects        *effects // of the current command; nil = not collected
}

func (a *applier) fail(code Code, index int, detail string) Outcome {
	return Outcome{Code: code, Revision: a.rev, Index: index, Detail: detail}
}

func (a *applier) command(c *Command) Outcome {
	if err := c.bounds(); err != nil {
		return a.fail(CodeInvalid, 0, err.Error())
	}
	a.state.time = max(a.state.time, c.Time)
	switch c.Kind {
	case KindInit:
		return a.init(c)
	case KindCreateTenant:
		return a.createTenant(c)
	case KindDeleteTenant:
		return a.deleteTenant(c)
	case KindOpenTenant:
		return a.openTenant(c)
	case KindHorizon:
		return a.horizon(c.Horizon)
	case KindIncarnation:
		return a.incarnation(c.NewIncarnation)
	}
	return a.write(c)
}

func (a *applier) init(c *Command) Outcome {
	if a.state.clusterID != "" {
		return a.fail(CodeInvalid, 0, "the cluster "+a.state.clusterID+" exists")
	}
	a.state.clusterID, a.state.secret, a.state.incarnation = c.ClusterID, c.ClusterSecret, 1
	return a.createTenant(c)
}

func (a *applier) incarnation(n uint64) Outcome {
	if n <= a.state.incarnation {
		return a.fail(CodeInvalid, 0, fmt.Sprintf("incarnation %d is not above %d", n, a.state.incarnation))
	}
	a.state.incarnation = n
	return Outcome{Revision: a.rev}
}

func (a *applier) createTenant(c *Command) Outcome {
	return a.addTenant(c.Tenant, func() *generation {
		g := newGeneration(a.store.syms, a.state.horizon)
		for _, r := range c.Records {
			a.record(g, r)
		}
		return g
	})
}

// addTenant adds a tenant with the data that data returns.
func (a *applier) addTenant(name string, data func() *generation) Outcome {
	if a.state.tenant(name) != nil {
		return a.fail(CodeTenantExists, 0, name)
	}
	if slices.Contains(a.deletedTenants, name) { // the incarnation is the revision, so both tenants would have the same one
		return a.fail(CodeInvalid, 0, fmt.Sprintf("tenant %q is being deleted; try again", name))
	}
	ts := &tenantState{info: TenantInfo{name, a.rev}}
	ts.gen.Store(data())
	a.state.tenants = a.state.tenants.with(ts)
	return Outcome{Revision: a.rev}
}

// openTenant gives a restored tenant its name.
func (a *applier) openTenant(c *Command) Outcome {
	restored, fail := a.tenant(&Command{Tenant: RestoringPrefix + c.Tenant, Incarnation: c.Incarnation})
	if fail != nil {
		return *fail
	}
	out := a.addTenant(c.Tenant, restored.gen.Load)
	if out.Code == OK {
		a.state.tenants = a.state.tenants.without(restored.info.Name)
		a.store.scheduleReclaim(a.state.tenant(c.Tenant)) // continues a compaction that has begun under the old name
	}
	return out
}

func (a *applier) deleteTenant(c *Command) Outcome {
	if _, fail := a.tenant(c); fail != nil {
		return *fail
	}
	a.state.tenants = a.state.tenants.without(c.Tenant)
	a.deletedTenants = append(a.deletedTenants, c.Tenant)
	return Outcome{Revision: a.rev}
}

// horizon raises the horizon, to this revision at most. It never lowers it.
func (a *applier) horizon(h uint64) Outcome {
	h = min(h, a.rev)
	if h <= a.state.horizon {
		return Outcome{Revision: a.rev}
	}
	a.state.horizon = h
	for ts := range a.state.tenants.all() {
		if a.store.startCompaction(ts, h, a.store.opts.CollectPercent) {
			a.store.scheduleReclaim(ts)
		}
	}
	return Outcome{Revision: a.rev}
}

func (a *applier) tenant(c *Command) (*tenantState, *Outcome) {
	ts := a.state.tenant(c.Tenant)
	if ts == nil {
		out := a.fail(CodeTenantUnknown, 0, c.Tenant)
		return nil, &out
	}
	if c.Incarnation != 0 && c.Incarnation != ts.info.Incarnation {
		out := a.fail(CodeTenantIncarnation, 0, c.Tenant)
		return nil, &out
	}
	return ts, nil
}

// write applies a KindWrite command, at most once per request ID.
func (a *applier) write(c *Command) Outcome {
	ts, fail := a.tenant(c)
	if fail != nil {
		return *fail
	}
	g := ts.ensureRefs(c.creations(), a.state.horizon)
	g.size = 0
	if c.RequestID == "" {
		return a.change(g, c)
	}
	key := requestKey{c.Tenant, ts.info.Incarnation, c.Actor, c.RequestID}
	body := c.body()
	if out, done := a.store.requests.check(key, body, a.state.time); done {
		return out
	}
	out := a.change(g, c)
	if out.Code != CodeSchemaChanged { // the server retries with the new schema under the same ID
		created, _ := requestTime(c.RequestID)
		a.store.requests.add(request{key: key, created: created, body: body, outcome: out})
	}
	return out
}

// body returns a digest of what the caller asked for. A request ID may be
// reused only with an equal body.
func (c *Command) body() [16]byte {
	sum := sha256.Sum256(c.appendBody(nil))
	return [16]byte(sum[:])
}

// RequestOutcome returns the stored outcome of c's request ID, if c has been applied
// before and the outcome has not expired. It waits for the writer.
func (s *Store) RequestOutcome(c *Command) (Outcome, bool) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	ts := s.state.Load().tenant(c.Tenant)
	if ts == nil {
		return Outcome{}, false
	}
	q := s.requests.find(requestKey{c.Tenant, ts.info.Incarnation, c.Actor, c.RequestID})
	if q == nil || q.body != c.body() {
		return Outcome{}, false
	}
	return q.outcome, true
}

// change checks the whole command before it changes anything, which makes
// commands atomic.
func (a *applier) change(g *generation, c *Command) Outcome {
	if c.SchemaRevision != 0 {
		if r := g.records.at(SchemaRecord, a.rev); r == nil || r.created != c.SchemaRevision {
			return a.fail(CodeSchemaChanged, 0, "")
		}
	}
	if out := a.preconditions(g, c); out.Code != OK {
		return out
	}
	counted, out := a.updateCounts(g, c.Counts)
	if out.Code != OK {
		return out
	}
	for i, e := range c.Empty {
		if n := g.countClass(g.class(e)); n > 0 {
			return a.fail(CodeShapeInUse, i, fmt.Sprintf("%d tuples %s", n, e))
		}
	}
	for i := range c.Updates {
		if code := a.conflict(g, c, &c.Updates[i]); code != OK {
			return a.fail(code, i, c.Updates[i].Tuple.Key().String())
		}
	}
	replaced, out := a.replaced(g, c)
	if out.Code != OK {
		return out
	}
	if !a.hasCapacity(g, c, len(replaced) > 0) {
		return a.fail(CodeExhausted, 0, fmt.Sprintf("this tenant has %d tuple versions above the horizon", g.versions()))
	}
	for _, ref := range replaced {
		a.noteDeleted(g, ref)
		g.delete(ref, a.rev)
	}
	n, first := WriteCounts{Deleted: len(replaced)}, g.facts.len()+1
	for _, u := range c.Updates {
		a.update(g, u, &n)
	}
	if n.Created+n.Changed+n.Deleted > 0 && g.records.at(StoreRecord, a.rev) != nil {
		g.timeline.noteChange(a.rev, a.state.time)
		if first <= g.facts.len() {
			g.timeline.noteFact(first, uint32(a.state.time/int64(time.Hour)))
		}
	}
	for _, r := range c.Records {
		a.record(g, r)
	}
	for _, r := range counted {
		a.record(g, r)
	}
	return Outcome{Revision: a.rev, Counts: n}
}

// conflict returns why the stored tuple with u's key, or its absence, does not allow u.
func (a *applier) conflict(g *generation, c *Command, u *Update) Code {
	switch {
	case u.Op == OpDelete && c.RefuseAbsent && !a.live(g, u.Tuple):
		return CodeAbsent
	case u.Op != OpCreate || !a.live(g, u.Tuple):
		return OK
	case !c.AcceptEqual:
		return CodeAlreadyExists
	}
	x := g.extra(g.facts.at(g.newestOf(u.Tuple)))
	if name, context := g.caveat(x.caveat); g.syms.Name(name) != u.Tuple.Caveat || context != u.Tuple.Context || x.expires != u.Tuple.Expires {
		return CodeDiffers
	}
	return OK
}

// live reports whether a tuple with t's key exists and has not expired.
func (a *applier) live(g *generation, t tuple.Tuple) bool {
	f := g.fact(g.newestOf(t))
	return f != nil && g.deleted(f) == 0 && !a.expired(g, f)
}

func (a *applier) expired(g *generation, f *fact) bool {
	at := g.extra(f).expires
	return at != 0 && at <= a.state.time
}

// update applies u and counts it in n.
func (a *applier) update(g *generation, u Update, n *WriteCounts) {
	if u.Op == OpDelete {
		ref := g.newestOf(u.Tuple)
		if f := g.fact(ref); f != nil && g.deleted(f) == 0 {
			a.noteDeleted(g, ref)
			g.delete(ref, a.rev)
			n.Deleted++
		} else {
			n.Unchanged++
		}
		return
	}
	v := g.version(u.Tuple, a.rev)
	ref := g.newest(v.object, v.shape, v.subject)
	count := &n.Created
	if f := g.fact(ref); f != nil && g.deleted(f) == 0 {
		if x := g.extra(f); x.caveat == v.caveat && x.expires == v.expires {
			n.Unchanged++
			return
		}
		if !a.expired(g, f) {
			count = &n.Changed
		}
		a.noteDeleted(g, ref)
		g.delete(ref, a.rev)
	}
	*count++
	a.noteWritten(u.Tuple)
	g.create(v)
}

func (a *applier) record(g *generation, u RecordUpdate) {
	old := g.records.at(u.Key, a.rev)
	if u.Delete && old == nil {
		return
	}
	ref := g.records.put(recordVersion{key: u.Key, value: u.Value, created: a.rev, isDeletion: u.Delete})
	g.log.add(change{rev: a.rev, ref: ref, kind: changeRecord})
}

func (g *generation) fact(ref uint32) *fact {
	if ref == 0 {
		return nil
	}
	return g.facts.at(ref)
}

// newestOf returns the newest version of the tuple with t's key, 0 if there is
// none.
func (g *generation) newestOf(t tuple.Tuple) uint32 {
	o, sh, s := g.parts(t)
	if o == 0 || sh == 0 || s == 0 {
		return 0
	}
	return g.newest(o, sh, s)
}

// parts returns the interned parts of t's key; unknown parts are 0.
func (g *generation) parts(t tuple.Tuple) (object ObjectID, shape ShapeID, subject ObjectID) {
	y := g.syms
	if t.Subject.Relation != "" && y.Lookup(t.Subject.Relation) == 0 {
		return 0, 0, 0 // an unknown relation must not be mistaken for "no relation"
	}
	return g.node(y.Lookup(t.Object.Type), t.Object.ID), y.LookupShape(shapeOf(y.Lookup, t)),
		g.node(y.Lookup(t.Subject.Type), t.Subject.ID)
}

// version interns the parts of t.
func (g *generation) version(t tuple.Tuple, rev uint64) version {
	y := g.syms
	return version{
		object:  g.internNode(y.Intern(t.Object.Type), t.Object.ID),
		subject: g.internNode(y.Intern(t.Subject.Type), t.Subject.ID),
		shape:   y.InternShape(shapeOf(y.Intern, t)),
		caveat:  g.internCaveat(y.Intern(t.Caveat), t.Context),
		expires: t.Expires,
		created: rev,
	}
}

// shapeOf returns t's shape, with names resolved by sym.
func shapeOf(sym func(string) Sym, t tuple.Tuple) Shape {
	sh := Shape{Type: sym(t.Object.Type), Relation: sym(t.Relation), SubjectType: sym(t.Subject.Type)}
	if t.Subject.IsWildcard() {
		sh.SubjectRelation = SymWildcard
	} else {
		sh.SubjectRelation = sym(t.Subject.Relation)
	}
	return sh
}
