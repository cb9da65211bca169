package spicedb

import (
	"context"
	"slices"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

type watchServer struct {
	v1.UnimplementedWatchServiceServer
	base
	// checkpoints is the time between two checkpoints.
	checkpoints time.Duration
}

// Watch streams the changes to a tenant. It sends tuple changes even if the request lists only other
// kinds of updates, because SpiceDB's command-line tool zed relies on that.
func (s *watchServer) Watch(r *v1.WatchRequest, stream grpc.ServerStreamingServer[v1.WatchResponse]) error {
	ctx := stream.Context()
	tenantName := s.begin(ctx)
	request, err := watchRequestOf(r)
	if err != nil {
		return err
	}

	watch, err := s.service.Watch(ctx, tenantName, request)
	if err != nil {
		return err
	}
	// Sending the header tells the client that the watch has started.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}

	withSchema := slices.Contains(r.GetOptionalUpdateKinds(), v1.WatchKind_WATCH_KIND_INCLUDE_SCHEMA_UPDATES)
	withCheckpoints := slices.Contains(r.GetOptionalUpdateKinds(), v1.WatchKind_WATCH_KIND_INCLUDE_CHECKPOINTS)
	// The loop tracks the token of the last revision sent and the time when the next checkpoint is due.
	for sent, due := watch.Token(), time.Now(); ; {
		guard.SetResumeToken(ctx, sent)
		if now := time.Now(); !now.Before(due) {
			due = now.Add(s.checkpoints)
			if withCheckpoints {
				if err := stream.Send(&v1.WatchResponse{ChangesThrough: &v1.ZedToken{Token: sent}, IsCheckpoint: true}); err != nil {
					return err
				}
			}
		}

		revision, err := watch.Next(ctx, time.Until(due))
		if err != nil {
			return err
		}
		revision.Schema = revision.Schema && withSchema
		if err := sendRevision(stream, revision, sent); err != nil {
			return err
		}
		sent = revision.Token
	}
}

func watchRequestOf(r *v1.WatchRequest) (request authz.WatchRequest, err error) {
	request = authz.WatchRequest{Types: r.GetOptionalObjectTypes()}
	filters := r.GetOptionalRelationshipFilters()
	if len(request.Types) > 0 && len(filters) > 0 {
		return request, invalid("optional_object_types", "the request has both object types and filters", "send only one of them")
	}
	if n := len(request.Types) + len(filters); n > authz.MaxFilters {
		return request, tooMany(tooManyFilters, "filter", n, authz.MaxFilters)
	}
	for i, typ := range request.Types {
		if err := (tuple.Filter{Type: typ}).Validate(); err != nil {
			return request, invalidValue(elementPath("optional_object_types", i), err)
		}
	}
	for i, p := range filters {
		f, err := filterOf(elementPath("optional_relationship_filters", i), p)
		if err != nil {
			return request, err
		}
		request.AnyOf = append(request.AnyOf, f)
	}
	request.StartToken, err = pembaToken(r.GetOptionalStartCursor())
	return request, err
}

// sendRevision sends a revision's changes, if it has any. A large revision takes several messages, and only
// the last message carries the revision's token. Earlier messages carry the previous token, so that a client
// that is interrupted midway receives the whole revision again.
func sendRevision(stream grpc.ServerStreamingServer[v1.WatchResponse], r authz.WatchedRevision, previousToken string) error {
	for changes := r.Tuples; len(changes) > 0 || r.Schema; {
		reply := fillResponse(stream.Context(), changes, r.Metadata, previousToken)
		changes = changes[len(reply.Updates):]
		if len(changes) == 0 {
			reply.ChangesThrough.Token = r.Token
			reply.SchemaUpdated = r.Schema
			// The schema change has been reported, so the loop can end.
			r.Schema = false
		}
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
	return nil
}

// fillResponse returns a message with as many of the changes as fit. It charges the CPU time of converting
// them to the stream's owner.
func fillResponse(ctx context.Context, changes []authz.TupleChange, metadata, token string) *v1.WatchResponse {
	_, step := work.BeginStep(ctx)
	defer step.End()
	reply := &v1.WatchResponse{ChangesThrough: &v1.ZedToken{Token: token}, OptionalTransactionMetadata: protoStruct(metadata)}
	if metadata != "" {
		reply.FullRevisionMetadata = []*structpb.Struct{reply.OptionalTransactionMetadata}
	}
	for bytes := 0; len(changes) > 0 && bytes < watchBytes; changes = changes[1:] {
		update := &v1.RelationshipUpdate{Operation: v1.RelationshipUpdate_OPERATION_TOUCH, Relationship: protoTuple(changes[0].Tuple)}
		if changes[0].Deleted {
			update.Operation = v1.RelationshipUpdate_OPERATION_DELETE
		}
		reply.Updates = append(reply.Updates, update)
		bytes += update.SizeVT() + elementOverhead
	}
	return reply
}

// watchBytes is the size at which a Watch message is considered full. It is well below maxMessageBytes,
// because the last update may overshoot it and the message also carries the transaction metadata twice.
const watchBytes = 2 << 20
