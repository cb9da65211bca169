package authz

import (
	"context"
	"crypto/rand"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Decision is the answer to a question.
type Decision = graph.Decision

// The decisions.
const (
	Denied      = graph.Denied
	Conditional = graph.Conditional
	Allowed     = graph.Allowed
)

// Answer is a decision with missing context fields and cost.
type Answer = graph.Answer

// Question asks whether Subject has Permission on Object.
type Question struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	Implied    []tuple.Subject // other subjects that the caller also is, such as system groups
	Context    map[string]any  // as returned by tuple.DecodeContext
}

// UnnamedID is the ID of a subject that no tuple names, because it is random and never leaves the
// process. A question about it asks what the wildcard of its type grants.
var UnnamedID = rand.Text()

// CheckRequest is a question with a consistency level.
type CheckRequest struct {
	Tenant string // "" = DefaultTenant
	Question
	Contextual  []tuple.Tuple // tuples that exist only for this request
	Consistency Consistency
}

// CheckAnswer is an answer with the view and time that it is based on.
type CheckAnswer struct {
	Answer
	Token    string
	Revision uint64
	Time     int64 // the time at which expiries were evaluated, Unix nanoseconds
}

// Check answers one question. Errors have type *Error. Without an error the decision
// is complete.
func (s *Service) Check(ctx context.Context, r CheckRequest) (CheckAnswer, error) {
	p, err := s.Viewpoint(ctx, r.Tenant, r.Consistency)
	if err != nil {
		return CheckAnswer{}, p.FailCheck(ctx, &r.Question, r.Contextual, err)
	}
	a, err := p.CheckWith(ctx, &r.Question, r.Contextual)
	if err != nil {
		return CheckAnswer{}, err
	}
	return CheckAnswer{Answer: a, Token: p.Token, Revision: p.Revision(), Time: p.Time}, nil
}

// timeOf returns the time at which questions at v are evaluated: the node's clock or
// the time of the newest applied command, whichever is later.
func (s *Service) timeOf(v store.View) int64 { return max(s.opts.Now(), v.Time()) }

// BatchRequest holds questions that are answered at one view and time.
type BatchRequest struct {
	Tenant      string
	Questions   []Question
	Contextual  []tuple.Tuple // applies to all questions
	Consistency Consistency
}

// BatchResult is the answer to one question, or an error.
type BatchResult struct {
	Answer
	Err error // an *Error, whose field is relative to the question
}

// BatchAnswer has one result per question, in order.
type BatchAnswer struct {
	Results  []BatchResult
	Token    string
	Revision uint64
	Time     int64
}

// BatchCheck answers the questions at one view. An error of one does not affect the
// others.
func (s *Service) BatchCheck(ctx context.Context, r BatchRequest) (BatchAnswer, error) {
	p, err := s.Viewpoint(ctx, r.Tenant, r.Consistency)
	if err != nil {
		return BatchAnswer{}, p.FailChecks(ctx, r.Questions, r.Contextual, err)
	}
	out := BatchAnswer{Results: make([]BatchResult, len(r.Questions)), Token: p.Token, Revision: p.Revision(), Time: p.Time}
	p.CheckAll(ctx, r.Questions, r.Contextual, out.Results)
	return out, nil
}
