package replica

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/authz/rowfilterpb"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// RowFilter returns a predicate that selects the rows that q.Subject may access. It computes the filter
// locally if it can, and otherwise sends the request to the cluster. See [client.Client.RowFilter] for the
// request, the result and the errors.
func (r *Replica) RowFilter(ctx context.Context, q client.RowFilterRequest) (*client.RowFilter, error) {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	d, consistency, why := r.routeList(q.Tenant, q.Consistency, q.Type, q.Permission, false)
	if why == local {
		if filter, ok := r.localRowFilter(ctx, d, &q, consistency); ok {
			r.counts.local.add()
			return client.InternalOf(r.client).NewRowFilter(r, q, rowfilterpb.Response(filter))
		}
		why = undecided
	}
	return queryCluster(ctx, r, why, q.Tenant, q.Consistency, func(consistency client.Consistency) (*client.RowFilter, error) {
		q.Consistency = consistency
		return r.client.RowFilter(ctx, q)
	})
}

// localRowFilter computes the row filter for q locally, and reports whether that succeeded. If not, the
// caller sends q to the cluster.
func (r *Replica) localRowFilter(ctx context.Context, d dataset, q *client.RowFilterRequest, c authz.Consistency) (_ *authz.RowFilter, ok bool) {
	message, err := client.InternalOf(r.client).RowFilterMessage(*q)
	if err != nil {
		return nil, false
	}
	query, contextual, ok := queryOf(tuple.Object{}, q.Permission, q.Subject, q.Context, q.ContextualTuples)
	if !ok {
		return nil, false
	}
	request := rowfilterpb.Request(message)
	request.Subject = query.Subject
	request.Context = query.Context
	request.Contextual = contextual
	request.Consistency = c
	filter, err := d.Reader.RowFilter(ctx, request)
	return filter, err == nil
}
