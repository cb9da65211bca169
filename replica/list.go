package replica

import (
	"cmp"
	"context"
	"iter"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// maxListed limits the results of a list that is answered locally. All results are collected before the
// first is yielded, so that the request can still go to the cluster after an error.
const maxListed = 100_000

// ListObjects lists the objects on which a subject has a permission. It answers from the local copy if
// it can, and otherwise calls [client.Client.ListObjects], which describes the request and the results.
//
// A local list collects all results before it yields the first, so set q.Limit if you need only a few.
// Lists with a Cursor or a Page, and lists of more than 100,000 results, always go to the cluster.
func (r *Replica) ListObjects(ctx context.Context, q client.ListObjectsRequest) iter.Seq2[client.Listed, error] {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	fromReplica := func() ([]client.Listed, reason) {
		d, consistency, why := r.routeList(q.Tenant, q.Consistency, q.Type, q.Permission, q.Cursor, q.Page)
		question, contextual, ok := questionOf(tuple.Object{}, q.Permission, q.Subject, q.Context, q.Contextual)
		if why != local || !ok {
			return nil, cmp.Or(why, undecided)
		}
		return collect(ctx, func() (*authz.List, error) {
			return d.Reader.ListObjects(ctx, authz.ListObjectsRequest{
				Type: q.Type, Permission: q.Permission, Subject: question.Subject, Context: question.Context, Contextual: contextual,
				ContextualOnly: authz.ContextualOnly(q.ContextualOnly), Consistency: consistency, Prefix: q.IDPrefix, Limit: max(q.Limit, 0),
				Include: authz.Include{Conditional: q.IncludeConditional, Errors: q.IncludeErrors},
			})
		})
	}
	fromCluster := func() (remote iter.Seq2[client.Listed, error], err error) {
		q := q // Copy q, because the list may be iterated again.
		if q.Cursor == "" {
			// A request for a single result is enough for the server to validate the token.
			validateToken := func() error {
				first := q
				first.Limit = 1
				first.Page = nil
				first.IncludeConditional, first.IncludeErrors = true, true
				return firstError(r.client.ListObjects(ctx, first))
			}
			q.Consistency, err = r.remoteConsistency(ctx, q.Tenant, q.Consistency, validateToken)
		}
		return r.client.ListObjects(ctx, q), err
	}
	return r.list(fromReplica, fromCluster)
}

// ListSubjects lists the subjects that have a permission on an object. It answers from the local copy if
// it can, and otherwise calls [client.Client.ListSubjects], which describes the request and the results.
//
// A local list collects all results before it yields the first, so set q.Limit if you need only a few.
// Lists with a Cursor or a Page, and lists of more than 100,000 results, always go to the cluster.
func (r *Replica) ListSubjects(ctx context.Context, q client.ListSubjectsRequest) iter.Seq2[client.Listed, error] {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	fromReplica := func() ([]client.Listed, reason) {
		d, consistency, why := r.routeList(q.Tenant, q.Consistency, q.Object.Type, q.Permission, q.Cursor, q.Page)
		question, contextual, ok := questionOf(q.Object, q.Permission, tuple.Subject{}, q.Context, q.Contextual)
		if why != local || !ok {
			return nil, cmp.Or(why, undecided)
		}
		return collect(ctx, func() (*authz.List, error) {
			return d.Reader.ListSubjects(ctx, authz.ListSubjectsRequest{
				Object: q.Object, Permission: q.Permission, Type: q.SubjectType, Relation: q.SubjectRelation,
				Context: question.Context, Contextual: contextual, Consistency: consistency, Prefix: q.IDPrefix, Limit: max(q.Limit, 0),
				Include: authz.Include{Conditional: q.IncludeConditional, Errors: q.IncludeErrors},
			})
		})
	}
	fromCluster := func() (remote iter.Seq2[client.Listed, error], err error) {
		q := q // Copy q, because the list may be iterated again.
		if q.Cursor == "" {
			// A request for a single result is enough for the server to validate the token.
			validateToken := func() error {
				first := q
				first.Limit = 1
				first.Page = nil
				first.IncludeConditional, first.IncludeErrors = true, true
				return firstError(r.client.ListSubjects(ctx, first))
			}
			q.Consistency, err = r.remoteConsistency(ctx, q.Tenant, q.Consistency, validateToken)
		}
		return r.client.ListSubjects(ctx, q), err
	}
	return r.list(fromReplica, fromCluster)
}

// firstError returns the error of the first element of list, or nil if list is empty.
func firstError(list iter.Seq2[client.Listed, error]) error {
	for _, err := range list {
		return err
	}
	return nil
}

// routeList decides whether the local copy can answer a list request. In addition to the conditions of
// route, the request must not be paged, and its permission must be replicated.
func (r *Replica) routeList(tenant string, asked client.Consistency, typ, permission,
	cursor string, page *client.Page) (d dataset, consistency authz.Consistency, why reason) {
	d, consistency, why = r.route(tenant, asked)
	switch {
	case why != local:
		// route has already found a reason to ask the cluster.
	case cursor != "" || page != nil:
		why = paged
	case !r.covered.Has(typ, permission):
		why = notCovered
	}
	return d, consistency, why
}

// list returns an iterator that yields the results of fromReplica if that succeeds, and otherwise the
// results of fromCluster.
func (r *Replica) list(fromReplica func() ([]client.Listed, reason),
	fromCluster func() (iter.Seq2[client.Listed, error], error)) iter.Seq2[client.Listed, error] {
	return func(yield func(client.Listed, error) bool) {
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
			yield(client.Listed{}, err)
			return
		}
		// Release the slot that acquireRemote has taken.
		defer func() { <-r.remote }()
		remote, err := fromCluster()
		if err != nil {
			yield(client.Listed{}, err)
			return
		}
		remote(yield)
	}
}

// collect reads a whole list from the local copy. The results are usable only if why is local. Any other
// value is the reason for asking the cluster instead.
func collect(ctx context.Context, open func() (*authz.List, error)) (results []client.Listed, why reason) {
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
			results = append(results, client.Listed{ID: found.ID, ExcludedIDs: found.Excluded, Decision: decisions[found.Decision], Missing: found.Missing})
		}
		return why == local
	})
	if err != nil {
		why = undecided
	}
	return results, why
}
