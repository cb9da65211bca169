package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz/internal/cursor"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Audit reads the audit trail of the whole cluster, including reserved tenants.
//
// If the caller is restricted to certain tenants, Audit overwrites q.Match and q.MayUse. The caller then sees
// only its tenants' records and the records that mark gaps in the trail. It does not see the records of a
// deleted tenant whose name has been reused.
func (s *Service) Audit(ctx context.Context, q audit.Query) (*audit.Page, error) {
	privileges := PrivilegesOf(ctx)
	if privileges == nil || privileges.Tenants == nil {
		return s.trail.read(ctx, q)
	}

	// Catch up first, because this node may not know yet that a tenant was deleted.
	wait, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	if err := s.own.catchUp(wait); err != nil {
		return nil, err
	}

	// If the caller has a single tenant, query only that tenant. This avoids reading other tenants' records,
	// or waiting for them.
	if q.Tenant == "" && len(privileges.Tenants) == 1 && !strings.HasSuffix(privileges.Tenants[0], "*") {
		q.Tenant = privileges.Tenants[0]
	}
	if q.Tenant != "" && !privileges.MayUse(q.Tenant) {
		q.Tenant = noTenant
	}

	filter := &auditFilter{ctx: ctx, service: s, privileges: privileges, tenants: map[string][]commitlog.Tenant{}}
	q.Match = filter.selects
	q.MayUse = privileges.MayUse
	page, err := s.trail.readSealed(ctx, q)
	if filter.err != nil {
		return nil, nodeError(filter.err)
	}
	return page, err
}

// An auditTrail gives a Service access to the audit trail. It limits concurrent reads, and records calls that
// do not write anything.
type auditTrail struct {
	service *Service
	// reads enforces maxAuditReads.
	reads work.Budget
}

// An auditFilter selects the audit records that are visible to a caller who is restricted to certain tenants.
type auditFilter struct {
	ctx        context.Context
	service    *Service
	privileges *Privileges
	// tenants caches the result of Directory.Describe for each name.
	tenants map[string][]commitlog.Tenant
	// err is the first error that occurred while filtering. If it is set, the page must be discarded.
	err error
}

func (f *auditFilter) selects(r *audit.Record) bool {
	if f.err != nil || !f.privileges.MayUse(r.Tenant) {
		return false
	}
	found, isKnown := f.tenants[r.Tenant]
	if !isKnown || r.Kind == audit.CreateTenant {
		ctx, cancel := context.WithTimeout(f.ctx, auditWait)
		defer cancel()
		found, f.err = f.service.opts.Directory.Describe(ctx, []string{r.Tenant})
		f.tenants[r.Tenant] = found
	}
	return len(found) == 1 && isOfTenant(r, found[0])
}

// readSealed is like read, but encrypts the cursor that it returns and decrypts the cursor in q. It is for
// callers who may see only part of the trail. A plain cursor would reveal where other tenants' records are,
// and could be forged.
func (a *auditTrail) readSealed(ctx context.Context, q audit.Query) (*audit.Page, error) {
	secret := a.service.own.Store().Secret()
	if len(secret) == 0 {
		return nil, notReady()
	}
	if q.From != "" {
		position, ok := cursor.Unseal(secret, q.From)
		if !ok {
			return nil, auditError(ctx, audit.ErrPosition)
		}
		q.From = position
	}
	page, err := a.read(ctx, q)
	if err != nil {
		return nil, err
	}
	page.Next = cursor.Seal(secret, page.Next)
	return page, nil
}

// read returns a page of the audit trail. It does not check the caller's privileges.
func (a *auditTrail) read(ctx context.Context, q audit.Query) (*audit.Page, error) {
	endRead, err := a.beginRead(ctx)
	if err != nil {
		return nil, err
	}
	defer endRead()

	ctx, step := work.BeginStep(ctx)
	defer step.End()
	page, err := a.service.cluster.Audit(ctx, q)
	if err != nil {
		return nil, auditError(ctx, err)
	}

	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	tenants, err := a.tenantsOf(ctx, page.Records)
	if err != nil {
		return nil, err
	}
	for i := range page.Records {
		if t, exists := tenants[page.Records[i].Tenant]; exists {
			addTokens(&page.Records[i], t)
		}
	}
	return page, nil
}

// tenantsOf looks up the tenant of each record. It returns the tenants that exist, keyed by name.
func (a *auditTrail) tenantsOf(ctx context.Context, records []audit.Record) (map[string]commitlog.Tenant, error) {
	names := make([]string, len(records))
	for i := range records {
		names[i] = records[i].Tenant
	}
	slices.Sort(names)
	return a.service.describeTenants(ctx, slices.Compact(names))
}

// maxAuditReads limits the concurrent reads of the audit trail per tenant or organization, because each read
// holds decompressed records in memory.
const maxAuditReads = 2

// beginRead waits until the request's tenant or organization has fewer than maxAuditReads reads in progress.
// The caller must call end when its read is finished.
func (a *auditTrail) beginRead(ctx context.Context) (end func(), err error) {
	end, err = a.reads.Acquire(ctx, work.Of(ctx).Owner())
	if err != nil {
		return nil, contextError(err)
	}
	return end, nil
}

// auditWait limits how long a read of the audit trail waits for a leader. Such a read may be part of a
// stream, which has no deadline of its own.
const auditWait = 10 * time.Second

// isOfTenant reports whether r is about t, rather than about a deleted tenant with the same name. It relies
// on t.Incarnation being the revision that created t.
func isOfTenant(r *audit.Record, t commitlog.Tenant) bool {
	return max(r.Revision, r.Incarnation) >= t.Incarnation
}

