package authz

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
)

// This file chooses the revision that a request reads.
//
// Every committed log entry creates a revision, and the store keeps recent revisions readable (MVCC). Any
// node can serve reads, but it may lag behind the leader. The request's ConsistencyMode says how much lag is
// acceptable. A consistency token, which the Zanzibar paper (Pang et al., 2019) calls a zookie, names a
// revision that the client has already seen.
//
// For example, a client revokes Bob's access and gets a token for revision 12. The cluster has since
// committed revision 15. The client's next check reaches a node that has applied only revision 10:
//
//	mode          the node waits for                reads revision   Bob is
//	Any           nothing                           10               still allowed
//	AtLeast(12)   revision 12                       12 or later      denied
//	Exactly(12)   revision 12                       12               denied
//	Latest        the leader's read index, here 15  15 or later      denied
//
// Any and AtLeast normally need no round trip to the leader, so a partitioned node could serve them forever
// and never see a revocation. To bound that, both fail once the node has not heard from a leader for
// Options.MaxStaleness (see checkAge).
//
// A revision number alone is ambiguous: a restored cluster may reuse numbers, and a tenant may be deleted and
// created again. So a token also names the cluster, the cluster's incarnation and the tenant's incarnation,
// and awaitToken verifies all three. consistency_predecessor.go handles tokens from before a restore, and consistency_fallback.go
// implements LatestOrAny.

// A ConsistencyMode specifies how fresh the data for a request must be.
type ConsistencyMode uint8

const (
	// Any reads the node's local data without waiting. That data may be up to Options.MaxStaleness old.
	Any ConsistencyMode = iota
	// AtLeast reads the token's revision or a later one. It waits for that revision until the request's
	// deadline. Like Any, it rejects data that is older than Options.MaxStaleness, so sending an old token
	// never yields staler data than sending none.
	AtLeast
	// Exactly reads exactly the token's revision.
	Exactly
	// Latest includes every write that was acknowledged before the request.
	Latest
	// AfterForeign is for requests with a token that another system issued before the data was migrated to
	// pemba. It behaves like Latest, and its uses are counted in Service.ForeignTokens.
	AfterForeign
	// LatestOrAny behaves like Latest, but falls back to Any while the node has no leader. API adapters must
	// use it only when Service.DefaultMode returns it.
	LatestOrAny
)

// Consistency is a mode and, for the modes AtLeast and Exactly, a consistency token.
type Consistency struct {
	Mode  ConsistencyMode
	Token string
}

// view returns the view that satisfies c.
func (tn *Tenant) view(ctx context.Context, c Consistency) (store.View, error) {
	if c.Mode == LatestOrAny && tn.isReserved {
		c.Mode = Latest
	}

	var err error
	switch c.Mode {
	case Any:
		err = tn.checkAge(ctx)
	case AfterForeign:
		tn.service.foreign.latest.Add(1)
		fallthrough
	case Latest:
		err = tn.log.catchUp(ctx)
	case LatestOrAny:
		err = tn.log.catchUpOrFallBack(ctx)
	default:
		v, err := tn.viewOfToken(ctx, c)
		if err != nil && hasReason(err, apierr.ClusterMismatch) && tn.service.IsEdge() {
			// The cluster may have issued the token after a restore that this edge has not seen yet. In that
			// case, catching up fails, and its error is the more useful one.
			err = cmp.Or(tn.log.catchUp(ctx), err)
		}
		return v, err
	}
	if err != nil {
		return store.View{}, err
	}

	v, err := tn.log.Store().View(tn.name.stored, 0)
	if err != nil {
		return v, tn.viewError(err)
	}
	tn.chargeRequest(ctx)
	return v, nil
}

// freshLimit returns the age up to which local data counts as fresh. Older data may be served only if its age
// is reported to the caller.
func (s *Service) freshLimit() time.Duration {
	return min(s.opts.MaxStaleness, DefaultMaxStaleness)
}

// checkFresh returns an error if local data may be older than freshLimit.
func (l *openLog) checkFresh() error {
	if !l.Ready() {
		return notReady()
	}
	if l.LastContact() > l.service.freshLimit() {
		return l.service.stale(l.service.freshLimit())
	}
	return nil
}

