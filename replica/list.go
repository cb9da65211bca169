package replica

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// maxListed is the maximum number of results in a locally evaluated list. All results are buffered before the
// first is yielded, so that the request can still fall back to the cluster after an error.
const maxListed = 100_000

// ListObjects yields the IDs of the objects on which a subject has a permission. It evaluates the query
// locally if it can, and otherwise sends it to the cluster. See [client.Client.ListObjects] for the query and
// the results.
//
// A local list collects all results before it yields the first, so set q.Limit if you need only a few. Lists
// with a Cursor, and lists of more than 100,000 results, always go to the cluster.
func (r *Replica) ListObjects(ctx context.Context, q client.ObjectQuery) iter.Seq2[string, error] {
	return client.InternalOf(r.client).IDs(q, r.listObjects(ctx, q, nil))
}

// ListObjectsPage is like [client.Client.ListObjectsPage]. A query with a Limit or a Cursor always goes to
// the cluster, because a Replica does not support cursors.
func (r *Replica) ListObjectsPage(ctx context.Context, q client.ObjectQuery) (client.ListPage, error) {
	var info client.PageInfo
	return pageOf(r.listObjects(ctx, q, &info), &info)
}

// listObjects yields the results of q, evaluated locally or by the cluster. If info is not nil, it is filled
// in with the page information.
func (r *Replica) listObjects(ctx context.Context, q client.ObjectQuery, info *client.PageInfo) iter.Seq2[client.ListResult, error] {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)

	fromReplica := func() ([]client.ListResult, reason) {
		d, consistency, why := r.routeList(q.Tenant, q.Consistency, q.Type, q.Permission, q.Cursor != "" || (info != nil && q.Limit > 0))
		query, contextual, ok := queryOf(tuple.Object{}, q.Permission, q.Subject, q.Context, q.ContextualTuples)
		if why != local || !ok || q.Limit < 0 {
			return nil, cmp.Or(why, undecided)
		}

		return collect(ctx, info, func() (*authz.List, error) {
			return d.Reader.ListObjects(ctx, authz.ListObjectsRequest{
				Type:                q.Type,
				Permission:          q.Permission,
				Subject:             query.Subject,
				Context:             query.Context,
				Contextual:          contextual,
				ContextualRelations: q.ContextualRelations,
				Consistency:         consistency,
				Prefix:              q.IDPrefix,
				Limit:               q.Limit,
				Include:             authz.Include{Conditional: q.IncludeConditional, Errors: q.IncludeErrors},
			})
		})
	}

	fromCluster := func() (remote iter.Seq2[client.ListResult, error], err error) {
		q := q // Copy q, because the list may be iterated again.
		if q.Cursor == "" {
			// A request for a single result is enough for the server to validate the token.
			validateToken := func() error {
				first := q
				first.Limit = 1
				first.IncludeConditional = true
				first.IncludeErrors = true
				_, err := r.client.ListObjectsPage(ctx, first)
				return err
			}
			q.Consistency, err = r.remoteConsistency(ctx, q.Tenant, q.Consistency, validateToken)
		}
		return client.InternalOf(r.client).ListObjects(ctx, q, info), err
	}

	return r.list(fromReplica, fromCluster)
}

// ListSubjects yields the subjects that have a permission on an object. It evaluates the query locally under
// the same conditions as [Replica.ListObjects], and otherwise sends it to the cluster. See
// [client.Client.ListSubjects] for the query and the results.
func (r *Replica) ListSubjects(ctx context.Context, q client.SubjectQuery) iter.Seq2[client.ListResult, error] {
	return r.listSubjects(ctx, q, nil)
}

// ListSubjectsPage is like [client.Client.ListSubjectsPage]. A query with a Limit or a Cursor always goes to
// the cluster.
func (r *Replica) ListSubjectsPage(ctx context.Context, q client.SubjectQuery) (client.ListPage, error) {
	var info client.PageInfo
	return pageOf(r.listSubjects(ctx, q, &info), &info)
}

