package native

import (
	"context"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

const (
	// maxLevels limits the depth of the trees that Expand and Explain return. Most protobuf libraries reject
	// messages that nest more than 100 levels deep. The limit is a little lower, to leave room for the
	// enclosing response and for the tuples in the leaves.
	maxLevels = 90
)

// Expand returns the tree of relations and tuples that make up a permission on an object.
func (s *permissionServer) Expand(ctx context.Context, r *pembav1.ExpandRequest) (*pembav1.ExpandResponse, error) {
	request, err := expandRequestOf(ctx, r)
	if err != nil {
		return nil, err
	}

	var reply *pembav1.ExpandResponse
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	err = tenant.Expand(ctx, request, func(e *authz.Expansion) error {
		e.Tree.Cut(maxLevels)
		var text strings.Builder
		if err := e.WriteText(&text); err != nil {
			return err
		}
		reply = &pembav1.ExpandResponse{
			Tree:             protoTree(e.Tree),
			Text:             text.String(),
			Cost:             &pembav1.Cost{Steps: clampInt32(e.Cost.Steps), Reads: clampInt32(e.Cost.Reads)},
			ConsistencyToken: e.Token,
			DecisionTime:     timestamppb.New(time.Unix(0, e.Time)),
		}
		return nil
	})
	if err != nil {
		return nil, withConsistencyField(err, request.Consistency)
	}
	return reply, nil
}

func expandRequestOf(ctx context.Context, r *pembav1.ExpandRequest) (request authz.ExpandRequest, err error) {
	switch {
	case r.GetObject() == nil:
		return request, missing("object", "set it to an object")
	case r.GetPermission() == "":
		return request, missingPermission()
	case r.GetMaxNodes() > authz.MaxExpandNodes:
		return request, tooMany("max_nodes", int(r.GetMaxNodes()), authz.MaxExpandNodes)
	}
	request = authz.ExpandRequest{
		Object:     objectOf(r.GetObject()),
		Permission: r.GetPermission(),
		Depth:      int(r.GetDepth()),
		MaxNodes:   int(r.GetMaxNodes()),
	}
	request.Context, request.Contextual, request.Consistency, err = inputsOf(ctx, r)
	return request, err
}

// protoTree converts an expansion tree to its message. The constants for kinds and caveat states
// have the same numbers in package authz and in the .proto files.
func protoTree(t *authz.Tree) *pembav1.ExpandNode {
	n := &pembav1.ExpandNode{
		Kind:           pembav1.ExpandNode_Kind(t.Kind),
		Relation:       t.Relation,
		Text:           t.Text,
		CaveatState:    pembav1.ExpandNode_CaveatState(t.Caveat),
		MissingContext: t.Missing,
		ErrorMessage:   t.Err,
	}
	if t.Object.Type != "" {
		n.Object = tuplepb.Object(t.Object)
	}
	n.Tuple = protoTupleOrNil(t.Tuple)
	for _, c := range t.Children {
		n.Children = append(n.Children, protoTree(c))
	}
	return n
}

// Explain evaluates one check and returns the reasons for its decision.
func (s *permissionServer) Explain(ctx context.Context, r *pembav1.ExplainRequest) (*pembav1.ExplainResponse, error) {
	if r.GetCheck() == nil {
		return nil, missing("check", "send a valid check request")
	}
	request, err := checkRequestOf(ctx, r.GetCheck())
	if err != nil {
		return nil, withFieldPrefix("check", err)
	}
	decisionTime, err := decisionTimeOf(r.GetDecisionTime(), request.Consistency)
	if err != nil {
		return nil, err
	}
	request.Model.ID = r.GetOpenfgaModelId()

	tenant, err := s.service.Tenant(ctx, r.GetCheck().GetTenant())
	if err != nil {
		return nil, withFieldPrefix("check", err)
	}
	explanation, err := tenant.Explain(ctx, authz.ExplainRequest{
		CheckRequest:            request,
		IncludeRemedies:         r.GetIncludeRemedies(),
		IncludeSufficientTuples: r.GetIncludeSufficientTuples(),
		IncludeOrigins:          r.GetIncludeOrigins(),
		Time:                    decisionTime,
	})
	if err != nil {
		err = withFieldPrefix("check", withConsistencyField(err, request.Consistency))
		return nil, withFieldRenamed(err, "check.model", "openfga_model_id")
	}

	explanation.Why.Root.Cut(maxLevels)
	var text strings.Builder
	if err := explanation.Why.WriteText(&text); err != nil {
		return nil, err
	}
	reply := &pembav1.ExplainResponse{
		Result:  newCheckResponse(&explanation.Result, explanation.Token, explanation.Time),
		Trace:   protoStep(explanation.Why.Root),
		Text:    text.String(),
		Summary: protoSummary(explanation),
	}
	for i := range explanation.Why.Remedies {
		reply.Remedies = append(reply.Remedies, protoRemedy(&explanation.Why.Remedies[i]))
	}
	reply.RemediesComplete = r.GetIncludeRemedies() && !explanation.Why.Truncated
	if !explanation.AuditStartTime.IsZero() {
		reply.AuditStartTime = timestamppb.New(explanation.AuditStartTime)
	}

	// If the check has failed, the reply has the explanation and the error, but no decision.
	if explanation.Err != nil {
		reply.Result.Decision = pembav1.Decision_DECISION_UNSPECIFIED
		reply.Error = s.itemError("check", explanation.Err)
		return reply, nil
	}

	if explanation.IsSufficient {
		reply.SufficientTuples = &pembav1.SufficientTuples{}
		for _, t := range explanation.Sufficient {
			reply.SufficientTuples.Tuples = append(reply.SufficientTuples.Tuples, tuplepb.Tuple(t))
		}
	}

	// MinInt64 and MaxInt64 mean that the decision's validity period has no start or no end, respectively.
	if explanation.Since != math.MinInt64 {
		reply.ValidStartTime = timestamppb.New(time.Unix(0, explanation.Since))
	}
	if explanation.Until != math.MaxInt64 {
		reply.ValidEndTime = timestamppb.New(time.Unix(0, explanation.Until))
	}
	return reply, nil
}

// decisionTimeOf converts the time of a past decision to Unix nanoseconds. It returns 0 if t is nil. A
// request may specify this time only if its consistency mode is authz.Exactly.
func decisionTimeOf(t *timestamppb.Timestamp, c authz.Consistency) (int64, error) {
	const field = "decision_time"
	switch {
	case t == nil:
		return 0, nil
	case !t.IsValid() || t.GetSeconds() <= 0 || t.GetSeconds() >= math.MaxInt64/int64(time.Second):
		return 0, invalid(field, t.AsTime().Format(time.RFC3339), "use the time of a decision, from 1970 to 2262")
	case c.Mode != authz.Exactly:
		return 0, invalid(field, t.AsTime().Format(time.RFC3339), "also set check.consistency.exactly to the token of the decision")
	}
	return t.AsTime().UnixNano(), nil
}

// protoStep converts a step of an explanation, with its children, to a message. The constants for
// kinds and outcomes have the same numbers in package authz and in the .proto files.
func protoStep(step *authz.Step) *pembav1.ExplainStep {
	n := &pembav1.ExplainStep{
		Kind:           pembav1.ExplainStep_Kind(step.Kind),
		Outcome:        pembav1.ExplainStep_Outcome(step.Outcome),
		Relation:       step.Relation,
		Text:           step.Text,
		Expired:        step.Expired,
		Contextual:     step.Contextual,
		MissingContext: step.Missing,
		ErrorMessage:   step.Err,
		Message:        step.Note,
	}
	if step.Object.Type != "" {
		n.Object = tuplepb.Object(step.Object)
	}
	n.Tuple = protoTupleOrNil(step.Tuple)
	n.Caveat = protoCaveatEvaluation(step.Caveat)
	for _, c := range step.Children {
		n.Children = append(n.Children, protoStep(c))
	}
	return n
}

func protoCaveatEvaluation(c *authz.CaveatUse) *pembav1.ExplainStep_CaveatEvaluation {
	if c == nil {
		return nil
	}
	return &pembav1.ExplainStep_CaveatEvaluation{
		Name:           c.Name,
		Expression:     c.Expression,
		ContextJson:    c.Context,
		Outcome:        pembav1.ExplainStep_Outcome(c.Outcome),
		MissingContext: c.Missing,
		ErrorMessage:   c.Err,
	}
}

func protoSummary(e *authz.ExplainResult) *pembav1.ExplainSummary {
	p := &pembav1.ExplainSummary{Text: e.Why.String(), Complete: !e.Why.HasMore && !e.Why.HasMoreMisses}
	for _, a := range e.Why.Access {
		var missing []*pembav1.ExplainSummary_MissingTuple
		for _, m := range a.Missing {
			needed := &pembav1.ExplainSummary_MissingTuple{Object: tuplepb.Object(m.Object), Relations: m.Relations}
			if m.Subject.Type != "" {
				needed.Subject = tuplepb.Subject(m.Subject)
			}
			missing = append(missing, needed)
		}
		p.Access = append(p.Access, &pembav1.ExplainSummary_Access{
			GrantedBy:     protoPaths(e, a.Paths),
			ExcludedBy:    protoPaths(e, a.Excluded),
			MissingTuples: missing,
			Complete:      !a.Truncated,
			Conditional:   a.IsConditional,
		})
	}
	p.UnknownObjects = protoUnknown(e.Why.Unknown)
	return p
}

func protoUnknown(all []authz.UnknownID) (out []*pembav1.ExplainSummary_UnknownObject) {
	for _, u := range all {
		out = append(out, &pembav1.ExplainSummary_UnknownObject{Object: &pembav1.Object{Type: u.Type, Id: u.ID}, SimilarId: u.Similar})
	}
	return out
}

// protoPaths converts paths of tuples. It adds who wrote each stored tuple, if e has that information.
func protoPaths(e *authz.ExplainResult, paths []authz.Path) []*pembav1.ExplainSummary_Path {
	out := make([]*pembav1.ExplainSummary_Path, len(paths))
	for i, p := range paths {
		out[i] = &pembav1.ExplainSummary_Path{}
		for _, s := range p {
			t := &pembav1.ExplainSummary_PathTuple{Tuple: tuplepb.Tuple(*s.Tuple), Expired: s.Expired, Contextual: s.Contextual, Caveat: protoCaveatEvaluation(s.Caveat)}
			if r := e.Origins[s.Tuple.Key()]; r != nil && !s.Contextual {
				t.Origin = &pembav1.ExplainSummary_TupleOrigin{
					WriteTime:    timestamppb.New(r.Time),
					Author:       r.Caller,
					Revision:     r.Revision,
					ChangeReason: r.Reason,
					Checks:       protoChecks(r.Checks),
				}
			}
			out[i].Tuples = append(out[i].Tuples, t)
		}
	}
	return out
}

func protoRemedy(remedy *authz.Remedy) *pembav1.Remedy {
	p := &pembav1.Remedy{
		Impacts:           protoImpact(&remedy.Impact),
		Complete:          remedy.Impact.IsComplete(),
		Text:              remedy.Text(),
		OtherSubjectCount: clampInt32(remedy.OtherSubjects),
		OtherObjectCount:  clampInt32(remedy.OtherObjects),
	}
	for _, t := range remedy.Changes {
		if authz.IsDeletion(t) {
			p.Deletions = append(p.Deletions, tuplepb.Tuple(t.Tuple))
		} else {
			p.Additions = append(p.Additions, tuplepb.Tuple(t.Tuple))
		}
	}
	return p
}