// checkAge returns an error if the local data may be too stale for a read at Any or AtLeast.
//
// Data within freshLimit is always accepted. Older data is accepted up to Options.MaxStaleness, provided that
// Options.ReportAge can tell the caller its age. After a restart, the age counts as infinite until the node
// has heard from a leader.
func (tn *Tenant) checkAge(ctx context.Context) error {
	err := tn.log.checkFresh()
	if err == nil || tn.isReserved || tn.service.opts.MaxStaleness <= DefaultMaxStaleness || !tn.log.Ready() {
		return err
	}
	age := tn.log.LastContact()
	if age > tn.service.opts.MaxStaleness {
		return tn.service.stale(tn.service.opts.MaxStaleness)
	}
	if tn.service.opts.ReportAge == nil || !tn.service.opts.ReportAge(ctx, age) {
		return err
	}
	return nil
}

func (s *Service) stale(limit time.Duration) *Error {
	return &Error{
		Reason:  apierr.NodeStale,
		Message: fmt.Sprintf("this node has had no contact with %s for more than %v", s.opts.Upstream.Name, limit),
		Fix:     "try another node",
	}
}

// freshFor returns how much longer this node stays fresh without contact with a leader. It returns
// at least 10 ms, to prevent busy loops.
func (l *openLog) freshFor() time.Duration {
	return max(l.service.freshLimit()-l.LastContact(), 10*time.Millisecond)
}

func notReady() *Error {
	return &Error{
		Reason:  apierr.NodeNotReady,
		Message: "this node is still catching up, its disk is full, or its clock is wrong",
		Fix:     "try another node, or try again later",
	}
}

// catchUp waits until the store includes every write that was acknowledged before
// the call.
func (l *openLog) catchUp(ctx context.Context) error {
	if _, isLog := l.Source.(commitlog.Log); !isLog {
		return &Error{Reason: apierr.NodeNotReady, Message: "a replica does not know the latest revision", Fix: "ask the cluster"}
	}
	if err := l.readIndex(ctx); err != nil {
		return nodeError(err)
	}
	return nil
}

// tokenField is the request field that errors about a consistency token refer to.
const tokenField = "consistency.token"

// viewOfToken returns the view for the modes AtLeast and Exactly.
func (tn *Tenant) viewOfToken(ctx context.Context, c Consistency) (store.View, error) {
	p, err := consistencytoken.Parse(c.Token)
	if err != nil {
		return store.View{}, malformedToken(tokenField, c.Token)
	}
	if err := tn.awaitToken(ctx, p, tokenField, c.Token); err != nil {
		if c.Mode == AtLeast {
			return tn.viewAfterRestore(ctx, c.Token, p, err)
		}
		return store.View{}, err
	}

	revision := p.Revision
	if c.Mode == AtLeast {
		if err := tn.checkAge(ctx); err != nil {
			return store.View{}, err
		}
		// Revision 0 selects the newest view.
		revision = 0
	}

	v, err := tn.log.Store().View(tn.name.stored, revision)
	switch {
	case err != nil:
		return v, tn.viewError(err)
	case v.Incarnation() != p.Tenant:
		// The tenant was deleted and created again during the wait.
		return v, otherTenant(tokenField, c.Token)
	case v.Revision() < p.Revision:
		// The revision was applied, but the log has lost it since then.
		return v, notReady()
	}

	// The log may have been recovered since the token was checked.
	if err := tn.log.checkCluster(p, tokenField, c.Token); err != nil {
		return v, err
	}
	tn.chargeRequest(ctx)
	return v, nil
}

// awaitToken waits until the store has applied the revision in p, and then checks that p belongs to this
// cluster and tenant. It fails immediately if the cluster has not committed that revision. The field and
// token arguments are used only in errors.
//
// The wait must come first. A lagging node may not know yet that the tenant was created or that the cluster
// was restored, and would reject a valid token.
func (tn *Tenant) awaitToken(ctx context.Context, p consistencytoken.Position, field, token string) error {
	if !tn.log.Ready() {
		return notReady()
	}

	digest, incarnation := tn.log.clusterIncarnation()
	if incarnation == 0 || (p.Cluster == digest && p.Incarnation > incarnation) {
		// The token may have been issued after a tenant creation or a recovery that this node has not seen
		// yet.
		if err := tn.log.catchUp(ctx); err != nil {
			return err
		}
		digest, incarnation = tn.log.clusterIncarnation()
	}
	if incarnation == 0 {
		// The tenant has never had a log.
		return unknownTenant(tn.name.shown)
	}

	if p.Cluster == digest && p.Incarnation >= incarnation && p.Revision > tn.log.Store().Revision() {
		if err := tn.log.awaitRevision(ctx, p.Revision); err != nil {
			if _, now := tn.log.clusterIncarnation(); now == incarnation || now == p.Incarnation {
				return nodeError(err)
			}
			// The cluster's incarnation changed during the wait. checkCluster decides whether the token is
			// still valid.
		}
	}

	if err := tn.log.checkCluster(p, field, token); err != nil {
		return err
	}
	return tn.checkTenant(p, field, token)
}

