package main

import (
	"context"
	"fmt"
	"net"
	"strconv"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/bench"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// spiceGoals lists the performance targets of pemba's SpiceDB adapter. In the functions below,
// c.systems[1] is the adapter.
var spiceGoals = []goal{
	{name: "Check, 64 callers", against: "native", goal: 0.9, floor: 0.65, point: point{Op: bench.Check, Callers: 64}, systems: adapterAndNative},
	{name: "bulk check of 100", against: "native", goal: 0.4, floor: 0.15, point: point{Op: bench.Batch, Callers: 16}, batch: 100, systems: adapterAndNative},
	{name: "WriteRelationships", against: "native", goal: 0.9, floor: 0.6, point: point{Op: bench.Write, Callers: 64}, systems: adapterAndNative},
	{name: "Check over HTTP", against: "native JSON", goal: 0.8, floor: 0.5, point: point{Op: bench.Check, Callers: 64}, systems: spiceOverHTTP},
	nativeGoal,
	{name: "LookupResources, 100,000 results", against: "bare gRPC stream", goal: 0.6, floor: 0.25, point: point{Op: bench.ListObjects, Callers: 1},
		systems: spiceLookups, ownData: true},
}

// spiceOverHTTP compares checks through the adapter with native checks, both as JSON over HTTP.
func spiceOverHTTP(_ context.Context, c *comparison) ([]*system, error) {
	level := c.systems[1].backend.(*spiceDB).consistency()
	return []*system{c.overHTTP(c.systems[1], "/v1/permissions/check", func(q bench.Question) proto.Message {
		return &v1.CheckPermissionRequest{Consistency: level, Resource: spiceObject(q.Object), Permission: q.Permission, Subject: spiceSubject(q.Subject)}
	}), c.nativeJSON()}, nil
}

// The lookup goal lists lookupResults documents, which are kept in a tenant of their own.
const (
	lookupResults = 100_000
	lookupTenant  = "lookup"
)

var lookupRequest = &v1.LookupResourcesRequest{ResourceObjectType: "doc", Permission: "view", Subject: spiceSubject(tuple.Subject{Type: "user", ID: "ann"})}

func inLookupTenant(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "pemba-tenant", lookupTenant)
}

// spiceLookups returns two systems that stream the same long list. One is the spawned pemba. The other
// is a server in this process that only replays recorded messages.
func spiceLookups(ctx context.Context, c *comparison) ([]*system, error) {
	adapter := c.systems[1].backend.(*spiceDB)
	bare, err := recordLookup(inLookupTenant(ctx), adapter.conns[0])
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	server := grpc.NewServer()
	v1.RegisterPermissionsServiceServer(server, bare)
	go func() { _ = server.Serve(listener) }()
	conns, err := dial(listener.Addr().String(), "", 1)
	c.cleanups = append(c.cleanups, server.Stop, func() { closeAll(conns) })
	if err != nil {
		return nil, err
	}
	lookups := func(name string, conn *grpc.ClientConn) *system {
		return &system{name: name, backend: withClients{replacements: []bench.Client{lookupClient{permissions: v1.NewPermissionsServiceClient(conn)}}}}
	}
	return []*system{lookups("spicedb", adapter.conns[0]), lookups("bare", conns[0])}, nil
}

// recordLookup creates and fills the tenant lookupTenant, and records its answer to lookupRequest.
func recordLookup(ctx context.Context, conn *grpc.ClientConn) (*bareLookup, error) {
	if _, err := pb.NewTenantServiceClient(conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: lookupTenant}); err != nil {
		return nil, err
	}
	const source = "definition user {}\ndefinition doc {\n relation viewer: user\n permission view = viewer\n}"
	if _, err := v1.NewSchemaServiceClient(conn).WriteSchema(ctx, &v1.WriteSchemaRequest{Schema: source}); err != nil {
		return nil, err
	}
	client := v1.NewPermissionsServiceClient(conn)
	// unlisted holds the IDs that have been written but that the lookup has not returned yet.
	unlisted := map[string]bool{}
	for len(unlisted) < lookupResults {
		batch := make([]tuple.Tuple, importBatch)
		for i := range batch {
			id := strconv.Itoa(len(unlisted))
			batch[i] = tuple.Tuple{Object: tuple.Object{Type: "doc", ID: id}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"}}
			unlisted[id] = true
		}
		if _, err := client.WriteRelationships(ctx, &v1.WriteRelationshipsRequest{Updates: spiceUpdates(batch, nil)}); err != nil {
			return nil, err
		}
	}
	stream, err := client.LookupResources(ctx, lookupRequest)
	if err != nil {
		return nil, err
	}
	bare := &bareLookup{}
	err = readStream(stream, func(m *v1.LookupResourcesResponse) error {
		bare.messages = append(bare.messages, m)
		delete(unlisted, m.GetResourceObjectId())
		return requireAllowed(m.GetResourceObjectId(), m.GetPermissionship())
	})
	if err == nil && (len(unlisted) > 0 || len(bare.messages) != lookupResults) {
		err = fmt.Errorf("the list has %d results, and lacks %d", len(bare.messages), len(unlisted))
	}
	return bare, err
}

// bareLookup answers every LookupResources with recorded messages.
type bareLookup struct {
	v1.UnimplementedPermissionsServiceServer
	messages []*v1.LookupResourcesResponse
}

func (b *bareLookup) LookupResources(_ *v1.LookupResourcesRequest, stream grpc.ServerStreamingServer[v1.LookupResourcesResponse]) error {
	for _, m := range b.messages {
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return nil
}

// A lookupClient ignores the question of every ListObjects call and sends lookupRequest instead. It
// supports no other operation.
type lookupClient struct {
	bench.Client
	permissions v1.PermissionsServiceClient
}

func (c lookupClient) ListObjects(bench.Question) func(context.Context, func(string)) error {
	return func(ctx context.Context, yield func(string)) error {
		stream, err := c.permissions.LookupResources(inLookupTenant(ctx), lookupRequest)
		if err != nil {
			return err
		}
		return readStream(stream, func(m *v1.LookupResourcesResponse) error {
			yield(m.GetResourceObjectId())
			return nil
		})
	}
}
