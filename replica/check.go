package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// These limits match the server's. A larger request is sent to the cluster, so that the caller gets the
// server's error.
const (
	maxContext    = 64 << 10 // bytes
	maxContextual = 1000
	maxQueries    = 1000
)

// Check reports whether a subject has a permission on an object. It evaluates the check locally if it can,
// and otherwise sends it to the cluster. See [client.Client.Check].
func (r *Replica) Check(ctx context.Context, check client.Check) (bool, error) {
	result, err := r.Decide(ctx, check)
	return err == nil && result.Allowed(), err
}

// Decide is like [Replica.Check], but returns the full decision. See [client.Client.Decide].
func (r *Replica) Decide(ctx context.Context, check client.Check) (client.CheckResult, error) {
	check.Tenant = cmp.Or(check.Tenant, r.config.Tenant)
	d, consistency, why := r.route(check.Tenant, check.Consistency)
	if why == local && !r.covered.Has(check.Object.Type, check.Permission) {
		why = notCovered
	}
	if why == local {
		if a, ok := d.check(ctx, &check, consistency); ok {
			r.counts.local.add()
			return a, nil
		}
		why = undecided
	}
	return queryCluster(ctx, r, why, check.Tenant, check.Consistency, func(consistency client.Consistency) (client.CheckResult, error) {
		check.Consistency = consistency
		return r.client.Decide(ctx, check)
	})
}

// check evaluates a check locally, and reports whether that succeeded. If not, the caller sends it to the cluster.
// Local errors are discarded, so that applications only ever see errors from a server.
func (d dataset) check(ctx context.Context, check *client.Check, consistency authz.Consistency) (response client.CheckResult, ok bool) {
	query, contextual, ok := queryOf(check.Object, check.Permission, check.Subject, check.Context, check.ContextualTuples)
	if !ok {
		return response, false
	}
	a, err := d.Reader.Check(ctx, authz.CheckRequest{
		Query:               query,
		Contextual:          contextual,
		ContextualRelations: check.ContextualRelations,
		Consistency:         consistency,
	})
	if err != nil {
		return response, false
	}
	return client.CheckResult{
		Decision:         decisions[a.Decision],
		MissingContext:   a.Missing,
		Steps:            a.Steps,
		Reads:            a.Reads,
		ConsistencyToken: a.Token,
		DecisionTime:     time.Unix(0, a.Time).UTC(),
	}, true
}

// decisions maps each authz.Decision to the corresponding client.Decision.
var decisions = [...]client.Decision{authz.Denied: client.Denied, authz.Conditional: client.Conditional, authz.Allowed: client.Allowed}

// BatchCheck evaluates several checks at one revision. If any of them cannot be evaluated locally, the whole
// batch goes to the cluster. See [client.Client.BatchCheck] for the request and the response.
func (r *Replica) BatchCheck(ctx context.Context, checks []client.Check) (client.BatchCheckResponse, error) {
	if len(checks) == 0 {
		return client.BatchCheckResponse{}, nil
	}

	tenant := cmp.Or(checks[0].Tenant, r.config.Tenant)
	requested := checks[0].Consistency
	d, consistency, why := r.route(tenant, requested)
	for i := range checks {
		check := &checks[i]
		switch {
		case cmp.Or(check.Tenant, r.config.Tenant) != tenant || check.Consistency != requested:
			return client.BatchCheckResponse{}, client.InternalOf(r.client).MixedBatchError(i)
		case why == local && !r.covered.Has(check.Object.Type, check.Permission):
			why = notCovered
		}
	}

	if why == local {
		if a, ok := d.batch(ctx, checks, consistency); ok {
			r.counts.local.add()
			return a, nil
		}
		why = undecided
	}

	checks = slices.Clone(checks)
	return queryCluster(ctx, r, why, tenant, requested, func(consistency client.Consistency) (client.BatchCheckResponse, error) {
		for i := range checks {
			checks[i].Tenant = tenant
			checks[i].Consistency = consistency
		}
		return r.client.BatchCheck(ctx, checks)
	})
}

// batch evaluates all checks locally, and reports whether that succeeded. It gives up if any check fails or
// if the checks have different contextual tuples. The caller then sends the whole batch to the cluster.
func (d dataset) batch(ctx context.Context, checks []client.Check, consistency authz.Consistency) (response client.BatchCheckResponse, ok bool) {
	if len(checks) > maxQueries {
		return response, false
	}

	request := authz.BatchRequest{Queries: make([]authz.Query, len(checks)), Consistency: consistency}
	request.ContextualRelations = checks[0].ContextualRelations
	request.Contextual, ok = contextualOf(checks[0].ContextualTuples)
	if !ok {
		return response, false
	}

	for i := range checks {
		check := &checks[i]
		request.Queries[i], _, ok = queryOf(check.Object, check.Permission, check.Subject, check.Context, nil)
		if !ok || !(client.Internal{}).HaveSameContextualTuples(check, &checks[0]) {
			return response, false
		}
	}

	a, err := d.Reader.BatchCheck(ctx, request)
	if err != nil {
		return response, false
	}

	response = client.BatchCheckResponse{
		Results:          make([]client.BatchCheckResult, len(a.Results)),
		ConsistencyToken: a.Token,
		DecisionTime:     time.Unix(0, a.Time).UTC(),
	}
	for i, result := range a.Results {
		if result.Err != nil {
			return response, false
		}
		response.Results[i] = client.BatchCheckResult{Decision: decisions[result.Decision], MissingContext: result.Missing, Steps: result.Steps, Reads: result.Reads}
	}
	return response, true
}

// queryOf normalizes the arguments of a check in the same way as a server. It returns false if a server would
// reject them.
func queryOf(o tuple.Object, permission string, s tuple.Subject, context map[string]any,
	tuples []tuple.Tuple) (q authz.Query, contextual []tuple.Tuple, ok bool) {
	q = authz.Query{Object: o, Permission: permission, Subject: withoutEllipsis(s)}
	if len(context) > 0 {
		q.Context, ok = contextOf(context)
		if !ok {
			return q, nil, false
		}
	}
	if len(tuples) > 0 {
		contextual, ok = contextualOf(tuples)
		return q, contextual, ok
	}
	return q, nil, true
}

// withoutEllipsis clears the relation "...", which is another way to write a subject without a relation.
func withoutEllipsis(s tuple.Subject) tuple.Subject {
	if s.Relation == tuple.NonUserset {
		s.Relation = ""
	}
	return s
}

// contextOf encodes a caveat context as JSON and decodes it again, so that its values have the same types as
// on a server. It returns false if the context is invalid or too large.
func contextOf(context map[string]any) (map[string]any, bool) {
	text, err := json.Marshal(tuple.MarkRounded(context))
	if err != nil || len(text) > maxContext {
		return nil, false
	}
	values, err := tuple.DecodeContext(text)
	return values, err == nil
}

// contextualOf validates contextual tuples and returns them in canonical form. It returns false if a server
// would reject them.
func contextualOf(tuples []tuple.Tuple) ([]tuple.Tuple, bool) {
	if len(tuples) > maxContextual {
		return nil, false
	}
	out := make([]tuple.Tuple, len(tuples))
	for i, t := range tuples {
		t.Subject = withoutEllipsis(t.Subject)
		if t.Caveat != "" {
			context, err := tuple.CanonicalContext([]byte(t.Context))
			if err != nil {
				return nil, false
			}
			t.Context = context
		}
		if t.Validate() != nil {
			return nil, false
		}
		out[i] = t
	}
	return out, true
}
