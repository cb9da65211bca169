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

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/proto/codec"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	maxReplicaPermissions = 1000
	maxReplicaTypes       = 10_000
	maxReplicaVersion     = 128
	replicaMessageBytes   = 1 << 20 // bytes of entries in one message
)

// Replicate streams a snapshot of a tenant and its changes.
func (s *tupleServer) Replicate(stream grpc.BidiStreamingServer[pembav1.ReplicateRequest, pembav1.ReplicateResponse]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	request, err := replicaRequestOf(first.GetStart())
	if err != nil {
		return err
	}
	c, err := s.service.OpenReplica(ctx, guard.AuditCaller(ctx), request)
	if err != nil {
		return err
	}
	defer c.Close()
	c.Ping(first.GetPing())
	go func() { // until the stream ends
		defer cancel()
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			c.Ping(r.GetPing())
		}
	}()
	for {
		part, err := c.Next(ctx)
		if err != nil {
			return err
		}
		if err := sendReplicaPart(stream.SendMsg, &part); err != nil {
			return err
		}
	}
}

func replicaRequestOf(r *pembav1.ReplicateStart) (authz.ReplicaRequest, error) {
	request := authz.ReplicaRequest{
		Tenant: r.GetTenant(), Permissions: r.GetPermissions(), From: r.GetFrom(), Types: r.GetObjectTypes(), Version: r.GetVersion(),
	}
	switch {
	case r == nil:
		return request, missing("start", "the first message starts the replica")
	case len(request.From) > maxTokenBytes:
		return request, tooLong("start.from", len(request.From), maxTokenBytes)
	case len(request.Version) > maxReplicaVersion:
		return request, tooLong("start.version", len(request.Version), maxReplicaVersion)
	case len(request.Types) > maxReplicaTypes:
		return request, tooMany("start.object_types", len(request.Types), maxReplicaTypes)
	case len(request.Permissions) > maxReplicaPermissions:
		return request, tooMany("start.permissions", len(request.Permissions), maxReplicaPermissions)
	}
	for i, p := range request.Permissions {
		if typ, name, ok := strings.Cut(p, "#"); !ok || !tuple.ValidType(typ) || !tuple.ValidName(name) {
			return request, invalid(at("start.permissions", i), p, "TYPE#PERMISSION, for example document#view")
		}
	}
	for i, typ := range request.Types {
		if !tuple.ValidType(typ) { // replicas with equal types share their changes, so "a b" must not pass for two types
			return request, invalid(at("start.object_types", i), typ, "the types that the replica's first message had")
		}
	}
	return request, nil
}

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
	reply := &pembav1.ReplicateResponse{Token: part.Token}
	if part.First || part.Snapshot != nil {
		reply.Snapshot = &pembav1.ReplicateSnapshot{First: part.First, ObjectTypes: part.Types, Data: part.Snapshot}
		if part.First {
			reply.Snapshot.Tuples = uint64(part.Tuples)
		}
	}
	if part.Counted {
		reply.Tuples = proto.Uint64(uint64(part.Tuples))
	}
	if part.Ping != 0 {
		reply.Ping, reply.Age, reply.Time = part.Ping, durationpb.New(part.Age), timestamppb.New(time.Unix(0, part.Time))
	}
	return send(reply)
}

// encodedChanges are messages of limited size, the last of which has the token.
type encodedChanges struct {
	messages []codec.Encoded
	err      error
}

// encodeChanges encodes changes once for all replicas.
func encodeChanges(c *authz.ReplicaChanges) ([]codec.Encoded, error) {
	out := c.Encoded(func() any {
		out := &encodedChanges{}
		reply, left := &pembav1.ReplicateResponse{}, replicaMessageBytes
		end := func() {
			m, err := proto.Marshal(reply)
			out.messages, out.err = append(out.messages, m), errors.Join(out.err, err)
			reply, left = &pembav1.ReplicateResponse{}, replicaMessageBytes
		}
		for _, r := range c.Revisions {
			for len(r.Entry) > left { // rare: one revision may change very many tuples
				reply.Revisions = append(reply.Revisions, &pembav1.ReplicateRevision{Revision: r.Revision, Entry: r.Entry[:left], Incomplete: true})
				r.Entry = r.Entry[left:]
				end()
			}
			reply.Revisions = append(reply.Revisions, &pembav1.ReplicateRevision{Revision: r.Revision, Entry: r.Entry})
			left -= len(r.Entry)
		}
		reply.Token = c.Token
		if c.Counted {
			reply.Tuples = proto.Uint64(uint64(c.Tuples))
		}
		end()
		return out
	}).(*encodedChanges)
	return out.messages, out.err
}
