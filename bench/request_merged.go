package bench

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// mergedRequest sends single checks through a client.Client, which merges the checks of concurrent callers
// into batches.
type mergedRequest struct {
	route   *route
	load    *Load
	source  *Source
	query   Query
	request client.Check
}

func (r *mergedRequest) prepare() {
	r.query = r.source.Next()
	q := &r.query
	r.request = client.Check{Tenant: r.load.Tenant, Object: q.Object, Permission: q.Permission, Subject: q.Subject}
	if text := q.context(); text != "" {
		// Decoding cannot fail here. The same text was already decoded when the file was loaded.
		r.request.Context, _ = tuple.DecodeContext([]byte(text))
	}
	if q.detail != nil {
		r.request.ContextualTuples = q.detail.contextual
	}
	if level := r.load.Consistency; level.GetLatest() != nil {
		r.request.Consistency = client.Latest()
	} else if level.GetAtLeast() != "" {
		r.request.Consistency = client.AtLeast(level.GetAtLeast())
	}
}

func (r *mergedRequest) do(ctx context.Context, due time.Time, tally *stats) error {
	response, err := r.load.Merging[r.route.index].Decide(ctx, r.request)
	if err != nil {
		return tally.handleCheckError(&r.query, due, err)
	}
	tally.recordResponse(due, 1)
	decision := mergedDecision(response.Decision)
	tally.recordCheck(&r.query, decision, &pb.Cost{Steps: int32(response.Steps), Reads: int32(response.Reads)})
	tally.sample.keep(Observation{r.query, tally.op, decision})
	return nil
}

func mergedDecision(d client.Decision) pb.Decision {
	switch d {
	case client.Allowed:
		return pb.Decision_DECISION_ALLOWED
	case client.Conditional:
		return pb.Decision_DECISION_CONDITIONAL
	case client.Denied:
		return pb.Decision_DECISION_DENIED
	}
	return pb.Decision_DECISION_UNSPECIFIED
}

func (r *mergedRequest) String() string { return r.query.String() }
