package authz

import (
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/consistencytoken"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// A ConsistencyMode says how fresh the data behind an answer must be.
type ConsistencyMode uint8

const (
	// Any answers immediately from local data, which may be up to
	// Options.MaxStaleness old.
	Any ConsistencyMode = iota
	// AtLeast answers from the token's revision or a later one. It waits for the
	// revision until the request's deadline. Like Any, it refuses data that is older than
	// Options.MaxStaleness: an old token must not allow older data than no token would.
	AtLeast
	// Exactly answers from the token's revision.
	Exactly
	// Latest includes every write that was acknowledged before the request.
	Latest
	// AfterForeign is for callers whose token was issued by another system, before their data was
	// moved here. It behaves as Latest does, and Service.ForeignTokens counts its uses.
	AfterForeign
	// LatestOrAny behaves as Latest does, but as Any while the node has no leader. Front doors get it only
	// from Service.DefaultMode.
	LatestOrAny
)

// Consistency is a mode and, for the modes AtLeast and Exactly, a consistency token.
type Consistency struct {
	Mode  ConsistencyMode
	Token string
}

// view returns the view of tenant that satisfies c.
func (s *Service) view(ctx context.Context, tenant string, c Consistency) (store.View, error) {
	name, err := s.tenantName(ctx, tenant)
	if err != nil {
		return store.View{}, err
	}
	switch c.Mode {
	case Any:
		err = s.checkAge(ctx)
	case AfterForeign:
		s.foreign.latest.Add(1)
		fallthrough
	case Latest:
		err = s.catchUp(ctx)
	case LatestOrAny:
		err = s.catchUpOrFallBack(ctx)
	default:
		return s.viewOfToken(ctx, name, c)
	}
	if err != nil {
		return store.View{}, err
	}
	v, err := s.node.Store().View(name, 0)
	if err != nil {
		return v, s.viewError(err)
	}
	s.serve(ctx, name)
	return v, nil
}

// freshLimit returns the age up to which data is served without telling the caller its age.
func (s *Service) freshLimit() time.Duration {
	return min(s.opts.MaxStaleness, DefaultMaxStaleness)
}

// checkFresh returns an error if local data may be older than freshLimit.
func (s *Service) checkFresh() error {
	if !s.node.Ready() {
		return notReady()
	}
	if s.node.LastContact() > s.freshLimit() && !faulty.StaleAny {
		return s.stale(s.freshLimit())
	}
	return nil
}

// checkAge returns an error if local data may be too old for an answer at Any or AtLeast. Data that
// is older than freshLimit but within Options.MaxStaleness is accepted only if Options.ReportAge
// can tell the caller its age. After a restart, the age counts as infinite until the node has had
// contact with a leader.
func (s *Service) checkAge(ctx context.Context) error {
	err := s.checkFresh()
	if err == nil || s.reservedName != "" || s.opts.MaxStaleness <= DefaultMaxStaleness || !s.node.Ready() {
		return err
	}
	age := s.node.LastContact()
	if age > s.opts.MaxStaleness {
		return s.stale(s.opts.MaxStaleness)
	}
	if s.opts.ReportAge == nil || !s.opts.ReportAge(ctx, age) {
		return err
	}
	return nil
}

func (s *Service) stale(limit time.Duration) *Error {
	return &Error{Reason: apierr.Stale,
		Message: fmt.Sprintf("this node has had no contact with %s for more than %v", s.opts.Upstream.Name, limit), Fix: "try another node"}
}

// freshFor returns how much longer this node stays fresh without contact with a leader. It returns
// at least 10 ms, to prevent busy loops.
func (s *Service) freshFor() time.Duration {
	return max(s.freshLimit()-s.node.LastContact(), 10*time.Millisecond)
}

func notReady() *Error {
	return &Error{Reason: apierr.NotReady, Message: "this node is still catching up, or its clock is wrong", Fix: "try another node, or try again later"}
}

// catchUp waits until the store includes every write that was acknowledged before
// the call.
func (s *Service) catchUp(ctx context.Context) error {
	if s.isReader {
		return &Error{Reason: apierr.NotReady, Message: "a replica does not know the latest revision", Fix: "ask the cluster"}
	}
	if err := s.readIndex(ctx); err != nil {
		return nodeError(err)
	}
	return nil
}

// tokenField is the field of a request that errors about its consistency token name.
const tokenField = "consistency.token"

// viewOfToken returns the view for the modes AtLeast and Exactly.
func (s *Service) viewOfToken(ctx context.Context, tenant string, c Consistency) (store.View, error) {
	p, err := consistencytoken.Parse(c.Token)
	if err != nil {
		return store.View{}, malformedToken(tokenField, c.Token)
	}
	if err := s.awaitToken(ctx, p, tenant, tokenField, c.Token); err != nil {
		if c.Mode == AtLeast {
			return s.viewAfterRestore(ctx, tenant, c.Token, p, err)
		}
		return store.View{}, err
	}
	revision := p.Revision
	if c.Mode == AtLeast {
		if err := s.checkAge(ctx); err != nil {
			return store.View{}, err
		}
		// Revision 0 selects the newest view.
		revision = 0
	}
	v, err := s.node.Store().View(tenant, revision)
	switch {
	case err != nil:
		return v, s.viewError(err)
	case v.Incarnation() != p.Tenant:
		// The tenant was deleted and created again during the wait.
		return v, otherTenant(tokenField, c.Token)
	}
	// The log may have been recovered since the token was checked.
	if err := s.checkCluster(p, tokenField, c.Token); err != nil {
		return v, err
	}
	s.serve(ctx, tenant)
	return v, nil
}

// awaitToken waits until the store has applied p's revision, and then checks that p belongs to this
// cluster and tenant. It fails immediately if the cluster has not committed the revision. The wait
// must come first, because a lagging node may not know yet that the tenant was created or the
// cluster restored, and would refuse a valid token.
func (s *Service) awaitToken(ctx context.Context, p consistencytoken.Position, tenant, field, token string) error {
	if !s.node.Ready() {
		return notReady()
	}
	digest, incarnation := s.clusterIncarnation()
	if !s.isReader && (incarnation == 0 || p.Cluster == digest && p.Incarnation > incarnation) {
		// The token may be from after a creation or a recovery that this node has not seen yet.
		if err := s.catchUp(ctx); err != nil {
			return err
		}
		digest, incarnation = s.clusterIncarnation()
	}
	if incarnation == 0 {
		// The tenant has never had a log.
		return unknownTenant(tenant)
	}
	if p.Cluster == digest && p.Incarnation >= incarnation && p.Revision > s.node.Store().Revision() && !faulty.NoWait {
		if err := s.awaitRevision(ctx, p.Revision); err != nil {
			return nodeError(err)
		}
	}
	if err := s.checkCluster(p, field, token); err != nil {
		return err
	}
	return s.checkTenant(p, tenant, field, token)
}

// checkCluster checks that p belongs to this cluster and was issued after the last
// restore.
func (s *Service) checkCluster(p consistencytoken.Position, field, token string) error {
	switch digest, incarnation := s.clusterIncarnation(); {
	case p.Cluster != digest:
		return &Error{Reason: apierr.ForeignToken, Field: field, Value: token,
			Message: "the token belongs to another cluster or tenant, or is from before a restore", Fix: "use a token of this tenant in this cluster"}
	case p.Incarnation != incarnation:
		return &Error{Reason: apierr.OldIncarnation, Field: field, Value: token,
			Message: "the token is from before this cluster was recovered", Fix: "read again and use the token of that response"}
	}
	return nil
}

// checkTenant checks that p belongs to the current incarnation of the tenant.
func (s *Service) checkTenant(p consistencytoken.Position, tenant, field, token string) error {
	info, ok := s.node.Store().Tenant(tenant)
	switch {
	case !ok:
		return s.unknownTenant(tenant)
	case info.Incarnation != p.Tenant:
		return otherTenant(field, token)
	case p.Revision < p.Tenant:
		// No token has a revision from before its tenant was created.
		return malformedToken(field, token)
	}
	return nil
}

func malformedToken(field, token string) *Error {
	return &Error{Reason: apierr.MalformedToken, Field: field, Value: token,
		Message: "this is not a consistency token", Fix: "send the token exactly as you received it"}
}

func otherTenant(field, token string) *Error {
	return &Error{Reason: apierr.OtherTenant, Field: field, Value: token,
		Message: "the token belongs to another tenant, or to one that was deleted and created again", Fix: "use a token of this tenant"}
}

// An issuedToken caches the text of the last token that was issued for a tenant, so that all
// questions between two writes share one string.
type issuedToken struct {
	position consistencytoken.Position
	text     string
}

// token returns the token of v's revision.
func (s *Service) token(v store.View) string {
	return s.tokenAt(v.Incarnation(), v.Revision())
}

// tokenAt returns the token of revision rev for the tenant with the given incarnation.
func (s *Service) tokenAt(tenant, rev uint64) string {
	digest, incarnation := s.clusterIncarnation()
	return s.tokenOf(consistencytoken.Position{Cluster: digest, Incarnation: incarnation, Tenant: tenant, Revision: rev})
}

// tokenOf returns the text of p.
func (s *Service) tokenOf(p consistencytoken.Position) string {
	// Tenants in different logs often have the same incarnation, but their clusters differ.
	slot := &s.issued[(p.Tenant+uint64(p.Cluster[0]))%uint64(len(s.issued))]
	if last := slot.Load(); last != nil && last.position == p {
		return last.text
	}
	next := &issuedToken{p, p.String()}
	slot.Store(next)
	return next.text
}
