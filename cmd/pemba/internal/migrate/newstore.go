package migrate

import (
	"context"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// NewStoreID returns an ID that no store has.
func NewStoreID() string { return ulid.Make().String() }

// CreateStore creates an OpenFGA store with an unused ID, one model and the given tuples. The store answers no
// requests until it is complete. Nothing is compared, so the Result has only Tenant, Token and Tuples.
func CreateStore(ctx context.Context, c *client.Client, id, name string, m authz.Model, tuples []tuple.Tuple, reporter Reporter) (Result, error) {
	// The source is unique, so that the remains of an interrupted call are never mixed with other content.
	source := "store-file:" + ulid.Make().String()
	r := restore{client: c, reporter: reporter, request: &pb.BeginRestoreRequest{
		Tenant: id, Source: source, Store: &pb.Store{Name: name, CreateTime: timestamppb.Now()},
	}}
	if err := r.begin(ctx); err != nil {
		return Result{}, err
	}
	token, err := r.fillStore(ctx, m, tuples)
	if err != nil {
		return Result{}, &StageError{Copying, id, err}
	}
	return Result{Tenant: id, Token: token, Tuples: len(tuples)}, nil
}

// fillStore writes the model and the tuples, and finishes the restore.
func (r restore) fillStore(ctx context.Context, m authz.Model, tuples []tuple.Tuple) (token string, err error) {
	model := &pb.StoreModel{Id: ulid.Make().String(), Original: m.Original, Schema: m.Schema}
	request := &pb.ImportStoreRequest{Tenant: r.request.GetTenant(), Restoring: true, Model: model}
	if _, err := tenantService(r.client).ImportStore(ctx, request); err != nil {
		return "", err
	}
	if len(tuples) > 0 {
		all := func(yield func(tuple.Tuple, error) bool) {
			for _, t := range tuples {
				if !yield(t, nil) {
					return
				}
			}
		}
		if _, err := r.importTuples(ctx, all, r.request.GetSource()); err != nil {
			return "", err
		}
	}
	return r.finish(ctx, uint64(len(tuples)))
}
