package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	spicedb "github.com/authzed/authzed-go/proto/authzed/api/v1"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// The schema satisfies the constraints with its ban, and violates the invariant without it.
const (
	withoutBan = "definition user {}; definition folder {}; definition doc { relation parent: folder; relation viewer: user; relation banned: user; " +
		"permission view = viewer }"
	modelWithoutBan = `{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "folder"}, {"type": "doc",
		"relations": {"parent": {"this": {}}, "viewer": {"this": {}}, "banned": {"this": {}}, "view": {"computedUserset": {"relation": "viewer"}}},
		"metadata": {"relations": {"parent": {"directly_related_user_types": [{"type": "folder"}]},
			"viewer": {"directly_related_user_types": [{"type": "user"}]}, "banned": {"directly_related_user_types": [{"type": "user"}]}}}}]}`

	secondParent      = `{"object": {"type": "doc", "id": "a"}, "relation": "parent", "subject": {"type": "folder", "id": "second"}}`
	secondSpiceParent = `{"resource": {"objectType": "doc", "objectId": "a"}, "relation": "parent",
		"subject": {"object": {"objectType": "folder", "objectId": "second"}}}`
)

var (
	withBan      = strings.Replace(withoutBan, "= viewer", "= viewer - banned", 1)
	modelWithBan = strings.Replace(modelWithoutBan, `{"computedUserset": {"relation": "viewer"}}`,
		`{"difference": {"base": {"computedUserset": {"relation": "viewer"}}, "subtract": {"computedUserset": {"relation": "banned"}}}}`, 1)
	docConstraints = &pb.Constraints{SingleRelations: []string{"doc#parent"}, Invariants: []string{"doc: view & banned"}}
)

// A breach is a call that would break docConstraints. Its messages are JSON, in which TENANT stands for the tenant.
type breach struct {
	needsStore bool
	messages   []string
}

// breaches has an entry for each method that may write. It is nil if the method adds neither a schema nor a tuple.
var breaches = map[string][]breach{
	"pemba.v1.SchemaService/WriteSchema": {{messages: []string{`{"tenant": "TENANT", "schema": "` + withoutBan + `"}`}}},
	"pemba.v1.TupleService/Write": {
		{messages: []string{`{"tenant": "TENANT", "updates": [{"operation": "OPERATION_TOUCH", "tuple": ` + secondParent + `}]}`}},
		{needsStore: true, messages: []string{`{"tenant": "TENANT", "updates": [{"operation": "OPERATION_CREATE", "tuple": ` + secondParent + `}]}`}},
	},
	"pemba.v1.TupleService/Import": {{messages: []string{`{"start": {"tenant": "TENANT"}}`, `{"batch": {"sequence": 1, "tuples": [` + secondParent + `]}}`}}},
	"pemba.internalapi.v1.MigrationService/BeginRestore": {
		{messages: []string{`{"tenant": "TENANT-copy", "source": "x", "schema": "` + withoutBan + `", "constraints": {"invariants": ["doc: view & banned"]}}`}},
	},
	"pemba.internalapi.v1.MigrationService/ImportStore": {
		{needsStore: true, messages: []string{`{"tenant": "TENANT", "writes": [` + secondParent + `]}`}},
		{needsStore: true, messages: []string{
			`{"tenant": "TENANT", "model": {"id": "7ZZZZZZZZZZZZZZZZZZZZZZZZZ", "openfga_model": "eA==", "schema": "` + withoutBan + `"}}`,
		}},
	},
	"pemba.internalapi.v1.MigrationService/WriteMigration": {
		{messages: []string{`{"tenant": "migrated", "run_id": "run", "writes": [` + secondParent + `]}`}},
		{messages: []string{`{"tenant": "migrated", "run_id": "run", "schema": "` + withoutBan + `"}`}},
	},
	"authzed.api.v1.SchemaService/WriteSchema": {{messages: []string{`{"schema": "` + withoutBan + `"}`}}},
	"authzed.api.v1.PermissionsService/WriteRelationships": {
		{messages: []string{`{"updates": [{"operation": "OPERATION_TOUCH", "relationship": ` + secondSpiceParent + `}]}`}},
	},
	"authzed.api.v1.PermissionsService/ImportBulkRelationships":  {{messages: []string{`{"relationships": [` + secondSpiceParent + `]}`}}},
	"authzed.api.v1.ExperimentalService/BulkImportRelationships": {{messages: []string{`{"relationships": [` + secondSpiceParent + `]}`}}},
	"openfga.v1.OpenFGAService/WriteAuthorizationModel":          {{needsStore: true, messages: []string{`{"store_id": "TENANT", ` + modelWithoutBan[1:]}}},
	"openfga.v1.OpenFGAService/Write": {
		{needsStore: true, messages: []string{
			`{"store_id": "TENANT", "writes": {"tuple_keys": [{"object": "doc:a", "relation": "parent", "user": "folder:second"}]}}`,
		}},
		{needsStore: true, messages: []string{
			`{"store_id": "TENANT", "authorization_model_id": "OLD_MODEL",
			"writes": {"tuple_keys": [{"object": "doc:a", "relation": "parent", "user": "folder:second"}]}}`,
		}},
	},

	"authzed.api.v1.PermissionsService/DeleteRelationships":                        nil,
	"authzed.api.v1.ExperimentalService/ExperimentalRegisterRelationshipCounter":   nil,
	"authzed.api.v1.ExperimentalService/ExperimentalUnregisterRelationshipCounter": nil,
	"openfga.v1.OpenFGAService/WriteAssertions":                                    nil,
	"pemba.v1.ReviewService/Offboard":                                              nil,
	"pemba.internalapi.v1.MigrationService/FinishRestore":                          nil,
	"pemba.v1.TupleService/DeleteMatching":                                         nil,
	"pemba.v1.TupleService/DeleteObject":                                           nil,
	"pemba.v1.TupleService/OrderUpdates":                                           nil,
	// The playground replaces the whole tenant.
	"POST /console/play": nil,
}

