package authz

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/consistencytoken"
	"github.com/pemba-authz/pemba/store"
)

// Applications store consistency tokens, so AtLeast accepts the tokens of the histories that
// restored or recovered data descends from (store.Predecessor), as far as it contains them.

// provenance says how a token of another history relates to a tenant's data.
type provenance uint8

const (
	unrelated     provenance = iota
	contained                // the data contains the token's revision
	lost                     // the data descends from an earlier revision of the token's history
	ofOtherTenant            // the cluster contains the token's revision, but of another tenant
)

// provenanceOf returns how p relates to the tenant at v. The tenant's own predecessors come
// first: it may have been restored from another archive than the cluster.
func provenanceOf(data *store.Store, v store.View, p consistencytoken.Position) provenance {
	result := unrelated
	if p.Revision < p.Tenant { // cannot have been issued
		return result
	}
	for q := range v.Predecessors() {
		if q.Cluster == p.Cluster && q.Incarnation == p.Incarnation && q.Tenant == p.Tenant {
			if p.Revision <= q.Revision {
				return contained
			}
			result = lost
		}
	}
	system, err := data.View(store.SystemTenant, 0)
	if err != nil || result == lost {
		return result
	}
	for q := range system.Predecessors() {
		switch {
		case q.Cluster != p.Cluster || q.Incarnation != p.Incarnation:
		case p.Revision > q.Revision:
			result = lost
		case p.Tenant == v.Incarnation():
			return contained
		default:
			return ofOtherTenant
		}
	}
	return result
}

// viewAfterRestore returns a view for AtLeast with a token that awaitToken has refused.
func (s *Service) viewAfterRestore(ctx context.Context, tenant, token string, p consistencytoken.Position, refused error) (store.View, error) {
	digest, incarnation := s.clusterIncarnation()
	isOwn := p.Cluster == digest && p.Incarnation == incarnation
	if !s.node.Ready() || ctx.Err() != nil || isOwn && !hasReason(refused, apierr.OtherTenant) {
		return store.View{}, refused
	}
	tooOld := s.checkAge(ctx) // before the view, which is then at least as new
	v, err := s.node.Store().View(tenant, 0)
	if err != nil {
		return v, s.viewError(err)
	}
	from := provenanceOf(s.node.Store(), v, p)
	switch {
	case from == contained:
		return v, tooOld
	case from == ofOtherTenant, from == unrelated && isOwn:
		return store.View{}, otherTenant(tokenField, token)
	case s.opts.ForeignTokensLatest:
		s.foreign.latest.Add(1)
		return s.view(ctx, tenant, Consistency{Mode: Latest})
	}
	s.foreign.refused.Add(1)
	if from == unrelated {
		return store.View{}, refused
	}
	reason := apierr.OldIncarnation
	if p.Cluster != digest {
		reason = apierr.ForeignToken
	}
	return store.View{}, &Error{Reason: reason, Field: tokenField, Value: token,
		Message: "the token is newer than the data that was restored or recovered, so its write may be lost",
		Fix:     "repeat the write and store its token, or read with the consistency latest"}
}

// foreignTokens counts the requests with AtLeast whose token is of a lost write or another cluster.
type foreignTokens struct{ refused, latest atomic.Uint64 }

// ForeignTokens returns the number of requests with AtLeast whose token was of a lost write or of
// another cluster: those that were refused, and those that were read with Latest instead.
func (s *Service) ForeignTokens() (refused, latest uint64) {
	return s.foreign.refused.Load(), s.foreign.latest.Load()
}

// NewestTokens returns, for RestoreRequest.Tokens, the newest token of each history that the tenant
// at v contains. v is the newest view of data.
func NewestTokens(data *store.Store, v store.View) []string {
	all := slices.Collect(v.Predecessors())
	if system, err := data.View(store.SystemTenant, 0); err == nil {
		all = slices.AppendSeq(all, system.Predecessors())
	}
	id, incarnation := data.Cluster()
	all = append(all, store.Predecessor{Cluster: store.ClusterDigest(id), Incarnation: incarnation, Revision: v.Revision()})
	var tokens []string
	for _, q := range all {
		if q.Tenant == 0 {
			q.Tenant = v.Incarnation()
		}
		if q.Tenant <= q.Revision { // otherwise, the tenant was created later
			tokens = append(tokens, consistencytoken.Position{Cluster: q.Cluster, Incarnation: q.Incarnation, Tenant: q.Tenant, Revision: q.Revision}.String())
		}
	}
	return tokens[max(len(tokens)-store.MaxPredecessors, 0):]
}

// predecessorsOf returns the store.PredecessorsRecord of a tenant that contains tokens.
func predecessorsOf(tokens []string) (record []byte, err error) {
	if len(tokens) > store.MaxPredecessors {
		return nil, &Error{Reason: apierr.TooMany, Field: "tokens",
			Message: fmt.Sprintf("%d tokens; the limit is %d", len(tokens), store.MaxPredecessors), Fix: "omit the oldest ones"}
	}
	for i, token := range tokens {
		p, err := consistencytoken.Parse(token)
		if err != nil || p.Tenant == 0 {
			return nil, malformedToken(fmt.Sprintf("tokens[%d]", i), token)
		}
		record = store.AppendPredecessor(record, store.Predecessor{Cluster: p.Cluster, Incarnation: p.Incarnation, Tenant: p.Tenant, Revision: p.Revision})
	}
	return record, nil
}
