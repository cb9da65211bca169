package native

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/codec"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// These constants limit the fields in the first message of a Replicate stream.
	maxReplicaPermissions = 1000
	maxReplicaTypes       = 10_000
	maxReplicaVersion     = 128
	// replicaMessageBytes limits the total size of the encoded revisions in one message. These messages are
	// shared among replicas, so they are not charged to any memory budget. Keeping them small bounds the
	// memory that gRPC holds for a client that is not reading.
	replicaMessageBytes = 16 << 10
)

// A replicationServer implements pemba.internalapi.v1.ReplicationService.
type replicationServer struct {
	internalpb.UnimplementedReplicationServiceServer
	base
}

// Replicate streams a snapshot of a tenant, followed by the tenant's changes, to a client that keeps
// a replica. The client's first message starts the stream, and its later messages are pings.
func (s *replicationServer) Replicate(stream grpc.BidiStreamingServer[internalpb.ReplicateRequest, internalpb.ReplicateResponse]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()

	first, err := stream.Recv()
	if err != nil {
		return err
	}
	guard.InboxOf(ctx).Keep()
	request, err := replicaRequestOf(first.GetStart())
	if err != nil {
		return err
	}

	replica, err := s.service.OpenReplica(ctx, guard.CallerOf(ctx), first.GetStart().GetTenant(), request)
	if err != nil {
		return err
	}
	defer replica.Close()

	replica.Ping(ctx, first.GetPing())
	// Receive pings until the stream ends.
	go func() {
		defer cancel()
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			replica.Ping(ctx, r.GetPing())
		}
	}()

	for {
		part, err := replica.Next(ctx)
		if err != nil {
			return err
		}
		if err := sendReplicaPart(stream.SendMsg, &part); err != nil {
			return err
		}
	}
}

// ReadIndex returns the token of the tenant's latest revision.
func (s *replicationServer) ReadIndex(ctx context.Context, r *internalpb.ReadIndexRequest) (*internalpb.ReadIndexResponse, error) {
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	token, now, err := tenant.ReadIndex(ctx)
	if err != nil {
		return nil, err
	}
	return &internalpb.ReadIndexResponse{ConsistencyToken: token, ServerTime: timestamppb.New(now)}, nil
}

func replicaRequestOf(r *internalpb.ReplicateStart) (authz.ReplicaRequest, error) {
	request := authz.ReplicaRequest{
		Permissions: r.GetPermissions(),
		StartToken:  r.GetStartToken(),
		Types:       r.GetObjectTypes(),
		Version:     r.GetVersion(),
	}
	switch {
	case r == nil:
		return request, missing("start", "the first message starts the replica")
	case len(request.StartToken) > maxTokenBytes:
		return request, tooLong("start.start_token", len(request.StartToken), maxTokenBytes)
	case len(request.Version) > maxReplicaVersion:
		return request, tooLong("start.version", len(request.Version), maxReplicaVersion)
	case len(request.Types) > maxReplicaTypes:
		return request, tooMany("start.object_types", len(request.Types), maxReplicaTypes)
	case len(request.Permissions) > maxReplicaPermissions:
		return request, tooMany("start.permissions", len(request.Permissions), maxReplicaPermissions)
	}

	for i, p := range request.Permissions {
		if typ, name, ok := strings.Cut(p, "#"); !ok || !tuple.ValidType(typ) || !tuple.ValidName(name) {
			return request, invalid(elementPath("start.permissions", i), p, "TYPE#PERMISSION, for example document#view")
		}
	}
	for i, typ := range request.Types {
		// Replicas that ask for the same types share cached changes. Reject invalid names, so that the single
		// name "a b" cannot be mistaken for the two types "a" and "b".
		if !tuple.ValidType(typ) {
			return request, invalid(elementPath("start.object_types", i), typ, "the types that the replica's first message had")
		}
	}
	return request, nil
}

// sendReplicaPart sends one part of a replication stream. A part with changes may need several messages. Any
// other part is a single message, which holds a snapshot chunk, a tuple count or the response to a ping.
func sendReplicaPart(send func(any) error, part *authz.ReplicaPart) error {
	if part.Changes != nil {
		messages, err := encodeChanges(part.Changes)
		for _, m := range messages {
			if err := send(m); err != nil {
				return err
			}
		}
		return err
	}

	reply := &internalpb.ReplicateResponse{ConsistencyToken: part.Token}
	if part.First || part.Snapshot != nil {
		reply.Snapshot = &internalpb.ReplicateSnapshot{First: part.First, ObjectTypes: part.Types, Data: part.Snapshot}
		if part.First {
			reply.Snapshot.TupleCount = uint64(part.Tuples)
		}
	}
	if part.Counted {
		reply.TupleCount = proto.Uint64(uint64(part.Tuples))
	}

	if part.Ping != 0 {
		reply.Ping = part.Ping
		reply.Age = durationpb.New(part.Age)
		reply.ServerTime = timestamppb.New(time.Unix(0, part.Time))
	}
	for _, s := range part.Syncs {
		reply.Syncs = append(reply.Syncs, &internalpb.ReplicateSync{Name: s.Name, Age: durationpb.New(s.Age), MaxAge: durationpb.New(s.MaxAge), Shapes: s.Shapes})
	}
	return send(reply)
}

// encodedChanges is the cached result of encodeChanges.
type encodedChanges struct {
	messages []codec.Encoded
	err      error
}

// encodeChanges encodes c as a series of size-limited messages. The last message carries the token. The
// result is cached in c, so the changes are encoded only once for all replicas.
func encodeChanges(c *authz.ReplicaChanges) ([]codec.Encoded, error) {
	out := c.Encoded(func() any {
		out := &encodedChanges{}
		reply := &internalpb.ReplicateResponse{}
		freeBytes := replicaMessageBytes
		flush := func() {
			m, err := proto.Marshal(reply)
			out.messages = append(out.messages, m)
			out.err = errors.Join(out.err, err)
			reply = &internalpb.ReplicateResponse{}
			freeBytes = replicaMessageBytes
		}

		for _, r := range c.Revisions {
			// A revision that does not fit into the current message is split across messages.
			for len(r.Entry) > freeBytes {
				reply.Revisions = append(reply.Revisions, &internalpb.ReplicateRevision{Revision: r.Revision, Entry: r.Entry[:freeBytes]})
				r.Entry = r.Entry[freeBytes:]
				flush()
			}
			reply.Revisions = append(reply.Revisions, &internalpb.ReplicateRevision{Revision: r.Revision, Entry: r.Entry, Complete: true})
			freeBytes -= len(r.Entry)
		}

		reply.ConsistencyToken = c.Token
		if c.Counted {
			reply.TupleCount = proto.Uint64(uint64(c.Tuples))
		}
		flush()
		return out
	}).(*encodedChanges)
	return out.messages, out.err
}
