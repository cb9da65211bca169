package authz

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxReservedSchema is the maximum size of a generated schema, in bytes.
const maxReservedSchema = 16 << 20

// A ReservedTenant gives one package, such as iam, exclusive access to a reserved tenant. The tenant's data
// consists of tuples and named records, and one write can change both atomically. A ReservedTenant is safe
// for concurrent use.
//
// The schema is generated from the stored data, and the record store.SchemaRecord holds only a version
// number. Every write that changes the generator's input must set ReservedWrite.WriteSchema.
type ReservedTenant struct {
	// tenant is kept across requests. That is normally unsafe, but a reserved tenant's log is never evicted.
	tenant         *Tenant
	generateSchema func(v ReservedView) (string, error)
	// countExpired is the function that OnTimeReset has set, if any.
	countExpired ExpiryCounter
	// compiled is maintained by Follow, and is nil while Follow is not running.
	compiled atomic.Pointer[compiledView]
}

// ReservedTenant opens a reserved tenant, whose name begins with "_". It panics if the tenant is already
// open.
//
// The callback generates the text of the tenant's schema, and runs whenever a schema version must be
// compiled. Its result must depend only on the view that it is given.
func (s *Service) ReservedTenant(tenant string, schema func(v ReservedView) (string, error)) *ReservedTenant {
	rt := &ReservedTenant{tenant: s.peek(tenant), generateSchema: schema}
	rt.tenant.isReserved = true
	rt.tenant.recording = recordNothing
	s.reservedMu.Lock()
	defer s.reservedMu.Unlock()
	if s.reserved == nil {
		s.reserved = map[string]*ReservedTenant{}
	}
	if s.reserved[tenant] != nil {
		panic("tenant " + tenant + " is opened twice")
	}
	s.reserved[tenant] = rt
	return rt
}

// reservedTenant returns the open reserved tenant with this name, or nil if there is none.
func (s *Service) reservedTenant(tenant string) *ReservedTenant {
	s.reservedMu.RLock()
	defer s.reservedMu.RUnlock()
	return s.reserved[tenant]
}

// Secret returns random bytes that are the same on every node and never change. Use them to
// authenticate values that are given to clients. Secret returns nil before the cluster has started.
func (rt *ReservedTenant) Secret() []byte { return rt.tenant.log.Store().Secret() }

// IsLeader reports whether this node is the leader, for work that only one node
// should do.
func (rt *ReservedTenant) IsLeader() bool {
	return rt.tenant.log.Ready() && rt.tenant.service.cluster.IsLeader()
}

// Now returns the node's time in Unix nanoseconds, even if its clock is wrong. Decisions use the time of a view.
func (rt *ReservedTenant) Now() int64 { return rt.tenant.service.now() }

// Create creates the tenant if it does not exist.
func (rt *ReservedTenant) Create(ctx context.Context, by Caller) error {
	_, err := rt.tenant.log.propose(ctx, store.Command{Kind: store.KindCreateTenant, Tenant: rt.tenant.name.stored, Actor: by.Name, Address: by.Address})
	if hasReason(err, apierr.TenantAlreadyExists) {
		return nil
	}
	return err
}

// A ReservedView is a view of a reserved tenant. It gives access to the tenant's records and tuples. If the
// tenant has a schema, the embedded Evaluator can also evaluate queries.
type ReservedView struct {
	Evaluator
}

// view returns a view that satisfies c. It checks the caller's privileges each time, because all callers
// share one ReservedTenant.
func (rt *ReservedTenant) view(ctx context.Context, c Consistency) (store.View, error) {
	if !PrivilegesOf(ctx).MayUse(rt.tenant.name.stored) {
		hidden := *rt.tenant
		hidden.name.stored = noTenant
		return hidden.view(ctx, c)
	}
	return rt.tenant.view(ctx, c)
}

// View returns a view that satisfies c. The error has the reason TENANT_NOT_FOUND if
// the tenant does not exist.
func (rt *ReservedTenant) View(ctx context.Context, c Consistency) (ReservedView, error) {
	v, err := rt.view(ctx, c)
	if err != nil {
		return ReservedView{}, err
	}
	if g := rt.compiledGraph(v); g != nil {
		return rt.viewOf(ctx, v, g)
	}

	if c.Mode == Any {
		// If the newest schema is still being compiled, a slightly older view avoids the wait.
		if before, ok := rt.viewBefore(v); ok {
			v = before
		}
	}

	var g *graph.Graph
	if _, _, ok := v.Record(store.SchemaRecord); ok {
		g, _, err = rt.tenant.graphOf(ctx, v)
		if err != nil {
			return ReservedView{}, err
		}
	}
	return rt.viewOf(ctx, v, g)
}

