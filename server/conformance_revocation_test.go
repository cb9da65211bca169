package server

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	spicedb "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/google/uuid"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

const (
	customerLimit  = 128 << 10
	customerSchema = "definition user {}\ndefinition doc {\n relation viewer: user\n}\n" +
		"definition vault {\n relation reader: user\n relation banned: user\n permission read = reader - banned\n}"
)

// A customerNode is a node with a default limit, and with the key "customer", which may have one tenant.
type customerNode struct {
	*conformanceNode
	tenant string
}

func openCustomer(t *testing.T) *customerNode {
	n := &customerNode{conformanceNode: openConformance(t, defaultLimits, func(c *Config) { c.DefaultTenantQuota = customerLimit })}
	n.keys.add(t, "customer", "scopes=check,read,write,schema,tenant", "tenants=customer-*", "max-tenants=1")
	n.keys.write(t, "")
	n.Reload()
	n.eventually("the key is loaded", func() bool {
		return n.client.callEmpty(n.keys.of["customer"], pb.CallerService_WhoAmI_FullMethodName).GetReason() == ""
	})
	harness.NoError(t, n.create("customer-0"))
	return n
}

func (n *customerNode) create(tenant string) error {
	n.tenant = tenant
	if _, err := n.send(n.keys.of["customer"], pb.TenantService_CreateTenant_FullMethodName, &pb.CreateTenantRequest{Name: tenant}); err != nil {
		return err
	}
	_, err := n.send(n.keys.of["customer"], pb.SchemaService_WriteSchema_FullMethodName, &pb.WriteSchemaRequest{Tenant: tenant, Schema: customerSchema})
	return err
}

// write changes one tuple of a vault, with a request ID.
func (n *customerNode) write(op pb.Update_Operation, vault, relation string, preconditions ...*pb.Precondition) error {
	t := &pb.Tuple{Object: &pb.Object{Type: "vault", Id: vault}, Relation: relation, Subject: &pb.Subject{Type: "user", Id: "ann"}}
	_, err := pb.NewTupleServiceClient(n.conn).Write(n.as(n.keys.of["customer"]), &pb.WriteRequest{
		Tenant: n.tenant, RequestId: uuid.Must(uuid.NewV7()).String(), Updates: []*pb.Update{{Operation: op, Tuple: t}}, Preconditions: preconditions,
	})
	return err
}

// untilFull repeats write until the tenant is full, and returns how often it has succeeded.
func (n *customerNode) untilFull(write func(i int) error) int {
	n.t.Helper()
	for i := range 2000 {
		if err := write(i); infoOf(err).GetReason() == "TENANT_QUOTA_EXCEEDED" {
			return i
		} else if err != nil {
			n.t.Fatal(err)
		}
	}
	n.t.Fatal("got no refusal, want TENANT_QUOTA_EXCEEDED")
	return 0
}

func longID(i int) string { return fmt.Sprintf("%01000d", i) }

