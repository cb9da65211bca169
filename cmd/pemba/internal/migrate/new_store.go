package migrate

import (
	"context"
	"slices"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// NewStoreID returns a new, unique OpenFGA store ID.
func NewStoreID() string { return ulid.Make().String() }

// CreateStore creates an OpenFGA store with the given model and tuples. The ID must not be in use. The store
// serves no requests until it is complete. Only the Tenant, Token and Tuples fields of the Result are set.
func CreateStore(ctx context.Context, c *client.Client, id, name string, m authz.Model, tuples []tuple.Tuple, counter Counter) (Result, error) {
	// A restore resumes an interrupted one that has the same source ID. Prevent that with a unique ID, since
	// the earlier call may have had different content.
	source := "store-file:" + ulid.Make().String()
	r := restore{
		client:  c,
		counter: counter,
		request: &internalpb.BeginRestoreRequest{
			Tenant: id,
			Source: source,
			Store:  &internalpb.Store{Name: name, CreateTime: timestamppb.Now()},
		},
	}
	if err := r.begin(ctx); err != nil {
		return Result{}, err
	}
	model := &internalpb.StoreModel{Id: ulid.Make().String(), OpenfgaModel: m.Original, Schema: m.Schema}
	token, err := r.fill(ctx, []*internalpb.StoreModel{model}, slices.Values(tuples), len(tuples))
	if err != nil {
		return Result{}, &IncompleteError{id, err}
	}
	return Result{Tenant: id, Token: token, Tuples: len(tuples)}, nil
}