// checkCluster checks that this cluster issued the token p. A token from an earlier incarnation of the
// cluster is valid only if the current data still contains its revision.
func (l *openLog) checkCluster(p consistencytoken.Position, field, token string) error {
	switch digest, incarnation := l.clusterIncarnation(); {
	case p.Cluster != digest:
		return &Error{
			Reason:  apierr.ClusterMismatch,
			Field:   field,
			Value:   token,
			Message: "the token belongs to another cluster or tenant, or is from before a restore",
			Fix:     "use a token of this tenant in this cluster",
		}
	case p.Incarnation != incarnation && !l.Store().Contains(p.Cluster, p.Incarnation, p.Revision):
		return oldIncarnation(field, token)
	}
	return nil
}

// checkTenant checks that p belongs to the current incarnation of the tenant.
func (tn *Tenant) checkTenant(p consistencytoken.Position, field, token string) error {
	info, ok := tn.log.Store().Tenant(tn.name.stored)
	switch {
	case !ok:
		return tn.log.unknownTenant(tn.name)
	case info.Incarnation != p.Tenant:
		return otherTenant(field, token)
	case p.Revision < p.Tenant:
		// A real token never has a revision from before its tenant was created.
		return malformedToken(field, token)
	}
	return nil
}

func malformedToken(field, token string) *Error {
	return &Error{
		Reason:  apierr.InvalidConsistencyToken,
		Field:   field,
		Value:   token,
		Message: "this is not a consistency token",
		Fix:     "send the token exactly as you received it",
	}
}

func oldIncarnation(field, token string) *Error {
	return &Error{
		Reason:  apierr.ClusterRestored,
		Field:   field,
		Value:   token,
		Message: "the token is from before this cluster was recovered",
		Fix:     "read again and use the token of that response",
	}
}

func otherTenant(field, token string) *Error {
	return &Error{
		Reason:  apierr.TenantMismatch,
		Field:   field,
		Value:   token,
		Message: "the token belongs to another tenant, or to one that was deleted and created again",
		Fix:     "use a token of this tenant",
	}
}

// An issuedToken caches the text of a tenant's most recent consistency token. Queries that read the same
// revision can then share one string.
type issuedToken struct {
	position consistencytoken.Position
	text     string
}

// token returns the token of v's revision.
func (l *openLog) token(v store.View) string {
	return l.tokenAt(v.Incarnation(), v.Revision())
}

// tokenAt returns the consistency token of revision rev. tenant is the tenant's incarnation.
func (l *openLog) tokenAt(tenant, rev uint64) string {
	digest, incarnation := l.clusterIncarnation()
	return l.service.tokenOf(consistencytoken.Position{Cluster: digest, Incarnation: incarnation, Tenant: tenant, Revision: rev})
}

// tokenOf returns p encoded as a consistency token, using a small cache to avoid allocation.
func (s *Service) tokenOf(p consistencytoken.Position) string {
	// Tenants in different logs often have the same incarnation. Hash the cluster too, so that they use
	// different slots.
	slot := &s.issued[(p.Tenant+uint64(p.Cluster[0]))%uint64(len(s.issued))]
	if last := slot.Load(); last != nil && last.position == p {
		return last.text
	}
	next := &issuedToken{p, p.String()}
	slot.Store(next)
	return next.text
}

// clusterIncarnation returns the digest of the cluster's UUID, and the cluster's current incarnation.
func (l *openLog) clusterIncarnation() (digest [16]byte, incarnation uint64) {
	return l.Store().Identity()
}
