package client

import (
	"context"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// An ExplainRequest asks why a check has its answer.
type ExplainRequest struct {
	Check    CheckRequest
	Remedies bool // also search for remedies, which may take some hundred milliseconds
	Audit    bool // also search the audit trail for who wrote the tuples of Reason, and when
}

// An Explanation is the answer to a check with its reasons.
type Explanation struct {
	Answer
	Err    error           // why there is no decision, an *Error; then Decision is NoDecision
	Reason *pb.Reason      // in a few lines; Reason.Text is for people
	Why    *pb.ExplainStep // complete: the path that allows access, or everything that was tried
	Text   string          // Reason and Why for people

	// Remedies are the smallest changes that lead to the opposite decision. IsTruncated means that there
	// may be others.
	Remedies    []*pb.Remedy
	IsTruncated bool

	// AuditSince is how far back the audit trail was searched. Tuples of Reason that were not
	// found there are older. Zero = unknown.
	AuditSince time.Time

	// The decision holds from Since until Until; a zero time is no bound.
	Since, Until time.Time
}

// Explain answers a check and says why. It costs as much as a few checks. An error means that
// there is nothing to explain.
func (c *Client) Explain(ctx context.Context, r ExplainRequest) (Explanation, error) {
	var e Explanation
	err := c.withWriteToken(r.Check.Tenant, r.Check.Consistency, func(at Consistency) error {
		check, err := c.checkMessage(&r.Check, at)
		if err != nil {
			return err
		}
		reply, err := c.read(ctx, pb.PermissionService_Explain_FullMethodName, &pb.ExplainRequest{Check: check, Remedies: r.Remedies, Audit: r.Audit}, new(pb.ExplainResponse))
		if err != nil {
			return err
		}
		e, err = explanationFrom(reply.(*pb.ExplainResponse))
		return err
	})
	return e, err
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
	if e.Answer, err = answerFrom(p.GetAnswer()); p.GetError() != nil {
		e.Err, err = itemError(p.GetError()), nil
	}
	return e, err
}
