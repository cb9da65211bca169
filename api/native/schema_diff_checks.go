package native

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// diffChecksTime is how long one DiffChecks request may spend on comparing checks.
const diffChecksTime = time.Second

// DiffChecks evaluates the given checks under the current schema and under a proposed schema, and
// returns the checks whose decisions differ.
func (s *schemaServer) DiffChecks(ctx context.Context, r *pembav1.DiffChecksRequest) (*pembav1.DiffChecksResponse, error) {
	request, err := diffChecksRequestOf(ctx, r)
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	diff, err := tenant.Schemas().DiffChecks(ctx, request)
	if err != nil {
		return nil, withConsistencyField(err, request.Consistency)
	}
	reply := &pembav1.DiffChecksResponse{ComparedCount: uint32(diff.Compared), Complete: diff.Compared == len(r.GetChecks()), ConsistencyToken: diff.Token}
	for _, d := range diff.Differences {
		m := &pembav1.DiffChecksResponse_Difference{Index: uint32(d.Index), Before: decisionOf(d.Before.Decision), After: decisionOf(d.After.Decision)}
		if d.Before.Err != nil {
			m.Before = pembav1.Decision_DECISION_UNSPECIFIED
			m.ErrorReason = string(guard.DomainError(d.Before.Err).Reason)
		}
		if d.After.Err != nil {
			m.After = pembav1.Decision_DECISION_UNSPECIFIED
			m.ErrorReason = string(guard.DomainError(d.After.Err).Reason)
		}
		reply.Differences = append(reply.Differences, m)
	}
	return reply, nil
}

func diffChecksRequestOf(ctx context.Context, r *pembav1.DiffChecksRequest) (request authz.DiffChecksRequest, err error) {
	switch size, n := len(r.GetSchema()), len(r.GetChecks()); {
	case size == 0:
		return request, missing("schema", "send the text of a schema")
	case size > maxSchemaBytes:
		return request, tooLong("schema", size, maxSchemaBytes)
	case n == 0:
		return request, missing("checks", "send at least one check")
	case n > authz.MaxBulkChecks:
		return request, tooMany("checks", n, authz.MaxBulkChecks)
	}

	request = authz.DiffChecksRequest{Source: r.GetSchema(), Timeout: diffChecksTime}
	for i, c := range r.GetChecks() {
		if c.GetItem() == nil {
			return request, missing(elementPath("checks", i)+".item", "set it to the query")
		}
		if err := authz.Yield(ctx); err != nil {
			return request, err
		}

		q, err := queryOf("item.context_json", c.GetItem())
		if err != nil {
			return request, withFieldPrefix(elementPath("checks", i), err)
		}
		contextual, err := contextualTuplesOf(ctx, c.GetContextualTuples())
		if err != nil {
			return request, withFieldPrefix(elementPath("checks", i), err)
		}
		request.Queries = append(request.Queries, q)
		request.Contextual = append(request.Contextual, contextual)
	}

	request.Consistency, err = consistencyOf(r.GetConsistency())
	return request, err
}
