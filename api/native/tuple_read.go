package native

import (
	"context"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A stream sends a message as soon as it has collected readBatch tuples or batchBytes bytes. A message can
// therefore exceed batchBytes by up to one tuple.
const (
	readBatch  = 256
	batchBytes = 1 << 20
)

// batchLen returns how many items to put in the next message. It stops at the given count limit, or as soon
// as the total size reaches batchBytes.
func batchLen[T any](items []T, limit int, sizeOf func(T) int) int {
	n := 0
	for size := 0; n < min(len(items), limit) && size < batchBytes; n++ {
		size += sizeOf(items[n])
	}
	return n
}

// Read streams the tuples that match a filter, all at the same revision.
func (s *tupleServer) Read(r *pembav1.ReadRequest, stream grpc.ServerStreamingServer[pembav1.ReadResponse]) error {
	if r.GetFilter() == nil {
		return missing("filter", "set at least the type of the objects or a subject")
	}
	filter, err := filterWithoutListsOf("filter", r.GetFilter())
	if err != nil {
		return err
	}

	request := authz.ReadRequest{Filter: filter, Limit: int(r.GetLimit()), IncludeExpired: r.GetIncludeExpired()}
	request.Selection = authz.Selection{IDs: r.GetFilter().GetIds(), SubjectIDs: r.GetFilter().GetSubject().GetIds(), Relations: r.GetFilter().GetRelations()}
	request.Cursor, err = cursorOf(r.GetCursor())
	if err != nil {
		return err
	}
	request.Consistency, err = consistencyOf(r.GetConsistency())
	if err != nil {
		return err
	}

	ctx := stream.Context()
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	reading, err := tenant.Read(ctx, request)
	if err != nil {
		return withConsistencyField(err, request.Consistency)
	}

	return sendTuples(stream.Context(), reading, func(tuples []*pembav1.Tuple, cursor string) error {
		return stream.Send(&pembav1.ReadResponse{Tuples: tuples, ConsistencyToken: reading.Token, Cursor: cursor})
	})
}

// Export streams a tenant's schema and tuples, all at the same revision. Only the first message has
// the schema.
func (s *tupleServer) Export(r *pembav1.ExportRequest, stream grpc.ServerStreamingServer[pembav1.ExportResponse]) error {
	filter, err := optionalFilterOf("filter", r.GetFilter())
	if err != nil {
		return err
	}
	cursor, err := cursorOf(r.GetCursor())
	if err != nil {
		return err
	}
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return err
	}

	ctx := stream.Context()
	request := authz.ReadRequest{Filter: filter, Consistency: consistency, Cursor: cursor}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	reading, err := tenant.Export(ctx, guard.CallerOf(ctx), request)
	if err != nil {
		return withConsistencyField(err, consistency)
	}

	schema := reading.Schema
	constraints := protoConstraints(reading.Constraints)
	return sendTuples(stream.Context(), reading, func(tuples []*pembav1.Tuple, cursor string) error {
		reply := &pembav1.ExportResponse{Schema: schema, Constraints: constraints, Tuples: tuples, ConsistencyToken: reading.Token, Cursor: cursor}
		schema, constraints = "", nil
		return stream.Send(reply)
	})
}

// sendTuples reads tuples and passes them to the send function in batches. Each batch comes with a cursor for
// resuming after it. The function is called at least once.
func sendTuples(ctx context.Context, reading *authz.Reading, send func(tuples []*pembav1.Tuple, cursor string) error) error {
	var batch []*pembav1.Tuple
	var sendErr error
	size := 0
	err := reading.Each(ctx, func(t tuple.Tuple) bool {
		batch = append(batch, tuplepb.Tuple(t))
		size += t.Size()
		if len(batch) == readBatch || size >= batchBytes {
			sendErr = send(batch, reading.Cursor())
			batch, size = nil, 0
		}
		return sendErr == nil
	})
	switch {
	case sendErr != nil:
		return sendErr
	case err != nil:
		return err
	}
	return send(batch, reading.Cursor())
}

// errUnmatchedPattern keeps a deletion from succeeding if its caller expected "*" to match any text. The caller
// would otherwise believe that the access is gone.
var errUnmatchedPattern = &authz.Error{
	Reason:  apierr.InvalidField,
	Field:   "filter",
	Message: `the filter matches no tuple, because "*" in an ID or a prefix is an ordinary character`,
	Fix:     `to select objects by the beginning of their ID, use a prefix without "*": id_prefix in the API, or --prefix in the CLI`,
}

