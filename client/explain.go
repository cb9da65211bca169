package client

import (
	"context"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// An ExplainRequest asks for the answer to a check and the reasons for it.
type ExplainRequest struct {
	Check CheckRequest
	// Remedies also searches for changes that would reverse the decision. That can take several
	// hundred milliseconds.
	Remedies bool
	// Audit also searches the audit trail for who wrote the tuples in Explanation.Reason, and when.
	Audit bool
}

// An Explanation is the answer to a check with its reasons.
type Explanation struct {
	Answer
	// Err is an *Error if the check itself failed. Decision is then NoDecision.
	Err error
	// Reason is a short summary of the cause. Reason.Text is its human-readable form.
	Reason *pb.Reason
	// Why is the complete evaluation tree. It shows the path that allows access, or everything that
	// was tried.
	Why *pb.ExplainStep
	// Text is the human-readable form of Reason and Why.
	Text string

	// Remedies are the smallest changes that would lead to the opposite decision. If IsTruncated is
	// true, there may be more.
	Remedies    []*pb.Remedy
	IsTruncated bool

	// AuditSince is how far back the audit trail was searched, or zero if that is unknown. Tuples
	// in Reason that were not found in the trail were written earlier.
	AuditSince time.Time

	// Since and Until bound the period in which the decision holds. A zero time means no bound.
	Since, Until time.Time
}

// Explain answers a check and says why. It costs about as much as a few checks. A check that fails is
// explained too, with its error in Explanation.Err. Explain itself returns an *Error only if there is
// nothing to explain, for example because the request is invalid.
func (c *Client) Explain(ctx context.Context, r ExplainRequest) (Explanation, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	var e Explanation
	err := c.withWriteToken(r.Check.Tenant, r.Check.Consistency, func(consistency Consistency) (string, error) {
		check, err := c.checkMessage(&r.Check, consistency)
		if err != nil {
			return "", err
		}
		request := &pb.ExplainRequest{Check: check, Remedies: r.Remedies, Audit: r.Audit}
		reply, err := c.read(ctx, c.questionPolicy(consistency), pb.PermissionService_Explain_FullMethodName, request, new(pb.ExplainResponse))
		if err != nil {
			return "", err
		}
		e, err = explanationFrom(reply.(*pb.ExplainResponse))
		return e.Token, err
	})
	if err != nil {
		return Explanation{}, err
	}
	return e, nil
}

func explanationFrom(p *pb.ExplainResponse) (Explanation, error) {
	e := Explanation{Reason: p.GetReason(), Why: p.GetWhy(), Text: p.GetText(), Remedies: p.GetRemedies(), IsTruncated: p.GetRemediesTruncated()}
	if p.GetSince() != nil {
		e.Since = p.GetSince().AsTime()
	}
	if p.GetUntil() != nil {
		e.Until = p.GetUntil().AsTime()
	}
	if p.GetAuditSince() != nil {
		e.AuditSince = p.GetAuditSince().AsTime()
	}
	var err error
	e.Answer, err = answerFrom(p.GetAnswer())
	if p.GetError() != nil {
		// The check failed but its explanation did not, so the missing decision is no error of Explain.
		e.Err = itemError(p.GetError())
		err = nil
	}
	return e, err
}
