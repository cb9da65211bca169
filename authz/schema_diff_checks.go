package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// A DiffChecksRequest asks which checks the schema in Source would decide differently.
type DiffChecksRequest struct {
	Source string
	// Queries are the checks to compare. A wildcard subject stands for a subject that occurs in no
	// tuple.
	Queries []Query
	// Contextual[i] holds the contextual tuples of Queries[i].
	Contextual  [][]tuple.Tuple
	Consistency Consistency
	// Timeout limits the duration of the comparison. Once it has passed, DiffChecks skips the remaining
	// queries.
	Timeout time.Duration
}

// A CheckDifference is a check that two schemas decide differently, or that fails under only one of them.
type CheckDifference struct {
	Index         int
	Before, After BatchItemResult
}

// A ChecksDiff is the result of DiffChecks.
type ChecksDiff struct {
	Differences []CheckDifference
	// Compared is the number of queries, from the start of the request, that were compared before the
	// timeout. It is at least 1 unless the request has no queries.
	Compared int
	Token    string
}

// DiffChecks evaluates each query under both the current schema and r.Source, at the same revision and time,
// and returns the differences. It bypasses the cache and the decision log.
func (s Schemas) DiffChecks(ctx context.Context, r DiffChecksRequest) (*ChecksDiff, error) {
	tn := s.tenant
	ev, err := tn.Evaluator(ctx, ModelSelector{}, r.Consistency)
	if err != nil {
		return nil, err
	}
	compiled, err := tn.service.compiler.compileCandidate(ctx, r.Source, Constraints{})
	if err != nil {
		return nil, err
	}
	defer compiled.release()

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()

	out := &ChecksDiff{Token: ev.Token}
	end := time.Now().Add(beforeDeadline(ctx, r.Timeout))
	defer func() { CountChecks(ctx, out.Compared) }()
	for i, q := range r.Queries {
		if err := t.Pause(ctx); err != nil {
			return nil, contextError(err)
		}
		if q.Subject.IsWildcard() {
			q.Subject.ID = UnnamedID
		}

		var results [2]BatchItemResult
		for j, g := range [...]*graph.Graph{ev.graph, compiled.graph} {
			results[j].Result, err = g.Check(ctx, ev.view, &graph.Query{
				Object:     q.Object,
				Permission: q.Permission,
				Subjects:   []tuple.Subject{q.Subject},
				Context:    q.Context,
				Contextual: r.Contextual[i],
				Now:        ev.Time,
				Limits:     tn.service.opts.Limits,
				Scheduler:  t,
			})
			if err != nil {
				e := queryErrorFor(ctx, err)
				if e.Code() != apierr.CodeInvalidArgument && e.Code() != apierr.CodeFailedPrecondition {
					// An error such as a timeout says nothing about the schema.
					return nil, e
				}
				results[j].Err = e
			}
		}

		if before, after := results[0], results[1]; checkOutcome(before.Decision, before.Err) != checkOutcome(after.Decision, after.Err) {
			out.Differences = append(out.Differences, CheckDifference{Index: i, Before: before, After: after})
		}

		out.Compared++
		if time.Now().After(end) {
			break
		}
	}
	return out, nil
}
