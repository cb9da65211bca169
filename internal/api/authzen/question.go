package authzen

import (
	"cmp"
	"errors"

	pb "github.com/openfga/api/proto/authzen/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/internal/api/openfga"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// An entity is a subject or a resource, or the filter for one in a search.
type entity interface {
	GetType() string
	GetId() string
	GetProperties() *structpb.Struct
}

// A part is the part of a question that a search looks for.
type part uint8

const (
	nothing part = iota
	subjectID
	resourceID
	actionName
)

// questionOf translates the parts of a request. All but the sought one are required.
func questionOf(subject entity, action *pb.Action, resource entity, context *structpb.Struct, sought part) (q authz.Question, err *authz.Error) {
	switch {
	case subject.GetType() == "":
		return q, openfga.Missing("subject.type")
	case subject.GetId() == "" && sought != subjectID:
		return q, openfga.Missing("subject.id")
	case action.GetName() == "" && sought != actionName:
		return q, openfga.Missing("action.name")
	case resource.GetType() == "":
		return q, openfga.Missing("resource.type")
	case resource.GetId() == "" && sought != resourceID:
		return q, openfga.Missing("resource.id")
	}
	q.Object, q.Permission = tuple.Object{Type: resource.GetType(), ID: resource.GetId()}, action.GetName()
	if q.Subject = (tuple.Subject{Type: subject.GetType(), ID: subject.GetId()}); q.Subject.IsWildcard() {
		q.Subject.ID = authz.UnnamedID
	}
	return q, cmp.Or(
		addContext(&q, "subject.properties", "subject_", subject.GetProperties()),
		addContext(&q, "resource.properties", "resource_", resource.GetProperties()),
		addContext(&q, "action.properties", "action_", action.GetProperties()),
		addContext(&q, "context", "", context), // last, so it wins
	)
}

func addContext(q *authz.Question, field, prefix string, from *structpb.Struct) *authz.Error {
	values, err := openfga.DecodeContext(field, from)
	if q.Context == nil && len(values) > 0 {
		q.Context = make(map[string]any, len(values))
	}
	for name, value := range values {
		q.Context[prefix+name] = value
	}
	return err
}

// isDenial reports whether an error means "no": the question has a type, an action or an ID that the schema
// does not or cannot know, or the decision depends on its own negation.
func isDenial(err error) bool {
	e, ok := errors.AsType[*authz.Error](err)
	return ok && (e.Reason == apierr.UnknownType || e.Reason == apierr.UnknownRelation || openfga.IsNegativeCycle(e) ||
		e.Reason == apierr.InvalidField && (e.Field == "subject.id" || e.Field == "object.id"))
}
