package main

import (
	"context"
	"fmt"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// fgaClient implements bench.Client with OpenFGA's API.
type fgaClient struct {
	*openFGA
	api fga.OpenFGAServiceClient
}

func fgaKey(q bench.Query) *fga.CheckRequestTupleKey {
	return &fga.CheckRequestTupleKey{User: q.Subject.String(), Relation: q.Permission, Object: q.Object.String()}
}

func (c *fgaClient) Check(q bench.Query) func(context.Context) (bool, error) {
	request := &fga.CheckRequest{StoreId: c.store, AuthorizationModelId: c.model, TupleKey: fgaKey(q), Consistency: c.level}
	return func(ctx context.Context) (bool, error) {
		response, err := c.api.Check(ctx, request)
		return response.GetAllowed(), err
	}
}

// ListObjects uses the streaming call, because the server limits the results of the unary call.
func (c *fgaClient) ListObjects(q bench.Query) func(context.Context, func(string)) error {
	request := &fga.StreamedListObjectsRequest{
		StoreId:              c.store,
		AuthorizationModelId: c.model,
		Type:                 q.Object.Type,
		Relation:             q.Permission,
		User:                 q.Subject.String(),
		Consistency:          c.level,
	}
	return func(ctx context.Context, yield func(string)) error {
		stream, err := c.api.StreamedListObjects(ctx, request)
		if err != nil {
			return err
		}
		return readStream(stream, func(m *fga.StreamedListObjectsResponse) error {
			_, id, _ := strings.Cut(m.GetObject(), ":")
			yield(id)
			return nil
		})
	}
}

func (c *fgaClient) ListSubjects(q bench.Query) func(context.Context, func(string)) error {
	request := &fga.ListUsersRequest{
		StoreId:              c.store,
		AuthorizationModelId: c.model,
		Relation:             q.Permission,
		Consistency:          c.level,
		Object:               &fga.Object{Type: q.Object.Type, Id: q.Object.ID},
		UserFilters:          []*fga.UserTypeFilter{{Type: q.Subject.Type}},
	}
	return func(ctx context.Context, yield func(string)) error {
		response, err := c.api.ListUsers(ctx, request)
		if err != nil {
			return err
		}
		for _, u := range response.GetUsers() {
			if u.GetObject() == nil {
				return fmt.Errorf("%s is listed, which is not one user", u)
			}
			yield(u.GetObject().GetId())
		}
		return nil
	}
}

func (c *fgaClient) Write(touch, remove []tuple.Tuple) func(context.Context) error {
	request := &fga.WriteRequest{StoreId: c.store, AuthorizationModelId: c.model}
	if len(touch) > 0 {
		// Writing a tuple that already exists must succeed, as it does in the other APIs.
		request.Writes = &fga.WriteRequestWrites{OnDuplicate: "ignore"}
	}
	for _, t := range touch {
		request.Writes.TupleKeys = append(request.Writes.TupleKeys,
			&fga.TupleKey{User: t.Subject.String(), Relation: t.Relation, Object: t.Object.String()})
	}
	if len(remove) > 0 {
		// The clean-up after a run may delete tuples that were never written.
		request.Deletes = &fga.WriteRequestDeletes{OnMissing: "ignore"}
	}
	for _, t := range remove {
		request.Deletes.TupleKeys = append(request.Deletes.TupleKeys,
			&fga.TupleKeyWithoutCondition{User: t.Subject.String(), Relation: t.Relation, Object: t.Object.String()})
	}
	return func(ctx context.Context) error {
		_, err := c.api.Write(ctx, request)
		return err
	}
}
