package iam

import (
	"context"
	"time"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// operations returns the service operation.OperationService, which gets and cancels operations.
func (ic *interceptor) operations() Mounted {
	return ic.service("yandex.cloud.operation.OperationService", "yandex/cloud/operation/operation_service.proto",
		quickRPC("Get", func(ctx context.Context, call *core.Call, r *operation.GetOperationRequest) (*operation.Operation, error) {
			return operationOf(ic.iam.Operation(ctx, call, r.GetOperationId()))
		}),
		writeRPC("Cancel", func(ctx context.Context, call *core.Call, r *operation.CancelOperationRequest) (*operation.Operation, error) {
			return operationOf(ic.iam.CancelOperation(ctx, call, r.GetOperationId()))
		}),
	)
}

// operationOf converts op to its protobuf message, or returns err if err is not nil. It can wrap a call to
// any core.Service method that returns an operation.
func operationOf(op *core.Operation, err error) (*operation.Operation, error) {
	if err != nil {
		return nil, err
	}
	return protoOperation(op)
}

func protoOperation(op *core.Operation) (*operation.Operation, error) {
	result := outcomeOf(op)
	out := &operation.Operation{
		Id:          op.ID,
		Description: op.Description,
		CreatedAt:   protoTime(op.CreatedAt),
		CreatedBy:   op.CreatedBy,
		ModifiedAt:  protoTime(op.ModifiedAt),
		Done:        op.Done,
		Metadata:    result.metadata,
	}

	// Yandex Cloud's Operation message has no field for the impersonator, so add the impersonator to the
	// description.
	if op.Impersonator != (core.Subject{}) {
		out.Description += ", impersonated by " + op.Impersonator.String()
	}

	switch {
	case !op.Done:
		return out, nil
	case op.Canceled:
		out.Result = &operation.Operation_Error{Error: &status.Status{Code: int32(code.Code_CANCELLED), Message: "the operation was canceled before it started"}}
		return out, nil
	}

	response, err := anypb.New(result.response)
	if err != nil {
		return nil, &authz.Error{Reason: apierr.Internal, Message: "encode an operation's response", Err: err}
	}
	out.Result = &operation.Operation_Response{Response: response}
	return out, nil
}

// operationsOn returns one page of the operations on a resource, and the token of the next page.
func (ic *interceptor) operationsOn(ctx context.Context, call *core.Call, kind, id string, r pagedRequest) ([]*operation.Operation, string, error) {
	ops, next, err := ic.iam.Operations(ctx, call, core.Resource{Kind: kind, ID: id}, pageIn(r))
	if err != nil {
		return nil, "", err
	}
	out := make([]*operation.Operation, len(ops))
	for i, op := range ops {
		out[i], err = protoOperation(op)
		if err != nil {
			return nil, "", err
		}
	}
	return out, next, nil
}

// pagedRequest is implemented by the requests of all list methods that have pagination.
type pagedRequest interface {
	GetPageSize() int64
	GetPageToken() string
}

func pageIn(r pagedRequest) core.Page {
	return core.Page{Size: r.GetPageSize(), Token: r.GetPageToken()}
}

// mapSlice returns the results of calling translate on each element of in.
func mapSlice[A, B any](in []A, translate func(A) B) []B {
	out := make([]B, 0, len(in))
	for _, a := range in {
		out = append(out, translate(a))
	}
	return out
}

// protoTime converts Unix nanoseconds to a timestamp. It returns nil for 0, which means "not set".
func protoTime(ns int64) *timestamppb.Timestamp {
	if ns == 0 {
		return nil
	}
	return timestamppb.New(time.Unix(0, ns))
}

// timeOf converts a timestamp to Unix nanoseconds. It returns 0, which means "not set", only if t is
// nil.
func timeOf(t *timestamppb.Timestamp) int64 {
	if t == nil {
		return 0
	}
	// An empty timestamp means 1970. Clamp keeps it from becoming 0, which would mean "never expires".
	return unixnano.Clamp(t.AsTime())
}
