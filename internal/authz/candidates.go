package authz

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	defaultCandidates = 10_000
	maxCandidates     = 100_000 // they are all in memory before the first one is sent
	maxThrough        = 32
)

// A Candidate is an object, or a subject that objects have in a relation.
type Candidate = graph.Candidate

// Candidates describe the objects that a subject may have a permission on.
type Candidates struct {
	All     []Candidate
	TooMany bool // All is empty, because there are more than the limit
	Token   string
	Time    int64
}

// ListCandidates returns candidates that every result of ListObjects matches; see
// graph.ListCandidates. r.Limit is the number above which there are too many, 0 = 10,000.
// There is no cursor.
func (s *Service) ListCandidates(ctx context.Context, r ListObjectsRequest, through []string) (*Candidates, error) {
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
	var p Evaluator
	if err := p.open(ctx, s, r.Tenant, ModelSelector{}, r.Consistency); err != nil {
		p.recordList(ctx, &entry, err)
		return nil, err
	}
	t := task{scheduler: s.scheduler}
	defer t.release()
	q := graph.ObjectsQuestion{
		Type: r.Type, Permission: r.Permission, Subjects: append([]tuple.Subject{r.Subject}, r.Implied...),
		Context: r.Context, Contextual: r.Contextual, Now: p.Time, Limits: s.opts.Limits, Scheduler: &t, Prefix: r.Prefix,
	}
	found := &Candidates{Token: p.Token, Time: p.Time}
	cost, err := p.graph.ListCandidates(ctx, p.view, &q, through, func(c Candidate) bool {
		if found.All = append(found.All, c); len(found.All) > cmp.Or(r.Limit, defaultCandidates) {
			found.All, found.TooMany = nil, true
		}
		return !found.TooMany
	})
	spendReads(ctx, cost.Reads)
	entry.Count, entry.Reads = len(found.All), cost.Reads
	if err != nil {
		found, err = nil, listError(err)
	}
	p.recordList(ctx, &entry, err)
	return found, err
}
