package openfga_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	sdk "github.com/openfga/go-sdk"
	"github.com/openfga/go-sdk/client"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
)

// The application uses one client for writes and another for queries.
func TestGoSDK_ThroughEdges(t *testing.T) {
	const types = "type user\ntype group\n  relations\n    define member: [user]\ntype doc\n  relations\n    define banned: [group#member]\n"
	e, node := openfgatest.Open(t, server.Config{})
	ctx := t.Context()
	store, withBan := e.CreateStore(ctx, types+"    define viewer: [user] but not banned")

	connect := func(addr string) *client.OpenFgaClient {
		return harness.Must(client.NewSdkClient(&client.ClientConfiguration{ApiUrl: "http://" + addr, StoreId: store}))
	}
	follow := func(permissions ...string) *client.OpenFgaClient {
		edge, err := server.Open(ctx, server.Config{Log: harness.Discard, MaxStaleness: time.Hour,
			Edge: server.EdgeConfig{Follow: []string{node.Addr()}, Tenants: []string{store}, Permissions: permissions}})
		harness.NoError(t, err)
		t.Cleanup(func() { harness.NoError(t, edge.Close()) })
		return connect(edge.Addr())
	}
	writeModel := func() string {
		return harness.Must(e.API.WriteAuthorizationModel(ctx, openfgatest.ModelOf(t, store, types+"    define viewer: [user]"))).GetAuthorizationModelId()
	}

	expect := func(what string, got any, err error, want string) {
		t.Helper()
		rejection, isRejected := errors.AsType[sdk.FgaApiValidationError](err)
		if isRejected && strings.Contains(rejection.Error(), "ask the cluster") {
			got, err = "refused", nil
		}
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: got %v and the error %v, want %s", what, got, err, want)
		}
	}

	cluster := connect(node.Addr())
	tuples := []client.ClientTupleKey{
		{Object: "doc:a", Relation: "banned", User: "group:g#member"}, {Object: "group:g", Relation: "member", User: "user:ann"},
		{Object: "doc:a", Relation: "viewer", User: "user:ann"},
	}
	harness.Must(cluster.WriteTuples(ctx).Body(tuples[:2]).Execute())
	full := follow()
	writeModel()
	partial := follow("doc#viewer")
	// This model changes only the records of the store, because its schema text is unchanged.
	newest := writeModel()
	harness.Must(cluster.WriteTuples(ctx).Body(tuples[2:]).Execute())

	for edge, inOldModel := range map[*client.OpenFgaClient]string{full: "false", partial: "refused"} {
		for model, want := range map[string]string{"": "true", newest: "true", withBan: inOldModel} {
			query := client.ClientCheckRequest{Object: "doc:a", Relation: "viewer", User: "user:ann"}
			check, err := edge.Check(ctx).Body(query).Options(client.ClientCheckOptions{AuthorizationModelId: &model}).Execute()
			expect("check in the model "+model, check != nil && check.GetAllowed(), err, want)
		}

		model := harness.Must(edge.ReadLatestAuthorizationModel(ctx).Execute())
		expect("newest model", model.AuthorizationModel.Id, nil, newest)
		batch := harness.Must(edge.BatchCheck(ctx).Body(client.ClientBatchCheckRequest{Checks: []client.ClientBatchCheckItem{
			{CorrelationId: "ann", Object: "doc:a", Relation: "viewer", User: "user:ann"},
		}}).Execute()).GetResult()["ann"]
		expect("batch", batch.GetAllowed(), nil, "true")

		objects := harness.Must(edge.ListObjects(ctx).Body(client.ClientListObjectsRequest{Type: "doc", Relation: "viewer", User: "user:ann"}).Execute())
		expect("objects", objects.GetObjects(), nil, "[doc:a]")
		users := harness.Must(edge.ListUsers(ctx).Body(client.ClientListUsersRequest{
			Object: sdk.FgaObject{Type: "doc", Id: "a"}, Relation: "viewer", UserFilters: []sdk.UserTypeFilter{{Type: "user"}},
		}).Execute())
		expect("users", len(users.GetUsers()), nil, "1")

		_, err := edge.DeleteTuples(ctx).Body([]client.ClientTupleKeyWithoutCondition{{Object: "doc:a", Relation: "viewer", User: "user:ann"}}).Execute()
		expect("a write", nil, err, "refused")
	}
}