// A key calls all methods that change its tenant, in a random order, and uses up its limit, its allowance and its reserve.
func TestConformance_DeletingAGrantAlwaysWorks(t *testing.T) {
	const touch, remove = pb.Update_OPERATION_TOUCH, pb.Update_OPERATION_DELETE
	seed, _ := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)
	n := openCustomer(t)

	const concurrent = 40
	for i := range concurrent {
		harness.NoError(t, n.write(touch, longID(i), "reader"))
	}
	for _, vault := range []string{"native", "spicedb", "filter", "guarded"} {
		harness.NoError(t, n.write(touch, vault, "reader"))
	}
	n.untilFull(func(i int) error { return n.write(touch, longID(1000+i), "reader") })

	methods := n.methods()
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(methods), func(i, j int) { methods[i], methods[j] = methods[j], methods[i] })
	for _, m := range methods {
		if m.Tenant == "" || m.Kind == guard.KindLongStream || m.Scopes&(authz.ScopeWrite|authz.ScopeSchema) == 0 {
			continue
		}
		for i, failed := 0, false; i < 20 && !failed; i++ {
			_, failed = n.call(m, "customer", n.tenant)
		}
	}

	if bans := n.untilFull(func(i int) error { return n.write(touch, longID(i), "banned") }); bans < 30 {
		t.Errorf("got %d bans, want the whole reserve of at least 30", bans)
	}
	n.untilFull(func(i int) error { return n.write(touch, fmt.Sprint(i), "banned") })

	// Clients retry deletions, sometimes concurrently.
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for i := range concurrent {
				if err := n.write(remove, longID(i), "reader"); err != nil {
					t.Errorf("a concurrent deletion: got %v, want success", err)
				}
			}
		})
	}
	clients.Wait()

	ctx := n.as(n.keys.of["customer"])
	isStored := &pb.Precondition{Condition: &pb.Precondition_TuplesExist{TuplesExist: &pb.TupleFilter{Type: "vault", Id: "guarded", Relation: "reader"}}}
	for _, way := range []struct {
		vault  string
		delete func() error
	}{
		{"native", func() error { return n.write(remove, "native", "reader") }},
		{"guarded", func() error { return n.write(remove, "guarded", "reader", isStored) }},
		{"filter", func() error {
			request := &pb.DeleteMatchingRequest{Tenant: n.tenant, Filter: &pb.TupleFilter{Type: "vault", Id: "filter"}}
			_, err := n.sendIn(ctx, pb.TupleService_DeleteMatching_FullMethodName, request)
			return err
		}},
		{"spicedb", func() error {
			filter := &spicedb.RelationshipFilter{ResourceType: "vault", OptionalResourceId: "spicedb"}
			_, err := spicedb.NewPermissionsServiceClient(n.conn).DeleteRelationships(
				metadata.AppendToOutgoingContext(ctx, guard.TenantHeader, n.tenant), &spicedb.DeleteRelationshipsRequest{RelationshipFilter: filter})
			return err
		}},
	} {
		err := way.delete()
		response := harness.Must(pb.NewPermissionServiceClient(n.conn).Check(ctx, &pb.CheckRequest{
			Tenant: n.tenant, Object: &pb.Object{Type: "vault", Id: way.vault}, Permission: "read", Subject: &pb.Subject{Type: "user", Id: "ann"},
		}))
		if err != nil || response.GetDecision() != pb.Decision_DECISION_DENIED {
			t.Errorf("%s: got %v and %v, want success and denied", way.vault, err, response.GetDecision())
		}
	}

	if err := n.write(remove, "guarded", "reader", isStored); infoOf(err).GetReason() != "PRECONDITION_FAILED" {
		t.Errorf("a repeated deletion whose precondition fails: got %v, want PRECONDITION_FAILED", err)
	}
}

func TestConformance_NewNamesRenewNoAllowance(t *testing.T) {
	n := openCustomer(t)
	written := 0
	for i := 1; i < 10; i++ {
		written += 1000 * n.untilFull(func(i int) error { return n.write(pb.Update_OPERATION_TOUCH, longID(i), "reader") })
		harness.Must(n.send(n.keys.of["customer"], pb.TenantService_DeleteTenant_FullMethodName, &pb.DeleteTenantRequest{Name: n.tenant}))
		if n.create(fmt.Sprint("customer-", i)) != nil {
			break
		}
	}
	if written < customerLimit || written > 2*customerLimit {
		t.Errorf("the key has written %d bytes, want one to two times its limit of %d", written, customerLimit)
	}
	if err := n.create("customer-last"); !strings.Contains(fmt.Sprint(err), "max-tenants=1") && infoOf(err).GetReason() != "QUOTA_EXCEEDED" {
		t.Errorf("another tenant: got %v, want a refusal", err)
	}
	n.createTenant("bank")
}