func parentUpdate(doc, folder string) []*pb.Update {
	parent := &pb.Tuple{Object: &pb.Object{Type: "doc", Id: doc}, Relation: "parent", Subject: &pb.Subject{Type: "folder", Id: folder}}
	return []*pb.Update{{Operation: pb.Update_OPERATION_TOUCH, Tuple: parent}}
}

// constrain adds docConstraints to a tenant without changing its schema, and writes a parent for doc:a.
func (c client) constrain(ctx context.Context, tenant string) {
	schemas := pb.NewSchemaServiceClient(c.conn)
	inForce := harness.Must(schemas.ReadSchema(ctx, &pb.ReadSchemaRequest{Tenant: tenant, Consistency: latestData()}))
	harness.Must(schemas.WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: tenant, Schema: inForce.GetSchema(), Constraints: docConstraints}))
	harness.Must(pb.NewTupleServiceClient(c.conn).Write(ctx, &pb.WriteRequest{Tenant: tenant, Updates: parentUpdate("a", "first")}))
}

func latestData() *pb.Consistency {
	return &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
}

// writeModel adds a model to a store, and returns its ID.
func (c client) writeModel(ctx context.Context, store, model string) (string, error) {
	request := &fga.WriteAuthorizationModelRequest{}
	harness.NoError(c.t, protojson.Unmarshal([]byte(model), request))
	request.StoreId = store
	reply, err := fga.NewOpenFGAServiceClient(c.conn).WriteAuthorizationModel(ctx, request)
	return reply.GetAuthorizationModelId(), err
}

// attempt sends the messages to a method, and returns the text of its error or of its HTTP response.
func (n *conformanceNode) attempt(m guard.Method, tenant string, messages []proto.Message) string {
	if m.IsRoute {
		method, path, body := routeWith(m, tenant, messages[0])
		response := n.sendRoute(m, "admin", tenant, method, path, body)
		defer response.Body.Close()
		return fmt.Sprint(http.StatusText(response.StatusCode), " ", string(harness.Must(io.ReadAll(response.Body))))
	}
	ctx := n.as(n.keys.of["admin"])
	if m.Tenant == guard.CallerTenant {
		ctx = metadata.AppendToOutgoingContext(ctx, guard.TenantHeader, tenant)
	}
	stream := harness.Must(n.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+m.Name))
	for _, message := range messages {
		_ = stream.SendMsg(message) // RecvMsg reports why the stream has ended
	}
	_ = stream.CloseSend()
	for {
		if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
			return err.Error()
		}
	}
}

func TestConformance_NoMethodBreaksAConstraint(t *testing.T) {
	n := openConformance(t, defaultLimits)
	ctx := n.as(n.keys.of["other"])
	n.createTenant("shop")
	harness.Must(pb.NewSchemaServiceClient(n.conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: "shop", Schema: withBan}))
	store := harness.Must(fga.NewOpenFGAServiceClient(n.conn).CreateStore(ctx, &fga.CreateStoreRequest{Name: "shop"})).GetId()
	oldModel := harness.Must(n.writeModel(ctx, store, modelWithoutBan))
	harness.Must(n.writeModel(ctx, store, modelWithBan))
	n.constrain(ctx, "shop")
	n.constrain(ctx, store)
	n.migrate(ctx, &internalpb.BeginRestoreRequest{Tenant: "migrated", Schema: withBan, Constraints: docConstraints}, parentUpdate("a", "first"))

	for _, m := range n.methods() {
		attempts, isListed := breaches[m.Name]
		// The methods of syncs change only who may write.
		mayWrite := m.Scopes&(authz.ScopeWrite|authz.ScopeSchema) != 0 && !strings.HasPrefix(m.Name, "pemba.v1.SyncService/")
		if mayWrite && !isListed {
			t.Errorf("%s may write; add it to breaches", m.Name)
		}
		for _, b := range attempts {
			tenant := map[bool]string{false: "shop", true: store}[b.needsStore]
			var messages []proto.Message
			for _, text := range b.messages {
				message := plausibleRequest(t, m.Name, tenant)
				harness.NoError(t, protojson.Unmarshal([]byte(strings.NewReplacer("TENANT", tenant, "OLD_MODEL", oldModel).Replace(text)), message))
				messages = append(messages, message)
			}
			got := n.attempt(m, tenant, messages)
			if !strings.Contains(got, "delete the old tuple in the same write") && !strings.Contains(got, "violated by user:user1 on doc:doc1 with doc:doc1#") {
				t.Errorf("%s: got %q, want the refusal of a constraint", routeOrName(m), got)
			}
		}
	}
}

