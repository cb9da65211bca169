package native

import (
	"context"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// watchBatch limits the changes in one message.
const watchBatch = 512

// Watch streams the changes to a tenant until the client cancels the call. The first message
// carries only the token at which the watch starts.
func (s *tupleServer) Watch(r *pembav1.WatchRequest, stream grpc.ServerStreamingServer[pembav1.WatchResponse]) error {
	request, err := watchRequestOf(r)
	if err != nil {
		return err
	}
	ctx := stream.Context()
	watch, err := s.service.Watch(ctx, r.GetTenant(), request)
	if err != nil {
		return err
	}
	guard.SetResumeToken(ctx, watch.Token())
	for revision := (authz.WatchedRevision{Token: watch.Token()}); ; {
		if err := sendChanges(stream, revision); err != nil {
			return err
		}
		guard.SetResumeToken(ctx, revision.Token)
		revision, err = watch.Next(ctx, s.heartbeat)
		if err != nil {
			return err
		}
	}
}

func watchRequestOf(r *pembav1.WatchRequest) (authz.WatchRequest, error) {
	request := authz.WatchRequest{StartToken: r.GetStartToken(), Types: r.GetObjectTypes(), RequireKnownNames: true}
	switch {
	case len(request.StartToken) > maxTokenBytes:
		return request, tooLong("start_token", len(request.StartToken), maxTokenBytes)
	case len(request.Types) > authz.MaxFilters:
		return request, tooMany("object_types", len(request.Types), authz.MaxFilters)
	}
	for i, typ := range request.Types {
		if !tuple.ValidType(typ) {
			return request, invalid(elementPath("object_types", i), typ, "the name of a type")
		}
	}
	var err error
	request.Filter, err = optionalFilterOf("filter", r.GetFilter())
	return request, err
}

// sendChanges sends the changes of one revision in one or more messages. Only the last message
// carries the token and the metadata.
func sendChanges(stream grpc.ServerStreamingServer[pembav1.WatchResponse], r authz.WatchedRevision) error {
	for first := true; first || len(r.Tuples) > 0; first = false {
		part := r.Tuples[:batchLen(r.Tuples, watchBatch, func(c authz.TupleChange) int { return c.Tuple.Size() })]
		r.Tuples = r.Tuples[len(part):]
		reply := &pembav1.WatchResponse{SchemaChanged: r.Schema && first, Changes: protoChanges(stream.Context(), part)}
		if len(r.Tuples) == 0 {
			reply.ConsistencyToken = r.Token
			reply.MetadataJson = r.Metadata
		}
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
	return nil
}

// protoChanges converts the changes for one message, and charges the CPU time to the stream's owner.
func protoChanges(ctx context.Context, changes []authz.TupleChange) (out []*pembav1.TupleChange) {
	_, step := work.BeginStep(ctx)
	defer step.End()
	for _, c := range changes {
		out = append(out, protoChange(c))
	}
	return out
}

func protoChange(c authz.TupleChange) *pembav1.TupleChange {
	op := pembav1.TupleChange_OPERATION_TOUCHED
	if c.Deleted {
		op = pembav1.TupleChange_OPERATION_DELETED
	}
	return &pembav1.TupleChange{Operation: op, Tuple: tuplepb.Tuple(c.Tuple)}
}
