package authz

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
)

// A restore or a recovery starts a new history of revisions, but applications still hold consistency tokens
// from the old one. The restored data therefore records its predecessors: the histories that it descends
// from, each with the last revision that it contains (see store.Predecessor). AtLeast accepts a predecessor's
// tokens up to that revision.
//
// For example, if a backup was taken at revision 100, the restored cluster accepts an old token for revision
// 90. It rejects a token for revision 110, whose write has been lost.

// A provenance describes how a consistency token from before a restore or a recovery relates to a tenant's
// current data.
type provenance uint8

const (
	// unrelated means that the data does not descend from the token's history.
	unrelated provenance = iota
	// contained means that the data contains the token's revision.
	contained
	// lost means that the data descends from the token's history, but is older than the token's revision.
	lost
	// ofOtherTenant means that the data contains the token's revision, but the token belongs to another
	// tenant.
	ofOtherTenant
)

// provenanceOf reports how the token p relates to the tenant's data in v. It checks the tenant's own
// predecessors first, because the tenant and the cluster may have been restored from different archives.
func provenanceOf(data *store.Store, v store.View, p consistencytoken.Position) provenance {
	result := unrelated
	if p.Revision < p.Tenant {
		// The position is impossible, because its revision is older than its tenant.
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
	for _, q := range clusterPredecessors(system) {
		switch {
		case q.Cluster != p.Cluster || q.Incarnation != p.Incarnation:
			// The token is not from this predecessor.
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

// clusterPredecessors returns the cluster's earlier revision histories, including terms that have ended. Its
// argument must be a view of store.SystemTenant.
func clusterPredecessors(system store.View) []store.Predecessor {
	return slices.AppendSeq(slices.Collect(system.Predecessors()), system.Terms())
}

// viewAfterRestore gives an AtLeast token a second chance after awaitToken has rejected it, because the token
// may predate a restore. The last argument is the error from awaitToken.
//
// If the restored data contains the token's revision, viewAfterRestore returns the newest view. Otherwise it
// fails, or reads at Latest if Options.ForeignTokensLatest is set.
func (tn *Tenant) viewAfterRestore(ctx context.Context, token string, p consistencytoken.Position, rejected error) (store.View, error) {
	digest, incarnation := tn.log.clusterIncarnation()
	isOwn := p.Cluster == digest && p.Incarnation == incarnation
	if !tn.log.Ready() || ctx.Err() != nil || (isOwn && !hasReason(rejected, apierr.TenantMismatch)) {
		return store.View{}, rejected
	}

	// Check the age before taking the view, so that the view is at least as fresh as the age that was
	// checked.
	tooOld := tn.checkAge(ctx)
	v, err := tn.log.Store().View(tn.name.stored, 0)
	if err != nil {
		return v, tn.viewError(err)
	}

	origin := provenanceOf(tn.log.Store(), v, p)
	switch {
	case origin == contained:
		return v, tooOld
	case origin == ofOtherTenant, origin == unrelated && isOwn:
		return store.View{}, otherTenant(tokenField, token)
	case tn.service.opts.ForeignTokensLatest:
		tn.service.foreign.latest.Add(1)
		return tn.view(ctx, Consistency{Mode: Latest})
	}

	tn.service.foreign.rejected.Add(1)
	if origin == unrelated {
		return store.View{}, rejected
	}

	reason := apierr.ClusterRestored
	if p.Cluster != digest {
		reason = apierr.ClusterMismatch
	}
	return store.View{}, &Error{
		Reason:  reason,
		Field:   tokenField,
		Value:   token,
		Message: "the token is newer than the data that was restored or recovered, so its write may be lost",
		Fix:     "retry the write and store its token, or read with the consistency latest",
	}
}

// foreignTokens holds the counters of Service.ForeignTokens.
type foreignTokens struct{ rejected, latest atomic.Uint64 }

// ForeignTokens counts the requests whose consistency token came from a lost write, another cluster or
// another system. It returns how many were rejected, and how many were served at Latest instead.
func (s *Service) ForeignTokens() (rejected, latest uint64) {
	return s.foreign.rejected.Load(), s.foreign.latest.Load()
}

// NewestTokens returns a consistency token for the tenant's current revision history, and one for each
// history that it descends from. Each token marks the last revision that the tenant's data includes from that
// history. v must be the tenant's newest view.
//
// Pass the result as RestoreRequest.Tokens to keep old tokens valid after a restore.
func NewestTokens(data *store.Store, v store.View) []string {
	all := slices.Collect(v.Predecessors())
	if system, err := data.View(store.SystemTenant, 0); err == nil {
		all = append(all, clusterPredecessors(system)...)
	}
	id, incarnation := data.Cluster()
	all = append(all, store.Predecessor{Cluster: store.ClusterDigest(id), Incarnation: incarnation, Revision: v.Revision()})
	var tokens []string
	for _, q := range all {
		if q.Tenant == 0 {
			q.Tenant = v.Incarnation()
		}
		// Skip the histories that ended before the tenant was created.
		if q.Tenant <= q.Revision {
			tokens = append(tokens, consistencytoken.Position{Cluster: q.Cluster, Incarnation: q.Incarnation, Tenant: q.Tenant, Revision: q.Revision}.String())
		}
	}
	return tokens[max(len(tokens)-store.MaxPredecessors, 0):]
}

// predecessorsOf encodes RestoreRequest.Tokens as the value of store.PredecessorsRecord.
func predecessorsOf(tokens []string) (record []byte, err error) {
	if len(tokens) > store.MaxPredecessors {
		return nil, &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitItemCount,
			Limit:   store.MaxPredecessors,
			Field:   "consistency_tokens",
			Message: fmt.Sprintf("%d tokens; the limit is %d", len(tokens), store.MaxPredecessors),
			Fix:     "omit the oldest ones",
		}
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