// openTwoNodes returns clients of two nodes that share their data, in the storage mode of the test.
func openTwoNodes(t *testing.T) [2]client {
	storage := testnode.NewStorage(t)
	var clients [2]client
	var join []string
	for i := range clients {
		c := Config{NodeID: fmt.Sprint("n", i+1), Log: discard, Database: DatabaseConfig{URL: storage.DatabaseURL, EvictImmediately: storage.EvictImmediately}}
		if testnode.UsesRaft() {
			c.DataDir, c.Cluster = t.TempDir(), ClusterConfig{RaftAddr: freeport.Addr(), Join: join, Nonvoter: i > 0}
		}
		s := harness.Must(Open(harness.Within(t, time.Minute), c))
		t.Cleanup(func() { harness.NoError(t, s.Close()) })
		clients[i], join = dial(t, s), []string{s.Addr()}
	}
	return clients
}

// Of two writes that together would break a constraint, exactly one succeeds, although neither node has seen the other's write.
func TestConformance_RacingWritersBreakNoConstraint(t *testing.T) {
	nodes := openTwoNodes(t)
	ctx := nodes[0].as("")
	writeSchema := func(c client, tenant, schema string, constraints *pb.Constraints) error {
		_, err := pb.NewSchemaServiceClient(c.conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: tenant, Schema: schema, Constraints: constraints})
		return err
	}
	addParent := func(c client, doc, folder string) error {
		_, err := pb.NewTupleServiceClient(c.conn).Write(ctx, &pb.WriteRequest{Updates: parentUpdate(doc, folder)})
		return err
	}
	race := func(what string, writes ...func() error) {
		t.Helper()
		errs := make([]error, len(writes))
		var wg sync.WaitGroup
		for i, write := range writes {
			wg.Go(func() { errs[i] = write() })
		}
		wg.Wait()
		failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
		if len(failed) != 1 || (!strings.Contains(failed[0].Error(), "single") && !strings.Contains(failed[0].Error(), "constraint")) {
			t.Fatalf("%s: got the errors %v, want one refusal of a constraint", what, errors.Join(failed...))
		}
	}
	store := harness.Must(fga.NewOpenFGAServiceClient(nodes[0].conn).CreateStore(ctx, &fga.CreateStoreRequest{Name: "shop"})).GetId()
	harness.Must(nodes[0].writeModel(ctx, store, modelWithBan))
	modelText := harness.Must(pb.NewSchemaServiceClient(nodes[0].conn).ReadSchema(ctx, &pb.ReadSchemaRequest{Tenant: store})).GetSchema()

	for round := range 10 {
		a, b := nodes[round%2], nodes[1-round%2]
		doc := fmt.Sprint(round)
		harness.NoError(t, writeSchema(a, "", withBan, docConstraints))
		race("two parents", func() error { return addParent(a, doc, "first") }, func() error { return addParent(b, doc, "second") })

		harness.NoError(t, writeSchema(a, "", withBan, &pb.Constraints{}))
		race("becoming single", func() error { return writeSchema(a, "", withBan, docConstraints) }, func() error { return addParent(b, doc, "third") })
		deletion := parentUpdate(doc, "third")
		deletion[0].Operation = pb.Update_OPERATION_DELETE
		harness.Must(pb.NewTupleServiceClient(a.conn).Write(ctx, &pb.WriteRequest{Updates: deletion}))

		// Both of these may succeed, if the write with the ban comes second.
		harness.NoError(t, writeSchema(a, "", withBan, &pb.Constraints{}))
		var wg sync.WaitGroup
		wg.Go(func() { harness.NoError(t, writeSchema(a, "", withBan, docConstraints)) })
		_, _ = spicedb.NewSchemaServiceClient(b.conn).WriteSchema(ctx, &spicedb.WriteSchemaRequest{Schema: withoutBan})
		wg.Wait()
		got := harness.Must(pb.NewSchemaServiceClient(b.conn).ReadSchema(ctx, &pb.ReadSchemaRequest{Consistency: latestData()}))
		if got.GetSchema() != withBan || !proto.Equal(got.GetConstraints(), docConstraints) {
			t.Fatalf("got %v, want the schema with the ban and its constraints", got)
		}

		race("a model", func() error { return writeSchema(a, store, modelText, docConstraints) }, func() error {
			_, err := b.writeModel(ctx, store, modelWithoutBan)
			return err
		})
		harness.Must(a.writeModel(ctx, store, modelWithBan))
		harness.NoError(t, writeSchema(a, store, modelText, &pb.Constraints{}))
	}
}