// StoredView returns a view at the consistency Any that can read tuples and records, but cannot evaluate
// queries. Unlike View, it never waits for a schema to be compiled.
func (rt *ReservedTenant) StoredView() (ReservedView, error) {
	v, err := rt.view(context.Background(), Consistency{Mode: Any})
	if err != nil {
		return ReservedView{}, err
	}
	return rt.viewOf(context.Background(), v, nil)
}

// ViewAt returns the view of a revision, waiting until this node has applied it.
func (rt *ReservedTenant) ViewAt(ctx context.Context, revision uint64) (ReservedView, error) {
	v, err := rt.view(ctx, Consistency{})
	if err != nil {
		return ReservedView{}, err
	}
	return rt.View(ctx, Consistency{Mode: Exactly, Token: rt.tenant.log.tokenAt(v.Incarnation(), revision)})
}

// viewOf returns a ReservedView of v at the current time. g is the compiled schema, or nil if the view need
// not evaluate queries.
func (rt *ReservedTenant) viewOf(ctx context.Context, v store.View, g *graph.Graph) (ReservedView, error) {
	view := ReservedView{Evaluator{service: rt.tenant.service, recording: recordNothing}}
	err := view.use(ctx, rt.tenant, v, g, rt.tenant.log.token(v))
	return view, err
}

// HasSchema reports whether the view has a schema. Without one, it cannot evaluate queries.
func (v *ReservedView) HasSchema() bool { return v.graph != nil }

// Record returns the value of a named record. The caller must not change the value.
func (v *ReservedView) Record(key string) (value []byte, ok bool) {
	value, _, ok = v.view.Record(key)
	return value, ok
}

// RecordOrganization returns the organization that is charged for the named record, or "" if there is none.
// See ReservedWrite.Organization.
func (v *ReservedView) RecordOrganization(key string) string { return v.view.RecordOrganization(key) }

// Tuples yields the tuples that f selects and that have not expired. The order is
// the same for equal views. With an object ID or a subject ID, it reads only the
// tuples of that object or subject; otherwise it scans the whole tenant.
func (v *ReservedView) Tuples(f tuple.Filter) iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) {
		for t := range v.view.Tuples(f) {
			if unixnano.HasPassed(t.ExpireTime, v.Time) {
				continue
			}
			if !yield(t) {
				return
			}
		}
	}
}

// Has reports whether a tuple exists and has not expired.
func (v *ReservedView) Has(k tuple.Key) bool {
	t, found := v.view.Stored(k)
	return found && v.isUnexpired(t.ExpireTime.UnixNano())
}

// ShareTask makes the scheduler treat all queries on v as one task, until end is called. Until then, only one
// goroutine may use v, and that goroutine must not run queries on other views.
func (v *ReservedView) ShareTask() (end func()) {
	t := &task{scheduler: v.service.scheduler}
	v.task = t
	return func() {
		t.release()
		v.task = nil
	}
}

// Pause lets other queries run. Long reads must call it regularly. It may be called only while ShareTask is
// in effect. Errors have type *Error.
func (v *ReservedView) Pause(ctx context.Context) error {
	if err := v.task.Pause(ctx); err != nil {
		return contextError(err)
	}
	return nil
}

// Yield is like Pause, but is meant to be called between queries that may each be cheap. If the request is
// restricted to cheap queries, Pause fails, but Yield does not.
func (v *ReservedView) Yield(ctx context.Context) error { return v.task.yield(ctx) }

// A RequirementKind identifies the condition that a Requirement tests.
type RequirementKind uint8

const (
	// RecordUnchanged requires that Record has not changed since the write's view.
	RecordUnchanged RequirementKind = iota + 1
	// RecordIs requires that the record's value equals Requirement.Value. If Value is nil, the record must
	// not exist.
	RecordIs
	// TupleExists requires that the tuple with Key exists and has not expired.
	TupleExists
	// RelationUnmodified requires that no tuple with Key's object and relation has changed since the write's
	// view.
	RelationUnmodified
	// NoTuple requires that Filter selects no unexpired tuple.
	NoTuple
)

// MaxRequirements limits the requirements of one write.
const MaxRequirements = store.MaxPreconditions

