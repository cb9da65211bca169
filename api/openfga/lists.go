package openfga

import (
	"context"
	"errors"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// ListObjects returns the objects that a user has a relation with. It returns at most Config.ListLimit
// objects.
func (s *server) ListObjects(ctx context.Context, r *fga.ListObjectsRequest) (*fga.ListObjectsResponse, error) {
	list, err := s.listObjects(ctx, r)
	if err != nil {
		return nil, err
	}
	out := &fga.ListObjectsResponse{}
	err = eachAllowed(ctx, list, s.listLimit, func(id string) error {
		out.Objects = append(out.Objects, r.GetType()+":"+id)
		return nil
	})
	return out, objectsError(err)
}

// streamBatch is the number of results that StreamedListObjects collects before it sends them.
const streamBatch = 128

// StreamedListObjects streams all objects with which a user has a relation.
func (s *server) StreamedListObjects(r *fga.StreamedListObjectsRequest, stream fga.OpenFGAService_StreamedListObjectsServer) error {
	return validatorError(stream.Context(), r, s.streamObjects(r, stream))
}

func (s *server) streamObjects(r *fga.StreamedListObjectsRequest, stream fga.OpenFGAService_StreamedListObjectsServer) error {
	ctx := stream.Context()
	list, err := s.listObjects(ctx, r)
	if err != nil {
		return err
	}

	var ids []string
	batch := guard.NewBatch(stream)
	reply := &fga.StreamedListObjectsResponse{}
	flush := func() error {
		for _, id := range ids {
			reply.Object = r.GetType() + ":" + id
			if err := batch.Send(reply); err != nil {
				return err
			}
		}
		ids = ids[:0]
		return batch.Flush()
	}

	const noLimit = 0
	err = eachAllowed(ctx, list, noLimit, func(id string) error {
		ids = append(ids, id)
		if len(ids) < streamBatch {
			return nil
		}
		return flush()
	})
	if err != nil {
		return objectsError(err)
	}
	return flush()
}

// An objectsMessage is the request of ListObjects or StreamedListObjects.
type objectsMessage interface {
	modelRequest
	GetType() string
	GetRelation() string
	GetUser() string
	GetContextualTuples() *fga.ContextualTupleKeys
	GetContext() *structpb.Struct
}

func (s *server) listObjects(ctx context.Context, r objectsMessage) (*authz.List, error) {
	q := authz.ListObjectsRequest{Type: r.GetType(), Permission: r.GetRelation(), Include: authz.IncludeAll}
	var e *authz.Error
	switch {
	case q.Type == "":
		return nil, Missing("type")
	case q.Permission == "":
		return nil, Missing("relation")
	}
	q.Subject, e = queryUserOf(r.GetUser())
	if e != nil {
		return nil, e
	}
	q.Context, e = contextOf("context", r.GetContext())
	if e != nil {
		return nil, e
	}
	q.Contextual, e = contextualOf(ctx, r.GetContextualTuples().GetTupleKeys())
	if e != nil {
		return nil, e
	}
	var err error
	q.Model, q.Consistency, err = s.modelAndConsistencyOf(r)
	if err != nil {
		return nil, err
	}
	return s.service.ListObjects(ctx, r.GetStoreId(), q)
}

// ListUsers returns the users of one type that have a relation with an object. It returns at most
// Config.ListLimit users. Exclusions from a wildcard are not reported, because the API cannot express
// "everyone except these users".
func (s *server) ListUsers(ctx context.Context, r *fga.ListUsersRequest) (*fga.ListUsersResponse, error) {
	q, e := listUsersOf(ctx, r)
	if e != nil {
		return nil, e
	}
	var err error
	q.Model, q.Consistency, err = s.modelAndConsistencyOf(r)
	if err != nil {
		return nil, err
	}

	users, err := s.service.ListSubjects(ctx, r.GetStoreId(), q)
	if err != nil {
		return nil, err
	}

	out := &fga.ListUsersResponse{}
	err = eachAllowed(ctx, users, s.listLimit, func(id string) error {
		user := &fga.User{}
		switch {
		case id == tuple.Wildcard:
			user.User = &fga.User_Wildcard{Wildcard: &fga.TypedWildcard{Type: q.Type}}
		case q.Relation != "":
			user.User = &fga.User_Userset{Userset: &fga.UsersetUser{Type: q.Type, Id: id, Relation: q.Relation}}
		default:
			user.User = &fga.User_Object{Object: &fga.Object{Type: q.Type, Id: id}}
		}
		out.Users = append(out.Users, user)
		return nil
	})
	return out, listError(err)
}

func listUsersOf(ctx context.Context, r *fga.ListUsersRequest) (request authz.ListSubjectsRequest, err *authz.Error) {
	request.Contextual, err = contextualOf(ctx, r.GetContextualTuples())
	if err != nil {
		return request, err
	}
	if err := validate(r); err != nil {
		return request, err
	}
	filter := r.GetUserFilters()[0]
	request.Object = tuple.Object{Type: r.GetObject().GetType(), ID: r.GetObject().GetId()}
	request.Permission = r.GetRelation()
	request.Include = authz.IncludeAll
	request.Type = filter.GetType()
	request.Relation = filter.GetRelation()
	if request.Relation == tuple.NonUserset {
		return request, invalid("user_filters[0].relation", request.Relation, "omit it to list users that are not usersets")
	}
	request.Context, err = contextOf("context", r.GetContext())
	return request, err
}

// eachAllowed calls yield with the ID of each allowed result in the list. It returns an error if a result is
// conditional or cannot be evaluated.
//
// A positive limit caps the number of results. If that cuts the list short, eachAllowed sets the
// pemba-truncated response header.
func eachAllowed(ctx context.Context, list *authz.List, limit int, yield func(id string) error) error {
	var n int
	var failure error
	err := list.Each(ctx, func(r authz.Listed) bool {
		allowed, err := isAllowed(r.Decision, r.Missing, r.Err)
		switch {
		case err == nil && !allowed:
			return true
		case limit > 0 && n == limit:
			setHeader(ctx, truncatedHeader, "true")
			return false
		case err == nil:
			n++
			err = yield(r.ID)
		}
		failure = err
		return err == nil
	})
	if failure != nil {
		return failure
	}
	return err
}

// listError adjusts the code of an error from a list or Expand method to match OpenFGA. These methods use
// special codes for unknown types, unknown relations and invalid contextual tuples.
func listError(err error) error {
	e, ok := errors.AsType[*authz.Error](err)
	switch {
	case !ok:
		return err
	case e.Reason == apierr.TypeNotFound:
		return withCode(e, unknownType)
	case e.Reason == apierr.RelationNotFound:
		return withCode(e, unknownRelation)
	case strings.Contains(e.Field, "].caveat"):
		// An error in the condition of a contextual tuple keeps its general code.
		return e
	}
	return checkError(e)
}

// objectsError is like listError, but for ListObjects. If the unknown type or relation is part of the
// request's user field, OpenFGA reports a plain validation_error.
func objectsError(err error) error {
	if e, ok := errors.AsType[*authz.Error](err); ok && strings.HasPrefix(e.Field, "subject.") {
		return e
	}
	return listError(err)
}
