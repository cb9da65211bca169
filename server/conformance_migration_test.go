package server

import (
	"context"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// migrate creates a tenant with the tuples of updates, as the migration "run". It returns the request that has written them.
func (c client) migrate(ctx context.Context, begin *internalpb.BeginRestoreRequest, updates []*pb.Update) *internalpb.WriteMigrationRequest {
	migrations := internalpb.NewMigrationServiceClient(c.conn)
	begin.Source, begin.MigrationRunId = "peer", "run"
	harness.Must(migrations.BeginRestore(ctx, begin))
	harness.Must(migrations.FinishRestore(ctx, &internalpb.FinishRestoreRequest{Tenant: begin.GetTenant(), Source: "peer"}))
	write := &internalpb.WriteMigrationRequest{Tenant: begin.GetTenant(), RunId: "run"}
	for _, u := range updates {
		write.Writes = append(write.Writes, u.GetTuple())
	}
	harness.Must(migrations.WriteMigration(ctx, write))
	return write
}

// The application has the same key as the migration. The tests of "pemba migrate" cover the writes to OpenFGA stores.
func TestConformance_OnlyWritesEndAMigration(t *testing.T) {
	n := openConformance(t, defaultLimits)
	ctx := n.as(n.keys.of["admin"])
	n.createTenant("source")
	source := harness.Must(pb.NewSchemaServiceClient(n.conn).ReadSchema(ctx, &pb.ReadSchemaRequest{Tenant: "source", Consistency: latestData()}))
	example := &pb.WriteRequest{}
	dynamic := plausibleRequest(t, "pemba.v1.TupleService/Write", "source")
	harness.NoError(t, proto.Unmarshal(harness.Must(proto.Marshal(dynamic)), example))
	for i, m := range n.methods() {
		if _, hasExample := examples[m.Name]; !hasExample || m.Tenant == "" {
			continue
		}
		write := n.migrate(ctx, &internalpb.BeginRestoreRequest{Tenant: fmt.Sprint("t", i), Schema: source.GetSchema()}, example.GetUpdates())
		n.call(m, "admin", write.GetTenant())
		want := codes.OK
		if m.Scopes&(authz.ScopeWrite|authz.ScopeSchema) != 0 {
			want = codes.FailedPrecondition
		}
		if _, err := internalpb.NewMigrationServiceClient(n.conn).WriteMigration(ctx, write); status.Code(err) != want {
			t.Errorf("after %s: got %v, want %v", routeOrName(m), err, want)
		}
	}
}