// A Requirement is a condition for a write to take effect.
type Requirement struct {
	Kind   RequirementKind
	Record string
	Value  []byte
	Key    tuple.Key
	Filter tuple.Filter
}

// RecordUpdate writes or deletes a named record.
type RecordUpdate = store.RecordUpdate

// A Count adds to a replicated counter. The write fails if the counter would exceed its limit.
type Count = store.Count

// A ReservedWrite changes tuples and records atomically.
type ReservedWrite struct {
	// At is the view that the write is based on. It is required.
	At *ReservedView
	// Updates has at most one update for each tuple key.
	Updates []Update
	Records []RecordUpdate
	Require []Requirement

	Counts []Count
	// Event describes the write for the audit trail.
	Event []byte

	// Organization is the ID of the organization that the write's memory is charged to, if any. Quota is that
	// organization's quota in bytes, or 0 if it has none.
	Organization string
	Quota        int64
	// Revokes declares that the write only revokes access. Such a write may use the memory that is held in
	// reserve when the store is full.
	Revokes bool
	// IsPrepaid lets the write exceed its organization's quota and fair share of memory. See
	// store.Command.IsPrepaid.
	IsPrepaid bool
	// IsMaintenance exempts the write from all memory limits. It is only for the server's own writes. They
	// must either remove data, or be impossible for callers to trigger at will.
	IsMaintenance bool

	// WriteSchema must be set if the write changes the input of the schema generator.
	WriteSchema bool
	// RemovedRelations must list the relations that the new schema lacks. The write fails if any of
	// them has tuples.
	RemovedRelations []Relation
}

// Relation names a relation of a type.
type Relation struct{ Type, Name string }

// OverLimit is the cause of the error for a Count that would exceed its limit.
type OverLimit struct {
	// Index is the position of the count in ReservedWrite.Counts.
	Index int
	// Current is the value of the counter.
	Current int64
	Limit   int64
}

func (o *OverLimit) Error() string {
	return fmt.Sprintf("counter %d is at %d of %d", o.Index, o.Current, o.Limit)
}

// OrganizationSize estimates the memory that an organization's tuples and records use on this node, in bytes.
// It includes their old versions.
func (rt *ReservedTenant) OrganizationSize(id string) int64 {
	return rt.tenant.log.Store().OwnerSize(rt.tenant.name.stored, work.Organization(id))
}

// Scheduler returns the scheduler of the service.
func (rt *ReservedTenant) Scheduler() *work.Scheduler { return rt.tenant.service.scheduler }

// DefaultQuota returns Options.DefaultQuota.
func (rt *ReservedTenant) DefaultQuota() int64 { return rt.tenant.service.opts.DefaultQuota }

// Commit makes a write durable. It validates the tuples against the schema of w.At, and fails if that is no
// longer the current schema. Deleting an existing tuple is always valid.
//
// If the write conflicts with newer data, nothing is written and the error has the detail
// apierr.CaseConcurrentUpdate. The caller should then recompute the change at a newer view.
//
// If the conflict is a failed requirement, the error's "index" metadata gives its position in w.Require.
// Otherwise the schema or the tenant has changed, or a tuple to be created already exists.
func (rt *ReservedTenant) Commit(ctx context.Context, by Caller, w ReservedWrite) (token string, err error) {
	c, implicit, err := rt.commandOf(ctx, by, &w)
	if err != nil {
		return "", err
	}
	out, err := rt.tenant.log.replicate(ctx, c)
	if err != nil {
		return "", proposeError(err)
	}

	switch out.Code {
	case store.OK:
		return rt.tenant.log.tokenAt(c.Incarnation, out.Revision), nil
	case store.CodePrecondition, store.CodeSchemaChanged, store.CodeTenantIncarnation, store.CodeAlreadyExists, store.CodeHorizon:
		// The conflicting data may be newer than this node's view.
		if err := rt.tenant.log.Wait(ctx, out.Revision); err != nil {
			return "", nodeError(err)
		}

		e := outcomeError(out, &c)
		conflict := &Error{
			Reason:  apierr.VersionConflict,
			Detail:  apierr.CaseConcurrentUpdate,
			Message: e.Message,
			Err:     out.Err(),
			Fix:     "reread the data, and retry if the write still applies",
		}
		if i := out.Index - implicit; i >= 0 && (out.Code == store.CodePrecondition || out.Code == store.CodeHorizon) {
			conflict.Metadata = map[string]string{"index": fmt.Sprint(i)}
		}
		return "", conflict
	case store.CodeCount:
		current, limit, err := out.ExceededCount()
		if err != nil {
			return "", internal(err)
		}
		over := &OverLimit{Index: out.Index, Current: current, Limit: limit}
		return "", &Error{Reason: apierr.QuotaExceeded, Message: out.Err().Error(), Fix: "delete something or raise the limit", Err: over}
	}
	return "", outcomeError(out, &c)
}

