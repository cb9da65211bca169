package replica

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// ListCandidates returns the IDs and subjects through which q.Subject may have a permission, for use
// as a filter in a database query. It answers from the local copy if it can, and otherwise calls
// [client.Client.ListCandidates], which describes the request and the result.
func (r *Replica) ListCandidates(ctx context.Context, q client.CandidatesRequest) (client.Candidates, error) {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	d, consistency, why := r.routeList(q.Tenant, q.Consistency, q.Type, q.Permission, "", nil)
	if why == local {
		if found, ok := d.candidates(ctx, &q, consistency); ok {
			r.counts.local.add()
			return found, nil
		}
		why = undecided
	}
	return askCluster(ctx, r, why, q.Tenant, q.Consistency, func(consistency client.Consistency) (client.Candidates, error) {
		q.Consistency = consistency
		return r.client.ListCandidates(ctx, q)
	})
}

// candidates answers q from the local copy. After any error, ok is false and the caller asks the cluster.
func (d dataset) candidates(ctx context.Context, q *client.CandidatesRequest, consistency authz.Consistency) (found client.Candidates, ok bool) {
	question, contextual, ok := questionOf(tuple.Object{}, q.Permission, q.Subject, q.Context, q.Contextual)
	if !ok {
		return found, false
	}
	a, err := d.Reader.ListCandidates(ctx, authz.ListObjectsRequest{
		Type: q.Type, Permission: q.Permission, Subject: question.Subject, Context: question.Context, Contextual: contextual,
		ContextualOnly: authz.ContextualOnly(q.ContextualOnly), Consistency: consistency, Limit: max(q.Limit, 0),
	}, q.Through)
	switch {
	case err != nil:
		return found, false
	case a.TooMany:
		return client.Candidates{TooMany: true, Token: a.Token}, true
	}
	found = client.Candidates{IDs: []string{}, Subjects: map[string][]tuple.Subject{}, Token: a.Token}
	for _, c := range a.All {
		if c.Relation == "" {
			found.IDs = append(found.IDs, c.Subject.ID)
		} else {
			found.Subjects[c.Relation] = append(found.Subjects[c.Relation], c.Subject)
		}
	}
	return found, true
}
