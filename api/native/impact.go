package native

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// These are the default and maximum timeouts for computing who would gain or lose access through a change.
const (
	defaultImpactTime = 2 * time.Second
	maxImpactTime     = 30 * time.Second
)

// impactTimeOf returns how long DiffSchema may spend on computing who gains and loses access. It
// returns 0 if the request does not ask for that.
func impactTimeOf(r *pembav1.DiffSchemaRequest) (time.Duration, error) {
	const field = "impact_timeout"
	d := r.GetImpactTimeout()
	switch {
	case r.GetPrivatePermission() != "" && !r.GetIncludeImpact():
		return 0, invalid("private_permission", truncate(r.GetPrivatePermission()), "set include_impact, too")
	case d == nil && r.GetIncludeImpact():
		return defaultImpactTime, nil
	case d == nil:
		return 0, nil
	case !r.GetIncludeImpact():
		return 0, invalid(field, d.AsDuration().String(), "set include_impact, too")
	case !d.IsValid() || d.AsDuration() <= 0 || d.AsDuration() > maxImpactTime:
		return 0, invalid(field, d.AsDuration().String(), "use a time of up to 30s")
	}
	return d.AsDuration(), nil
}

// maxPreviewUpdates is the maximum number of updates in a preview.
const maxPreviewUpdates = 100

// PreviewWrite reports who would gain and lose access by a write, without applying the write.
func (s *tupleServer) PreviewWrite(ctx context.Context, r *pembav1.PreviewWriteRequest) (*pembav1.PreviewWriteResponse, error) {
	if n := len(r.GetUpdates()); n > maxPreviewUpdates {
		return nil, tooMany("updates", n, maxPreviewUpdates)
	}
	write, err := writeRequestOf(ctx, &pembav1.WriteRequest{Updates: r.GetUpdates()})
	if err != nil {
		return nil, err
	}
	request := authz.PreviewRequest{Updates: write.Updates, AllowOlderModels: r.GetAllowOlderModels(), PrivatePermission: r.GetPrivatePermission()}

	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	p, err := tenant.PreviewWrite(ctx, request, defaultImpactTime)
	if err != nil {
		return nil, err
	}

	reply := &pembav1.PreviewWriteResponse{Impacts: protoImpact(&p.Impact), Text: p.Impact.String(), Complete: p.Impact.IsComplete(), ConsistencyToken: p.Token}
	for _, i := range p.Unchanged {
		reply.UnchangedUpdateIndexes = append(reply.UnchangedUpdateIndexes, uint32(i))
	}
	reply.UnknownObjects = protoUnknown(p.Unknown)
	for _, i := range p.LiftedBans {
		reply.LiftedBanIndexes = append(reply.LiftedBanIndexes, uint32(i))
		reply.Text += "warning: this lifts the ban " + write.Updates[i].Tuple.Key().String() + "\n"
	}

	for _, k := range p.Kept {
		kept := &pembav1.KeptAccess{
			Object:     tuplepb.Object(k.Object),
			Permission: k.Permission,
			Subject:    tuplepb.Subject(k.Subject),
			Text:       k.String(),
		}
		reply.KeptAccess = append(reply.KeptAccess, kept)
		reply.Text += kept.Text + "\n"
	}
	return reply, nil
}

func protoImpact(impact *authz.Impact) []*pembav1.PermissionImpact {
	var out []*pembav1.PermissionImpact
	for i, p := range impact.Permissions {
		single := authz.Impact{Permissions: impact.Permissions[i : i+1]}
		out = append(out, &pembav1.PermissionImpact{
			Type:             p.Type,
			Permission:       p.Name,
			Complete:         p.IsComplete,
			Text:             single.Summary(),
			SubjectCount:     clampInt32(p.Subjects()),
			GainedCount:      int64(p.Gained.Count),
			GainedSamples:    protoAccessChanges(p.Gained.Sample),
			LostCount:        int64(p.Lost.Count),
			LostSamples:      protoAccessChanges(p.Lost.Sample),
			UncertainCount:   int64(p.Uncertain.Count),
			UncertainSamples: protoAccessChanges(p.Uncertain.Sample),
		})
	}
	return out
}

func protoAccessChanges(all []authz.AccessChange) []*pembav1.AccessChange {
	out := make([]*pembav1.AccessChange, len(all))
	for i, a := range all {
		out[i] = &pembav1.AccessChange{
			Object:  tuplepb.Object(a.Object),
			Subject: tuplepb.Subject(a.Subject),
			Before:  decisionOfOutcome(a.Before),
			After:   decisionOfOutcome(a.After),
		}
	}
	return out
}

// decisionOfOutcome converts an outcome to a decision. It relies on authz.Outcome and
// pembav1.ExplainStep_Outcome using the same numeric values.
func decisionOfOutcome(o authz.Outcome) pembav1.Decision {
	switch pembav1.ExplainStep_Outcome(o) {
	case pembav1.ExplainStep_OUTCOME_ALLOWED:
		return pembav1.Decision_DECISION_ALLOWED
	case pembav1.ExplainStep_OUTCOME_CONDITIONAL:
		return pembav1.Decision_DECISION_CONDITIONAL
	case pembav1.ExplainStep_OUTCOME_DENIED:
		return pembav1.Decision_DECISION_DENIED
	}
	return pembav1.Decision_DECISION_UNSPECIFIED
}
