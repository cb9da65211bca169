package spicedb

import (
	"strconv"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// What clients accept by default.
const (
	maxMessageBytes = 4<<20 - 4<<10 // with room for tokens
	maxLevels       = 40            // of a trace or tree; each is two of the 100 levels of a message
)

// batchBytes is the size, by tuple.Tuple.Size, from which a message of a stream takes no more tuples. A
// context can be six times as large in a message.
const batchBytes = 512 << 10

// Absent messages translate to zero values, whose names are not valid.

func objectOf(o *v1.ObjectReference) tuple.Object {
	return tuple.Object{Type: o.GetObjectType(), ID: o.GetObjectId()}
}

func subjectOf(s *v1.SubjectReference) tuple.Subject {
	subject := tuple.Subject{Type: s.GetObject().GetObjectType(), ID: s.GetObject().GetObjectId(), Relation: s.GetOptionalRelation()}
	if subject.Relation == tuple.Plain {
		subject.Relation = ""
	}
	return subject
}

// keyOf translates a relationship without its caveat and expiry. authz validates it.
func keyOf(r *v1.Relationship) tuple.Tuple {
	return tuple.Tuple{Object: objectOf(r.GetResource()), Relation: r.GetRelation(), Subject: subjectOf(r.GetSubject())}
}

// tupleOf translates the relationship at index i of a field.
func tupleOf(field string, i int, r *v1.Relationship) (t tuple.Tuple, err error) {
	t = keyOf(r)
	if c := r.GetOptionalCaveat(); c != nil {
		if t.Caveat = c.GetCaveatName(); t.Caveat == "" {
			return t, invalid(at(field, i), "the caveat has no name", "set its name, or omit the caveat")
		}
		if t.Context, err = storedContextOf(field, i, t, c.GetContext()); err != nil {
			return t, err
		}
	}
	if expiry := r.GetOptionalExpiresAt(); expiry != nil {
		var ok bool
		if t.Expires, ok = tuple.ExpiryOf(expiry.AsTime()); !ok || !expiry.IsValid() {
			return t, invalid(at(field, i), "the expiry is not a time between 1970 and 9999", "correct it, or omit it for a relationship that does not expire")
		}
	}
	return t, nil
}

func at(field string, i int) string { return field + "[" + strconv.Itoa(i) + "]" }

// filterOf translates and validates a filter, which must not be empty.
func filterOf(field string, p *v1.RelationshipFilter) (tuple.Filter, error) {
	subject := p.GetOptionalSubjectFilter()
	f := tuple.Filter{
		Type: p.GetResourceType(), ID: p.GetOptionalResourceId(), IDPrefix: p.GetOptionalResourceIdPrefix(), Relation: p.GetOptionalRelation(),
		SubjectType: subject.GetSubjectType(), SubjectID: subject.GetOptionalSubjectId(), SubjectRelation: subject.GetOptionalRelation().GetRelation(),
	}
	if subject.GetOptionalRelation() != nil && f.SubjectRelation == "" {
		f.SubjectRelation = tuple.Plain
	}
	switch {
	case len(p.ProtoReflect().GetUnknown())+len(subject.ProtoReflect().GetUnknown()) > 0: // without it, the filter may select more
		return f, invalid(field+".filter", "the filter has a field of a later version of the API", "omit it, or upgrade the server")
	case subject != nil && f.SubjectType == "":
		return f, invalid(field+".filter", "the subject filter has no type", "set subject_type, or omit the subject filter")
	case f == tuple.Filter{}:
		return f, invalid(field+".filter", "the filter is empty", "set at least one field")
	case f.ID != "" && f.IDPrefix != "":
		return f, invalid(field+".filter", "the filter has both an ID and a prefix", "set only one of them")
	}
	return f, invalidValue(field, f.Validate())
}

func protoObject(o tuple.Object) *v1.ObjectReference {
	return &v1.ObjectReference{ObjectType: o.Type, ObjectId: o.ID}
}

func protoSubject(s tuple.Subject) *v1.SubjectReference {
	return &v1.SubjectReference{Object: protoObject(s.Object()), OptionalRelation: s.Relation}
}

func protoTuple(t tuple.Tuple) *v1.Relationship {
	r := &v1.Relationship{Resource: protoObject(t.Object), Relation: t.Relation, Subject: protoSubject(t.Subject)}
	if t.Caveat != "" {
		r.OptionalCaveat = &v1.ContextualizedCaveat{CaveatName: t.Caveat, Context: protoStruct(t.Context)}
	}
	if t.Expires != 0 {
		r.OptionalExpiresAt = timestamppb.New(tuple.ExpiryTime(t.Expires))
	}
	return r
}

// partialInfo names the missing context of a conditional decision; nil for others.
func partialInfo(d authz.Decision, missing []string) *v1.PartialCaveatInfo {
	if d != authz.Conditional {
		return nil
	}
	return &v1.PartialCaveatInfo{MissingRequiredContext: missing}
}
