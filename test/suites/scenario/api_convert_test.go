package scenario

import (
	"regexp"

	"google.golang.org/protobuf/types/known/timestamppb"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// subjectSet matches queries with more than one subject.
var subjectSet = regexp.MustCompile(`(?m)^[^ ]+ [^ {]`)

func protoObject(o tuple.Object) *pembav1.Object { return &pembav1.Object{Type: o.Type, Id: o.ID} }

func protoSubject(s tuple.Subject) *pembav1.Subject {
	return &pembav1.Subject{Type: s.Type, Id: s.ID, Relation: s.Relation}
}

func protoTuple(t tuple.Tuple) *pembav1.Tuple {
	p := &pembav1.Tuple{Object: protoObject(t.Object), Relation: t.Relation, Subject: protoSubject(t.Subject)}
	if t.Caveat != "" {
		p.Caveat = &pembav1.Caveat{Name: t.Caveat, ContextJson: t.Context}
	}
	if !t.ExpireTime.IsZero() {
		p.ExpireTime = timestamppb.New(t.ExpireTime.Time())
	}
	return p
}

func tupleOf(p *pembav1.Tuple) tuple.Tuple {
	t := tuple.Tuple{
		Object:   tuple.Object{Type: p.GetObject().GetType(), ID: p.GetObject().GetId()},
		Relation: p.GetRelation(),
		Subject:  tuple.Subject{Type: p.GetSubject().GetType(), ID: p.GetSubject().GetId(), Relation: p.GetSubject().GetRelation()},
		Caveat:   p.GetCaveat().GetName(),
		Context:  p.GetCaveat().GetContextJson(),
	}
	if p.GetExpireTime() != nil {
		t.ExpireTime = tuple.ExpireAt(p.GetExpireTime().AsTime())
	}
	return t
}

func protoFilter(f tuple.Filter) *pembav1.TupleFilter {
	p := &pembav1.TupleFilter{Type: f.Type, Id: f.ID, IdPrefix: f.IDPrefix, Relation: f.Relation}
	if f.SubjectType != "" {
		p.Subject = &pembav1.SubjectFilter{Type: f.SubjectType, Id: f.SubjectID, Relation: f.SubjectRelation}
	}
	return p
}

func protoPrecondition(p store.Precondition, since string) *pembav1.Precondition {
	switch p.Kind {
	case store.PreTuplesMatch:
		return &pembav1.Precondition{Condition: &pembav1.Precondition_TuplesExist{TuplesExist: protoFilter(p.Filter)}}
	case store.PreTuplesAbsent:
		return &pembav1.Precondition{Condition: &pembav1.Precondition_TuplesAbsent{TuplesAbsent: protoFilter(p.Filter)}}
	}
	row := &pembav1.Precondition_RelationUnchanged{Object: protoObject(p.Object), Relation: p.Relation, Since: since}
	return &pembav1.Precondition{Condition: &pembav1.Precondition_RelationUnchanged_{RelationUnchanged: row}}
}

// consistency returns the consistency "exactly" for the token at, or "latest" if at is empty.
func consistency(at string) *pembav1.Consistency {
	if at == "" {
		return &pembav1.Consistency{Mode: &pembav1.Consistency_Latest{Latest: &pembav1.Consistency_LatestMode{}}}
	}
	return &pembav1.Consistency{Mode: &pembav1.Consistency_Exactly{Exactly: at}}
}