// DeleteMatching deletes the tuples that match a filter and streams its progress.
func (s *tupleServer) DeleteMatching(r *pembav1.DeleteMatchingRequest, stream grpc.ServerStreamingServer[pembav1.DeleteMatchingResponse]) error {
	if r.GetFilter() == nil {
		return missing("filter", "set at least the type of the objects or a subject")
	}
	filter, err := filterOf("filter", r.GetFilter())
	if err != nil {
		return err
	}
	request := authz.DeleteMatchingRequest{
		Filter:           filter,
		Limit:            r.GetLimit(),
		AllowBroadFilter: r.GetAllowBroadFilter(),
		Metadata:         r.GetMetadataJson(),
	}

	ctx := stream.Context()
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	return tenant.DeleteMatching(ctx, guard.CallerOf(ctx), request, func(d authz.Deletion) error {
		if d.Complete && d.Deleted == 0 && filter.LooksLikePattern() {
			return errUnmatchedPattern
		}
		return stream.Send(&pembav1.DeleteMatchingResponse{
			DeletedCount:     d.Deleted,
			Complete:         d.Complete,
			Atomic:           d.Atomic,
			ConsistencyToken: d.Token,
			StartToken:       d.Start,
			UnsafeRelations:  d.Unsafe,
		})
	})
}

// DeleteObject deletes the tuples that have the given object as their object or subject, and streams the
// result.
func (s *tupleServer) DeleteObject(r *pembav1.DeleteObjectRequest, stream grpc.ServerStreamingServer[pembav1.DeleteObjectResponse]) error {
	if r.GetObject() == nil {
		return missing("object", "set it to the object to delete")
	}
	ctx := stream.Context()
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	request := authz.DeleteObjectRequest{Object: objectOf(r.GetObject()), AllowAccessGain: r.GetAllowAccessGain(), DryRun: r.GetDryRun()}
	return tenant.DeleteObject(ctx, guard.CallerOf(ctx), request, func(removal *authz.Removal) error {
		err := sendRemoval(ctx, removal, func(deleted []*pembav1.Tuple, kept []*pembav1.KeptTuple) error {
			return stream.Send(&pembav1.DeleteObjectResponse{DeletedTuples: deleted, KeptTuples: kept})
		})
		if err != nil {
			return err
		}
		return stream.Send(&pembav1.DeleteObjectResponse{
			ConsistencyToken: removal.Token,
			StartToken:       removal.Start,
			DeletedCount:     uint64(removal.DeletedCount),
			KeptCount:        uint64(removal.KeptCount),
			ListsComplete:    true,
		})
	})
}

// ReadChanges streams the changes between two tokens.
func (s *tupleServer) ReadChanges(r *pembav1.ReadChangesRequest, stream grpc.ServerStreamingServer[pembav1.ReadChangesResponse]) error {
	filter, err := optionalFilterOf("filter", r.GetFilter())
	if err != nil {
		return err
	}
	if _, err := tokenOf("start_token", r.GetStartToken()); err != nil {
		return err
	}
	ctx := stream.Context()
	request := authz.ChangesRequest{StartToken: r.GetStartToken(), EndToken: r.GetEndToken(), Filter: filter}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	return tenant.ReadChanges(ctx, request, func(part authz.Changes) error {
		for n, rest := 0, part.Tuples; len(rest) > 0; rest = rest[n:] {
			// A difference holds up to two tuples, so send only half as many per message.
			n = batchLen(rest, readBatch/2, differenceSize)
			reply := &pembav1.ReadChangesResponse{}
			for _, d := range rest[:n] {
				reply.Changes = append(reply.Changes, protoDifference(d))
			}
			if err := stream.Send(reply); err != nil {
				return err
			}
		}
		return stream.Send(&pembav1.ReadChangesResponse{SchemaChanged: part.Schema, ConsistencyToken: part.Token})
	})
}

func differenceSize(d authz.Difference) (size int) {
	for _, t := range []*tuple.Tuple{d.Before, d.After} {
		if t != nil {
			size += t.Size()
		}
	}
	return size
}
