package main

import (
	"context"
	"sync"

	"github.com/google/uuid"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/iam/iamclient"
)

// operations runs changes in the background. It implements OperationService, which clients poll to
// learn when a change is done.
type operations struct {
	operation.UnimplementedOperationServiceServer
	ctx     context.Context // canceled when the server shuts down
	iam     *iamClient
	running sync.WaitGroup

	mu sync.Mutex
	// all maps IDs to operations. A real service would delete old entries.
	all map[string]*groupOperation
}

type groupOperation struct {
	*operation.Operation
	path []iamclient.Resource // the group and its folder, used to authorize Get
}

// start runs do in the background and returns a new operation, which is done when do returns.
func (o *operations) start(
	description string, path []iamclient.Resource, metadata proto.Message, do func(ctx context.Context) (proto.Message, error),
) *operation.Operation {
	packed := pack(metadata)
	now := timestamppb.Now()
	op := &groupOperation{
		Operation: &operation.Operation{Id: uuid.NewString(), Description: description, CreatedAt: now, ModifiedAt: now, Metadata: packed},
		path:      path,
	}
	started := proto.CloneOf(op.Operation)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.all[op.Id] = op
	o.running.Go(func() {
		response, err := do(o.ctx)
		o.end(op.Operation, response, err)
	})
	return started
}

func (o *operations) end(op *operation.Operation, response proto.Message, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	op.Done = true
	op.ModifiedAt = timestamppb.Now()
	if err != nil {
		op.Result = &operation.Operation_Error{Error: status.Convert(err).Proto()}
		return
	}
	op.Result = &operation.Operation_Response{Response: pack(response)}
}

func pack(m proto.Message) *anypb.Any {
	packed, err := anypb.New(m)
	if err != nil {
		// Encoding cannot fail for the messages that this program creates.
		panic(err)
	}
	return packed
}

// Get returns an operation. The caller needs the permission to get the operation's instance group.
func (o *operations) Get(ctx context.Context, r *operation.GetOperationRequest) (*operation.Operation, error) {
	o.mu.Lock()
	op := o.all[r.GetOperationId()]
	o.mu.Unlock()
	if op == nil {
		return nil, status.Error(codes.NotFound, "there is no such operation")
	}
	if err := o.iam.authorize(ctx, callerToken(ctx), "compute.instanceGroups.get", op.path...); err != nil {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return proto.CloneOf(op.Operation), nil
}

// wait waits for all operations.
func (o *operations) wait() { o.running.Wait() }
