package spicedb

import (
	"strconv"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// These limits keep responses within what gRPC clients accept by default.
const (
	// maxMessageBytes limits the size of a response. It is slightly below the 4 MiB that clients accept, to
	// leave space for tokens.
	maxMessageBytes = 4<<20 - 4<<10
	// maxLevels limits the depth of a trace or a tree. Clients accept at most 100 levels of nested messages,
	// and each tree level needs two of them.
	maxLevels = 40
)

// elementOverhead is the encoding overhead, in bytes, for each element of a repeated field. It covers the tag
// and the length.
const elementOverhead = 4

// batchBytes is the total size of the tuples in one streamed message, as measured by tuple.Tuple.Size. It is
// far below maxMessageBytes, because a caveat context can grow sixfold when it is encoded as protobuf.
const batchBytes = 512 << 10

// objectOf converts an object without validating it. A nil message becomes the zero Object, which fails
// validation later because its names are empty.
func objectOf(o *v1.ObjectReference) tuple.Object {
	return tuple.Object{Type: o.GetObjectType(), ID: o.GetObjectId()}
}

func subjectOf(s *v1.SubjectReference) tuple.Subject {
	subject := tuple.Subject{Type: s.GetObject().GetObjectType(), ID: s.GetObject().GetObjectId(), Relation: s.GetOptionalRelation()}
	if subject.Relation == tuple.NonUserset {
		subject.Relation = ""
	}
	return subject
}

// keyOf converts a relationship to a tuple without its caveat and expiry. Validation is left to package
// authz.
func keyOf(r *v1.Relationship) tuple.Tuple {
	return tuple.Tuple{Object: objectOf(r.GetResource()), Relation: r.GetRelation(), Subject: subjectOf(r.GetSubject())}
}

// tupleOf converts a relationship, with its caveat and expiry. Errors name the relationship as field[i].
func tupleOf(field string, i int, r *v1.Relationship) (t tuple.Tuple, err error) {
	t = keyOf(r)
	if c := r.GetOptionalCaveat(); c != nil {
		t.Caveat = c.GetCaveatName()
		if t.Caveat == "" {
			return t, invalid(elementPath(field, i), "the caveat has no name", "set its name, or omit the caveat")
		}
		t.Context, err = storedContextOf(field, i, t, c.GetContext())
		if err != nil {
			return t, err
		}
	}
	if expiry := r.GetOptionalExpiresAt(); expiry != nil {
		t.ExpireTime = tuple.ExpireAt(expiry.AsTime())
		if !t.ExpireTime.IsValid() || !expiry.IsValid() {
			return t, invalid(elementPath(field, i), "the expiry is not a time between 1970 and 9999", "correct it, or omit it for a relationship that does not expire")
		}
	}
	return t, nil
}

// elementPath returns the path of element i of a repeated field, such as "updates[3]".
func elementPath(field string, i int) string { return field + "[" + strconv.Itoa(i) + "]" }

// filterOf converts and validates a filter, which must not be empty. Errors use the field argument as the
// filter's path in the request.
func filterOf(field string, filter *v1.RelationshipFilter) (tuple.Filter, error) {
	subject := filter.GetOptionalSubjectFilter()
	f := tuple.Filter{
		Type:            filter.GetResourceType(),
		ID:              filter.GetOptionalResourceId(),
		IDPrefix:        filter.GetOptionalResourceIdPrefix(),
		Relation:        filter.GetOptionalRelation(),
		SubjectType:     subject.GetSubjectType(),
		SubjectID:       subject.GetOptionalSubjectId(),
		SubjectRelation: subject.GetOptionalRelation().GetRelation(),
	}
	// A relation filter with an empty name selects only subjects that have no relation.
	if subject.GetOptionalRelation() != nil && f.SubjectRelation == "" {
		f.SubjectRelation = tuple.NonUserset
	}
	switch {
	case len(filter.ProtoReflect().GetUnknown())+len(subject.ProtoReflect().GetUnknown()) > 0:
		// Ignoring an unknown field could make the filter select more than the client intended.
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
	if !t.ExpireTime.IsZero() {
		r.OptionalExpiresAt = timestamppb.New(t.ExpireTime.Time())
	}
	return r
}

// partialInfo returns the message that lists the missing context of a conditional decision. It returns
// nil for any other decision.
func partialInfo(d authz.Decision, missing []string) *v1.PartialCaveatInfo {
	if d != authz.Conditional {
		return nil
	}
	return &v1.PartialCaveatInfo{MissingRequiredContext: missing}
}
