package client

import (
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func objectMessage(o tuple.Object) *pb.Object { return &pb.Object{Type: o.Type, Id: o.ID} }

func subjectMessage(s tuple.Subject) *pb.Subject {
	return &pb.Subject{Type: s.Type, Id: s.ID, Relation: s.Relation}
}

func tupleMessage(t tuple.Tuple) *pb.Tuple {
	p := &pb.Tuple{Object: objectMessage(t.Object), Relation: t.Relation, Subject: subjectMessage(t.Subject)}
	// A context is sent even without a caveat name, so that the server refuses the tuple. Dropping the
	// context would grant access unconditionally.
	if t.Caveat != "" || t.Context != "" {
		p.Caveat = &pb.Caveat{Name: t.Caveat, ContextJson: t.Context}
	}
	if t.Expires != 0 {
		p.Expires = timestamppb.New(tuple.ExpiryTime(t.Expires))
	}
	return p
}

func tupleMessages(ts []tuple.Tuple) []*pb.Tuple {
	if len(ts) == 0 {
		return nil
	}
	out := make([]*pb.Tuple, len(ts))
	for i, t := range ts {
		out[i] = tupleMessage(t)
	}
	return out
}

func tupleFrom(p *pb.Tuple) tuple.Tuple {
	t := tuple.Tuple{
		Object:   tuple.Object{Type: p.GetObject().GetType(), ID: p.GetObject().GetId()},
		Relation: p.GetRelation(),
		Subject:  tuple.Subject{Type: p.GetSubject().GetType(), ID: p.GetSubject().GetId(), Relation: p.GetSubject().GetRelation()},
		Caveat:   p.GetCaveat().GetName(),
		Context:  p.GetCaveat().GetContextJson(),
	}
	if e := p.GetExpires(); e != nil {
		t.Expires, _ = tuple.ExpiryOf(e.AsTime()) // The server has validated the expiry.
	}
	return t
}

func filterMessage(f tuple.Filter) *pb.TupleFilter {
	p := &pb.TupleFilter{Type: f.Type, Id: f.ID, IdPrefix: f.IDPrefix, Relation: f.Relation}
	if f.SubjectType != "" || f.SubjectID != "" || f.SubjectRelation != "" {
		p.Subject = &pb.SubjectFilter{Type: f.SubjectType, Id: f.SubjectID, Relation: f.SubjectRelation}
	}
	return p
}

// contextText encodes the values of caveat parameters as JSON. field names the request's field in an error.
func contextText(field string, context map[string]any) (string, error) {
	if len(context) == 0 {
		return "", nil
	}
	text, err := json.Marshal(context)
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