// recordCall adds an audit record for a call that changes nothing but reveals a lot of data, such as an
// export or a backup.
func (a *auditTrail) recordCall(ctx context.Context, kind audit.Kind, by Caller, tenant, method string) {
	a.record(ctx, audit.Rejection{Kind: kind, Call: audit.Call{Caller: by.Name, Tenant: tenant}, Address: by.Address, Method: method})
}

// record adds r to the audit trail, with the correlation ID from ctx.
func (a *auditTrail) record(ctx context.Context, r audit.Rejection) {
	r.CorrelationID = a.service.correlationID(ctx)
	a.service.cluster.Rejected(r)
}

// correlationID returns the correlation ID of the request that ctx belongs to, or "" if there is none.
func (s *Service) correlationID(ctx context.Context) string {
	if s.opts.CorrelationID == nil {
		return ""
	}
	return s.opts.CorrelationID(ctx)
}

// addTokens sets r.TokenBefore and r.TokenAfter if r records a write. It does nothing if the tenant is
// reserved or deleted, or if the write predates a restore of the cluster.
func addTokens(r *audit.Record, t commitlog.Tenant) {
	if r.Kind != audit.Write || tenantname.Name(r.Tenant).IsReserved() || r.Revision <= t.Incarnation ||
		(r.ClusterIncarnation() != t.ClusterIncarnation && !t.HasTerms) {
		return
	}
	p := consistencytoken.Position{Cluster: t.Cluster, Incarnation: r.ClusterIncarnation(), Tenant: t.Incarnation, Revision: r.Revision}
	r.TokenAfter = p.String()
	p.Revision--
	r.TokenBefore = p.String()
}

// auditError converts an error from the audit trail to an *Error.
func auditError(ctx context.Context, err error) *Error {
	switch {
	case errors.Is(err, audit.ErrPosition):
		// Do not quote the position in the error, because the caller may be allowed to see only its encrypted
		// form.
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "cursor",
			Message: audit.ErrPosition.Error(),
			Fix:     "use the value from an earlier response with the same order",
		}
	case errors.Is(err, audit.ErrFilling):
		return &Error{
			Reason:  apierr.NodeNotReady,
			Detail:  apierr.CaseAuditTrailIncomplete,
			Message: err.Error(),
			Fix:     "ask another node, or try again in a minute",
		}
	case errors.Is(err, commitlog.ErrNoTrail):
		return &Error{Reason: apierr.FeatureNotEnabled, Detail: apierr.Case("audit_trail"), Message: err.Error(), Fix: "start it with a data directory"}
	case ctx.Err() != nil:
		return contextError(ctx.Err())
	}
	return nodeError(err)
}

// maxSearchTime limits how long findOrigins searches the audit trail.
const maxSearchTime = 30 * time.Second

// findOrigins searches the audit trail for the write that created each tuple. It returns the same results as
// audit.Trail.Written. t is the request's task.
func (l *openLog) findOrigins(ctx context.Context, v store.View, t *task, tuples []tuple.Tuple) ([]*audit.Record, time.Time, error) {
	// Release the scheduler slot, because reading the audit trail may block on the state machine.
	t.release()
	endRead, err := l.service.trail.beginRead(ctx)
	if err != nil {
		return nil, time.Time{}, err
	}
	defer endRead()
	search, cancel := context.WithTimeout(ctx, beforeDeadline(ctx, maxSearchTime))
	defer cancel()
	records, since, err := l.full().Written(ctx, v.Tenant(), v.Incarnation(), v.Revision(), tuples, func() error { return t.Pause(search) })
	if err != nil {
		return nil, time.Time{}, auditError(ctx, err)
	}
	return records, since, nil
}

// addOrigins looks up who wrote each stored tuple in e.Why and when, and adds that information to e. t is the
// request's task.
func (tn *Tenant) addOrigins(ctx context.Context, v store.View, t *task, e *ExplainResult) error {
	tuples := e.Why.Stored()
	records, since, err := tn.log.findOrigins(ctx, v, t, tuples)
	if err != nil {
		return err
	}

	e.AuditStartTime = since
	e.Origins = map[tuple.Key]*audit.Record{}
	e.Why.Written = map[tuple.Key]string{}
	for i, r := range records {
		key := tuples[i].Key()
		e.Origins[key] = r
		e.Why.Written[key] = describeOrigin(r, since)
	}
	return nil
}

// describeOrigin says when a tuple was written, by whom and why. r is the record of the write, or nil if none
// was found. In that case, the tuple is older than since, unless since is zero.
func describeOrigin(r *audit.Record, since time.Time) string {
	if r == nil {
		if since.IsZero() {
			return "at an unknown time"
		}
		return "before " + since.Format(time.RFC3339)
	}

	text := "at " + r.Time.Format(time.RFC3339)
	if r.Caller != "" {
		text += " by " + r.Caller
	}
	if len(r.Checks) > 0 {
		text += ", authorized by " + strings.Join(r.Checks, " and ")
	}
	if r.Reason != "" {
		text += fmt.Sprintf(", reason %q", r.Reason)
	}
	return text
}

// Record adds a call that changed no data, such as a rejected call, to the reserved tenant's audit trail.
func (rt *ReservedTenant) Record(r audit.Rejection) {
	r.Tenant = rt.tenant.name.stored
	rt.tenant.service.cluster.Rejected(r)
}

// Audit reads the tenant's part of the audit trail. The filters of q must select only what the caller may see.
func (rt *ReservedTenant) Audit(ctx context.Context, q audit.Query) (*audit.Page, error) {
	q.Tenant = rt.tenant.name.stored
	return rt.tenant.service.trail.readSealed(ctx, q)
}
