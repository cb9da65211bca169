package client

import (
	"encoding/json"
	"fmt"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func filterMessage(f tuple.Filter) *pb.TupleFilter {
	p := &pb.TupleFilter{Type: f.Type, Id: f.ID, IdPrefix: f.IDPrefix, Relation: f.Relation}
	if f.SubjectType != "" || f.SubjectID != "" || f.SubjectRelation != "" {
		p.Subject = &pb.SubjectFilter{Type: f.SubjectType, Id: f.SubjectID, Relation: f.SubjectRelation}
	}
	return p
}

// contextText encodes a caveat context as JSON. The field name is used only in errors.
func contextText(field string, context map[string]any) (string, error) {
	if len(context) == 0 {
		return "", nil
	}
	text, err := json.Marshal(tuple.MarkRounded(context))
	if err != nil {
		return "", invalidField(field, fmt.Errorf("the context is not valid JSON: %w", err))
	}
	return string(text), nil
}

// Decision is the result of a check.
type Decision uint8

// These are the possible decisions. Only Allowed permits access.
const (
	// NoDecision is the zero value. It accompanies an error, and means neither denied nor allowed.
	NoDecision Decision = iota
	// Denied means that the subject does not have the permission.
	Denied
	// Conditional means that the decision depends on caveat parameters that the request lacks.
	Conditional
	// Allowed means that the subject has the permission.
	Allowed
)

// String returns the decision in lower case, such as "allowed".
func (d Decision) String() string {
	switch d {
	case Denied:
		return "denied"
	case Conditional:
		return "conditional"
	case Allowed:
		return "allowed"
	}
	return "no decision"
}

// decisionFrom converts a decision from the wire format. An unknown value becomes NoDecision.
func decisionFrom(d pb.Decision) Decision {
	switch d {
	case pb.Decision_DECISION_DENIED:
		return Denied
	case pb.Decision_DECISION_ALLOWED:
		return Allowed
	case pb.Decision_DECISION_CONDITIONAL:
		return Conditional
	}
	return NoDecision
}
