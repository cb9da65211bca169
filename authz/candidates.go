package authz

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// defaultCandidates is the limit of a request that sets none.
	defaultCandidates = 10_000
	// maxCandidates limits an answer, which is held in memory until it is complete.
	maxCandidates = 100_000
	// maxThrough limits the relations through which candidates are found.
	maxThrough = 32
)

// Candidates describe the objects that a subject may have a permission on.
type Candidates struct {
	graph.Candidates
	Token string
	Time  int64
}

// ListCandidates returns candidates such that every result of ListObjects matches one of them. See
// graph.ListCandidates for the meaning of through. If there are more than r.Limit candidates (by
// default 10,000), the answer has TooMany set. The answer has no pages, so r.Cursor must be empty.
func (tn *Tenant) ListCandidates(ctx context.Context, r ListObjectsRequest, through []string) (*Candidates, error) {
	switch {
	case r.Cursor != "":
		return nil, &Error{Reason: apierr.InvalidField, Field: "cursor", Message: "candidates have no pages", Fix: "omit the cursor, or through"}
	case r.Limit > maxCandidates:
		return nil, &Error{Reason: apierr.InvalidField, Field: "limit", Value: fmt.Sprint(r.Limit),
			Message: fmt.Sprintf("an answer has at most %d candidates", maxCandidates), Fix: "use a lower limit"}
	case len(through) > maxThrough:
		return nil, &Error{Reason: apierr.InvalidField, Field: "through",
			Message: fmt.Sprintf("%d relations are more than the limit of %d", len(through), maxThrough), Fix: "name only relations that arrows use"}
	}
	entry := r.entry("candidates")
	var ev Evaluator
	err := ev.open(ctx, tn, ModelSelector{}, r.Consistency)
	if err == nil {
		err = r.ContextualOnly.verify(ev.graph, ev.view, r.Subject)
	}
	if err == nil {
		err = ev.gaps.requireUnaffected(ev.graph, r.Type, r.Permission)
	}
	if err != nil {
		ev.recordList(ctx, &entry, err)
		return nil, err
	}
	t := task{scheduler: tn.service.scheduler}
	defer t.release()
	q := graph.ObjectsQuestion{
		Type: r.Type, Permission: r.Permission, Subjects: []tuple.Subject{r.Subject},
		Context: r.Context, Contextual: r.Contextual, Now: ev.Time, Limits: tn.service.opts.Limits, Scheduler: &t, Prefix: r.Prefix,
	}
	candidates, cost, err := ev.graph.ListCandidates(ctx, ev.view, &q, through, cmp.Or(r.Limit, defaultCandidates))
	found := &Candidates{Candidates: candidates, Token: ev.Token, Time: ev.Time}
	entry.Count, entry.Reads = len(found.All), cost.Reads
	if err != nil {
		found = nil
		err = listError(ctx, err)
	}
	ev.recordList(ctx, &entry, err)
	return found, err
}
