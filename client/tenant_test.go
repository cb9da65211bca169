package client

import (
	"slices"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func tenantNames(t *testing.T, c *Client) (names []string) {
	t.Helper()
	for tenant, err := range c.ListTenants(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if tenant.IsRestoring {
			tenant.Name += " (restoring)"
		}
		names = append(names, tenant.Name)
	}
	return names
}

func TestTenants_AreCreatedListedAndDeleted(t *testing.T) {
	c := open(t, Config{Tenant: "shop"})
	if token, err := c.CreateTenant(t.Context(), "shop"); err != nil || token == "" {
		t.Fatalf("got %q, %v; want a token", token, err)
	}
	if _, err := c.CreateTenant(t.Context(), "shop"); reasonOf(err) != ReasonTenantExists {
		t.Errorf("creating it again: got %v, want %s", err, ReasonTenantExists)
	}
	restore := &pb.BeginRestoreRequest{Tenant: "old", Source: "backup"}
	if _, err := pb.NewTenantServiceClient(c.RetryingConn()).BeginRestore(t.Context(), restore); err != nil {
		t.Fatal(err)
	}
	if err := c.DeleteTenant(t.Context(), ""); err == nil {
		t.Error("deleting a tenant without a name succeeded, want an error")
	}
	if got, want := tenantNames(t, c), []string{"old (restoring)", "default", "shop"}; !slices.Equal(got, want) {
		t.Errorf("got the tenants %q, want %q", got, want)
	}
	if err := c.DeleteTenant(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	if got := tenantNames(t, c); slices.Contains(got, "shop") {
		t.Errorf("got the tenants %q, want shop to be deleted", got)
	}
}

func TestEffective_NamesTheDefaultTenant(t *testing.T) {
	c := dial(t, Config{Addrs: []string{"127.0.0.1:1"}, Tenant: "shop", InOrder: true})
	// An empty result would mean "shop" in a later request.
	for named, want := range map[string]string{"": "shop", "default": "default", "other": "other"} {
		if got, _ := c.Effective(named, Any()); got != want {
			t.Errorf("Effective(%q) returned the tenant %q, want %q", named, got, want)
		}
	}
}
