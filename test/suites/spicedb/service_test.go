package spicedb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/authzed/authzed-go/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

func open(t *testing.T, c server.Config) *server.Server {
	storage := testnode.NewStorage(t)
	c.Database = server.DatabaseConfig{URL: storage.DatabaseURL, EvictImmediately: storage.EvictImmediately}
	c.DataDir, c.Log, c.Version = storage.DataDir, slog.New(slog.DiscardHandler), "v0.1.0"
	node := harness.Must(server.Open(t.Context(), c))
	t.Cleanup(func() { node.Close() })
	return node
}

const serviceSchema = `definition user {}
definition workflow {}
definition lock { relation holder: workflow; }
definition doc {
	relation viewer: user
	permission view = viewer
}`

// Several instances of a service start concurrently, and use a tuple as a lock to take turns.
func TestService_StartsLocksAndPages(t *testing.T) {
	const key, instances = "a preshared key of SpiceDB", 12
	keys := filepath.Join(t.TempDir(), "keys")
	harness.Must(0, os.WriteFile(keys, []byte(harness.Must(server.KeyLine("apps", key))), 0o600))
	node, plaintext := open(t, server.Config{KeysFile: keys}), grpc.WithTransportCredentials(insecure.NewCredentials())

	conn := harness.Must(grpc.NewClient(node.Addr(), plaintext))
	defer conn.Close()
	for _, service := range []string{"", v1.PermissionsService_ServiceDesc.ServiceName, v1.SchemaService_ServiceDesc.ServiceName} {
		r, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: service})
		if r.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("health of %q without a key: got %v, %v, want SERVING", service, r, err)
		}
	}

	ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+key)
	client := harness.Must(authzed.NewClient(node.Addr(), plaintext))
	defer client.Close()

	var holders atomic.Int32
	var running sync.WaitGroup
	for i := range instances {
		running.Go(func() {
			if err := runInstance(ctx, client, fmt.Sprint("i", i), &holders); err != nil {
				t.Errorf("instance %d: %v", i, err)
			}
		})
	}
	running.Wait()

	// The service reads pages until one is empty, with the same consistency each time, while it writes.
	seen := map[string]int{}
	request := &v1.ReadRelationshipsRequest{
		Consistency:        &v1.Consistency{Requirement: &v1.Consistency_FullyConsistent{FullyConsistent: true}},
		RelationshipFilter: &v1.RelationshipFilter{ResourceType: "doc"}, OptionalLimit: 4,
	}
	for pages, isEmpty := 0, false; !isEmpty; pages++ {
		stream := harness.Must(client.ReadRelationships(ctx, request))
		for isEmpty = true; ; isEmpty = false {
			r, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				break
			} else if err != nil || pages > instances {
				t.Fatalf("page %d: %v", pages, err)
			}
			seen[r.GetRelationship().GetResource().GetObjectId()]++
			request.OptionalCursor = r.GetAfterResultCursor()
		}
		harness.Must(client.WriteRelationships(ctx, &v1.WriteRelationshipsRequest{Updates: []*v1.RelationshipUpdate{viewerOf(fmt.Sprint("late", pages))}}))
	}

	for i := range instances {
		if id := fmt.Sprint("i", i); seen[id] != 1 || len(seen) != instances {
			t.Fatalf("got %v in the pages, want each of %d instances once", seen, instances)
		}
	}
}

func update(op v1.RelationshipUpdate_Operation, typ, id, relation, subjectType, subject string) *v1.RelationshipUpdate {
	return &v1.RelationshipUpdate{Operation: op, Relationship: &v1.Relationship{
		Resource: &v1.ObjectReference{ObjectType: typ, ObjectId: id}, Relation: relation,
		Subject: &v1.SubjectReference{Object: &v1.ObjectReference{ObjectType: subjectType, ObjectId: subject}},
	}}
}

func viewerOf(doc string) *v1.RelationshipUpdate {
	return update(v1.RelationshipUpdate_OPERATION_CREATE, "doc", doc, "viewer", "user", "ann")
}

// runInstance writes the schema, and creates a document while it has the lock.
func runInstance(ctx context.Context, client *authzed.Client, name string, holders *atomic.Int32) error {
	if _, err := client.WriteSchema(ctx, &v1.WriteSchemaRequest{Schema: serviceSchema}); err != nil {
		return err
	}
	lock := &v1.RelationshipFilter{ResourceType: "lock", OptionalResourceId: "docs", OptionalRelation: "holder"}
	for {
		_, err := client.WriteRelationships(ctx, &v1.WriteRelationshipsRequest{
			Updates:               []*v1.RelationshipUpdate{update(v1.RelationshipUpdate_OPERATION_CREATE, "lock", "docs", "holder", "workflow", name)},
			OptionalPreconditions: []*v1.Precondition{{Operation: v1.Precondition_OPERATION_MUST_NOT_MATCH, Filter: lock}},
		})
		if err == nil {
			break
		} else if status.Code(err) != codes.FailedPrecondition {
			return err
		}
	}
	if holders.Add(1) > 1 {
		return errors.New("another instance has the lock, too")
	}
	lock.OptionalSubjectFilter = &v1.SubjectFilter{SubjectType: "workflow", OptionalSubjectId: name}
	held := []*v1.Precondition{{Operation: v1.Precondition_OPERATION_MUST_MATCH, Filter: lock}}
	_, err := client.WriteRelationships(ctx, &v1.WriteRelationshipsRequest{Updates: []*v1.RelationshipUpdate{viewerOf(name)}, OptionalPreconditions: held})
	holders.Add(-1)
	_, unlockErr := client.DeleteRelationships(ctx, &v1.DeleteRelationshipsRequest{RelationshipFilter: lock, OptionalPreconditions: held})
	return errors.Join(err, unlockErr)
}