// listSubjects yields the results of q, evaluated locally or by the cluster. If info is not nil, it is filled
// in with the page information.
func (r *Replica) listSubjects(ctx context.Context, q client.SubjectQuery, info *client.PageInfo) iter.Seq2[client.ListResult, error] {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)

	fromReplica := func() ([]client.ListResult, reason) {
		d, consistency, why := r.routeList(q.Tenant, q.Consistency, q.Object.Type, q.Permission, q.Cursor != "" || (info != nil && q.Limit > 0))
		query, contextual, ok := queryOf(q.Object, q.Permission, tuple.Subject{}, q.Context, q.ContextualTuples)
		if why != local || !ok || q.Limit < 0 {
			return nil, cmp.Or(why, undecided)
		}

		return collect(ctx, info, func() (*authz.List, error) {
			return d.Reader.ListSubjects(ctx, authz.ListSubjectsRequest{
				Object:      q.Object,
				Permission:  q.Permission,
				Type:        q.SubjectType,
				Relation:    q.SubjectRelation,
				Context:     query.Context,
				Contextual:  contextual,
				Consistency: consistency,
				Prefix:      q.IDPrefix,
				Limit:       q.Limit,
				Include:     authz.Include{Conditional: q.IncludeConditional, Errors: q.IncludeErrors},
			})
		})
	}

	fromCluster := func() (remote iter.Seq2[client.ListResult, error], err error) {
		q := q // Copy q, because the list may be iterated again.
		if q.Cursor == "" {
			// A request for a single result is enough for the server to validate the token.
			validateToken := func() error {
				first := q
				first.Limit = 1
				first.IncludeConditional = true
				first.IncludeErrors = true
				_, err := r.client.ListSubjectsPage(ctx, first)
				return err
			}
			q.Consistency, err = r.remoteConsistency(ctx, q.Tenant, q.Consistency, validateToken)
		}
		return client.InternalOf(r.client).ListSubjects(ctx, q, info), err
	}

	return r.list(fromReplica, fromCluster)
}

// pageOf collects a list's results into a page. The iterator must fill in *info as it runs.
func pageOf(list iter.Seq2[client.ListResult, error], info *client.PageInfo) (client.ListPage, error) {
	var results []client.ListResult
	for result, err := range list {
		if err != nil {
			return client.ListPage{}, err
		}
		results = append(results, result)
	}
	return client.ListPage{Results: results, PageInfo: *info}, nil
}

// routeList is like route, but for list requests. A list is evaluated locally only if it is not paginated and
// its permission is replicated.
func (r *Replica) routeList(tenant string, requested client.Consistency, typ, permission string,
	isPaged bool) (d dataset, consistency authz.Consistency, why reason) {
	d, consistency, why = r.route(tenant, requested)
	switch {
	case why != local:
		// The request already has to go to the cluster.
	case isPaged:
		why = paged
	case !r.covered.Has(typ, permission):
		why = notCovered
	}
	return d, consistency, why
}

// list returns an iterator that yields the results of fromReplica if that succeeds, and otherwise the
// results of fromCluster.
func (r *Replica) list(fromReplica func() ([]client.ListResult, reason),
	fromCluster func() (iter.Seq2[client.ListResult, error], error)) iter.Seq2[client.ListResult, error] {
	return func(yield func(client.ListResult, error) bool) {
		results, why := fromReplica()
		if why == local {
			r.counts.local.add()
			for _, l := range results {
				if !yield(l, nil) {
					return
				}
			}
			return
		}
		if err := r.acquireRemote(why); err != nil {
			yield(client.ListResult{}, err)
			return
		}
		// Release the slot that acquireRemote has taken.
		defer func() { <-r.remote }()
		remote, err := fromCluster()
		if err != nil {
			yield(client.ListResult{}, err)
			return
		}
		remote(yield)
	}
}

// collect reads a whole list from the local data, and fills in info if it is not nil. If it returns any
// reason other than the constant local, the caller must discard the results and fall back to the cluster.
func collect(ctx context.Context, info *client.PageInfo, open func() (*authz.List, error)) (results []client.ListResult, why reason) {
	l, err := open()
	if err != nil {
		return nil, undecided
	}
	err = l.Each(ctx, func(found authz.Listed) bool {
		switch {
		case found.Err != nil:
			why = undecided
		case len(results) == maxListed:
			why = paged
		default:
			results = append(results, client.ListResult{ID: found.ID, ExcludedIDs: found.Excluded, Decision: decisions[found.Decision], MissingContext: found.Missing})
		}
		return why == local
	})
	if err != nil {
		why = undecided
	}
	if why == local && info != nil {
		*info = client.PageInfo{
			ConsistencyToken: l.Token,
			DecisionTime:     time.Unix(0, l.Time).UTC(),
			OmittedCount:     int(l.Omitted.Count),
			MissingContext:   l.Omitted.Missing,
		}
	}
	return results, why
}