// commandOf converts w to a store command. It also returns the number of preconditions that it has inserted
// ahead of w.Require.
func (rt *ReservedTenant) commandOf(ctx context.Context, by Caller, w *ReservedWrite) (command store.Command, implicit int, err error) {
	v := w.At
	command = store.Command{
		Kind:         store.KindWrite,
		Tenant:       rt.tenant.name.stored,
		Incarnation:  v.view.Incarnation(),
		Actor:        by.Name,
		Address:      by.Address,
		Updates:      w.Updates,
		Records:      w.Records,
		Counts:       w.Counts,
		Event:        w.Event,
		Organization: w.Organization,
		Limit:        w.Quota,
		Revokes:      w.Revokes,
		IsPrepaid:    w.IsPrepaid,
		IsExempt:     w.IsMaintenance,
	}

	source, rev, hasSchema := v.view.Record(store.SchemaRecord)
	command.SchemaRevision = rev
	if !hasSchema {
		if len(w.Updates) > 0 {
			return command, 0, internal(errors.New("tuples before there is a schema"))
		}
		// Require that there is still no schema when the write is applied.
		command.Preconditions = append(command.Preconditions, store.Precondition{Kind: store.PreRecordEquals, Record: store.SchemaRecord})
		implicit = 1
	} else if err := checkEach(ctx, rt.tenant.service.scheduler, v.graph, w.Updates, checkReservedUpdate); err != nil {
		return command, implicit, err
	}

	if w.WriteSchema {
		version := store.RecordUpdate{Key: store.SchemaRecord, Value: nextVersion(source)}
		command.Records = append(slices.Clip(command.Records), version)
	}
	for _, r := range w.RemovedRelations {
		command.Empty = append(command.Empty, shapesOf(v.graph, r)...)
	}
	for _, r := range w.Require {
		command.Preconditions = append(command.Preconditions, r.precondition(v.Revision()))
	}
	return command, implicit, nil
}

// nextVersion returns a schema record whose version number is one higher than the number in source.
func nextVersion(source []byte) []byte {
	var n uint64
	// If there is no schema yet, the scan fails and leaves n at 0.
	_, _ = fmt.Fscanf(bytes.NewReader(source), "layer schema %d", &n)
	return fmt.Appendf(nil, "layer schema %d", n+1)
}

// shapesOf returns the shapes of tuples that a relation allows.
func shapesOf(g *graph.Graph, r Relation) []store.EmptyShape {
	d := g.Schema().Definition(r.Type)
	if d == nil || d.Relation(r.Name) == nil {
		return nil
	}
	var out []store.EmptyShape
	for _, t := range d.Relation(r.Name).Types {
		out = append(out, store.EmptyShape{
			Type:            r.Type,
			Relation:        r.Name,
			SubjectType:     t.Type,
			SubjectRelation: t.Relation,
			Wildcard:        t.Wildcard,
			AnyCaveat:       true,
			AnyExpiring:     true,
		})
	}
	return out
}

// precondition converts r to a store.Precondition. revision is the revision of ReservedWrite.At.
func (r *Requirement) precondition(revision uint64) store.Precondition {
	switch r.Kind {
	case RecordUnchanged:
		return store.Precondition{Kind: store.PreRecordUnchanged, Record: r.Record, Since: revision}
	case RecordIs:
		return store.Precondition{Kind: store.PreRecordEquals, Record: r.Record, Value: r.Value}
	case TupleExists:
		return store.Precondition{Kind: store.PreTuplesMatch, Filter: r.Key.Filter()}
	case NoTuple:
		return store.Precondition{Kind: store.PreTuplesAbsent, Filter: r.Filter}
	case RelationUnmodified:
		return store.Precondition{Kind: store.PreRelationUnchanged, Object: r.Key.Object, Relation: r.Key.Relation, Since: revision}
	}
	panic(fmt.Sprintf("requirement kind %d", r.Kind))
}
