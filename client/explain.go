package client

import (
	"context"
	"slices"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// An ExplainOption requests extra information in Explanation.Details, at the cost of a slower call.
type ExplainOption uint8

const (
	// ExplainRemedies also searches for changes that would reverse the decision. That can take several
	// hundred milliseconds.
	ExplainRemedies ExplainOption = iota + 1
	// ExplainOrigins also searches the audit trail for who wrote the deciding tuples, and when.
	ExplainOrigins
)

// An Explanation is the result of a check, with its causes.
type Explanation struct {
	CheckResult
	// Err is an *Error if the check itself failed. Decision is then NoDecision.
	Err error
	// Summary describes the decision and its causes in a few lines, in the format of "pemba why".
	Summary string
	// Text is the summary, followed by the whole evaluation.
	Text string
	// Details has the paths, the evaluation tree and the remedies, for programs. Its structure is beta, and may
	// change in a minor release.
	Details *pb.ExplainResponse
}

// Explain evaluates a check and explains its result. It costs about as much as a few checks.
//
// A check that fails during evaluation is explained too, with its error in Explanation.Err. Explain itself
// returns an *Error only if there is nothing to explain, for example because the check is invalid.
func (c *Client) Explain(ctx context.Context, check Check, options ...ExplainOption) (Explanation, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	var e Explanation
	err := c.withWriteToken(check.Tenant, check.Consistency, func(consistency Consistency) (string, error) {
		message, err := c.checkMessage(&check, consistency)
		if err != nil {
			return "", err
		}
		request := &pb.ExplainRequest{
			Check:           message,
			IncludeRemedies: slices.Contains(options, ExplainRemedies),
			IncludeOrigins:  slices.Contains(options, ExplainOrigins),
		}
		reply, err := c.read(ctx, c.queryPolicy(consistency), pb.PermissionService_Explain_FullMethodName, request, new(pb.ExplainResponse))
		if err != nil {
			return "", err
		}
		e, err = explanationFrom(reply.(*pb.ExplainResponse))
		return e.ConsistencyToken, err
	})
	if err != nil {
		return Explanation{}, err
	}
	return e, nil
}

func explanationFrom(p *pb.ExplainResponse) (Explanation, error) {
	e := Explanation{Summary: p.GetSummary().GetText(), Text: p.GetText(), Details: p}
	var err error
	e.CheckResult, err = checkResultFrom(p.GetResult())
	if p.GetError() != nil {
		// The check failed, but the server has explained the failure. So Explain itself succeeds.
		e.Err = itemError(p.GetError())
		err = nil
	}
	return e, err
}
