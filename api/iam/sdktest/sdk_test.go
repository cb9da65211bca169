package sdktest

import (
	"slices"
	"strings"
	"testing"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/endpoint"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"github.com/yandex-cloud/go-sdk/v2"
	"github.com/yandex-cloud/go-sdk/v2/credentials"
	"github.com/yandex-cloud/go-sdk/v2/pkg/iamkey"
	endpointsdk "github.com/yandex-cloud/go-sdk/v2/services/endpoint"
	iamsdk "github.com/yandex-cloud/go-sdk/v2/services/iam/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// conn returns an authenticated gRPC connection from the SDK. It is for services that have no client in
// the SDK.
func conn(t *testing.T, sdk *ycsdk.SDK, method protoreflect.FullName) grpc.ClientConnInterface {
	t.Helper()
	c, err := sdk.GetConnection(t.Context(), method)
	harness.NoError(t, err)
	return c
}

func folders(t *testing.T, sdk *ycsdk.SDK) resourcemanager.FolderServiceClient {
	return resourcemanager.NewFolderServiceClient(conn(t, sdk, "yandex.cloud.resourcemanager.v1.FolderService.Get"))
}

// account creates a service account and lets the SDK wait for the operation to finish.
func account(t *testing.T, sdk *ycsdk.SDK, folder, name string) *iam.ServiceAccount {
	t.Helper()
	op, err := iamsdk.NewServiceAccountClient(sdk).Create(t.Context(), &iam.CreateServiceAccountRequest{FolderId: folder, Name: name})
	harness.NoError(t, err)
	a, err := op.Wait(t.Context())
	harness.NoError(t, err)
	if a.Name != name || a.FolderId != folder || op.Metadata().ServiceAccountId != a.Id {
		t.Fatalf("created %v, metadata %v, want the account %s in %s", a, op.Metadata(), name, folder)
	}
	return a
}

// credentialsOf creates an authorized key for an account and returns it as SDK credentials.
func credentialsOf(t *testing.T, sdk *ycsdk.SDK, id string) credentials.Credentials {
	t.Helper()
	made, err := iamsdk.NewKeyClient(sdk).Create(t.Context(), &iam.CreateKeyRequest{ServiceAccountId: id})
	harness.NoError(t, err)
	creds, err := credentials.ServiceAccountKey(&iamkey.Key{
		Id: made.Key.Id, Subject: &iamkey.Key_ServiceAccountId{ServiceAccountId: id},
		PrivateKey: made.PrivateKey, PublicKey: made.Key.PublicKey, CreatedAt: made.Key.CreatedAt,
	})
	harness.NoError(t, err)
	return creds
}

func grant(role string, a *iam.ServiceAccount) *access.AccessBindingDelta {
	return &access.AccessBindingDelta{Action: access.AccessBindingAction_ADD, AccessBinding: bind(role, a)}
}

func bind(role string, a *iam.ServiceAccount) *access.AccessBinding {
	return &access.AccessBinding{RoleId: role, Subject: &access.Subject{Id: a.Id, Type: "serviceAccount"}}
}

func wantCode(t *testing.T, err error, want codes.Code) {
	t.Helper()
	if got := status.Code(err); got != want {
		t.Fatalf("got %v (%v), want %v", got, err, want)
	}
}

func TestSDK_KeyIsExchangedForToken(t *testing.T) {
	c := start(t)
	got, err := iamsdk.NewServiceAccountClient(c.owner(t)).Get(t.Context(), &iam.GetServiceAccountRequest{ServiceAccountId: c.ServiceAccountID})
	harness.NoError(t, err)
	if got.Id != c.ServiceAccountID || got.FolderId != c.FolderID {
		t.Errorf("got %v, want the owner's account", got)
	}
}

func TestSDK_FoldersAndAccounts(t *testing.T) {
	c := start(t)
	sdk := c.owner(t)
	ctx := t.Context()
	op, err := folders(t, sdk).Create(ctx, &resourcemanager.CreateFolderRequest{CloudId: c.CloudID, Name: "team", Labels: map[string]string{"stage": "test"}})
	harness.NoError(t, err)
	if !op.Done {
		t.Fatalf("the operation is not done: %v", op)
	}
	var f resourcemanager.Folder
	harness.NoError(t, op.GetResponse().UnmarshalTo(&f))
	a := account(t, sdk, f.Id, "robot")

	client := iamsdk.NewServiceAccountClient(sdk)
	update, err := client.Update(ctx, &iam.UpdateServiceAccountRequest{
		ServiceAccountId: a.Id, Description: "tidies up", UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"description"}},
	})
	harness.NoError(t, err)
	changed, err := update.Wait(ctx)
	harness.NoError(t, err)
	if changed.Description != "tidies up" || changed.Name != "robot" {
		t.Errorf("updated: got %v, want the new description and the old name", changed)
	}
	list, err := client.List(ctx, &iam.ListServiceAccountsRequest{FolderId: f.Id, Filter: `name="robot"`})
	harness.NoError(t, err)
	if len(list.ServiceAccounts) != 1 || list.ServiceAccounts[0].Id != a.Id {
		t.Errorf("listed %v, want only the new account", list)
	}
	remove, err := client.Delete(ctx, &iam.DeleteServiceAccountRequest{ServiceAccountId: a.Id})
	harness.NoError(t, err)
	_, err = remove.Wait(ctx)
	harness.NoError(t, err)
	_, err = client.Get(ctx, &iam.GetServiceAccountRequest{ServiceAccountId: a.Id})
	wantCode(t, err, codes.NotFound)
}

func TestSDK_IteratorPages(t *testing.T) {
	c := start(t)
	sdk := c.owner(t)
	want := []string{c.ServiceAccountID}
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		want = append(want, account(t, sdk, c.FolderID, name).Id)
	}
	var got []string
	it := iamsdk.NewServiceAccountClient(sdk).Iterator(t.Context(), &iam.ListServiceAccountsRequest{FolderId: c.FolderID, PageSize: 2})
	for it.Next() {
		got = append(got, it.Value().Id)
	}
	harness.NoError(t, it.Error())
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("iterated over %v, want %v", got, want)
	}
}

func TestSDK_BindingsDecideWhatAnAccountMay(t *testing.T) {
	c := start(t)
	owner, ctx := c.owner(t), t.Context()
	robot := account(t, owner, c.FolderID, "robot")
	sdk := c.sdk(t, credentialsOf(t, owner, robot.Id))
	accounts := iamsdk.NewServiceAccountClient(sdk)
	list := &iam.ListServiceAccountsRequest{FolderId: c.FolderID}
	_, err := accounts.List(ctx, list)
	wantCode(t, err, codes.PermissionDenied)

	f := folders(t, owner)
	op, err := f.UpdateAccessBindings(ctx, &access.UpdateAccessBindingsRequest{
		ResourceId: c.FolderID, AccessBindingDeltas: []*access.AccessBindingDelta{grant("viewer", robot)},
	})
	harness.NoError(t, err)
	if !op.Done {
		t.Fatalf("the operation is not done: %v", op)
	}
	var result access.AccessBindingsOperationResult
	harness.NoError(t, op.GetResponse().UnmarshalTo(&result))
	if len(result.EffectiveDeltas) != 1 {
		t.Errorf("effective deltas: got %v, want 1", &result)
	}
	_, err = accounts.List(ctx, list)
	harness.NoError(t, err)
	_, err = accounts.Create(ctx, &iam.CreateServiceAccountRequest{FolderId: c.FolderID, Name: "more"})
	wantCode(t, err, codes.PermissionDenied)

	_, err = f.SetAccessBindings(ctx, &access.SetAccessBindingsRequest{ResourceId: c.FolderID, AccessBindings: []*access.AccessBinding{bind("auditor", robot)}})
	harness.NoError(t, err)
	bindings, err := f.ListAccessBindings(ctx, &access.ListAccessBindingsRequest{ResourceId: c.FolderID})
	harness.NoError(t, err)
	if len(bindings.AccessBindings) != 1 || bindings.AccessBindings[0].RoleId != "auditor" {
		t.Errorf("bindings after set: got %v, want only auditor", bindings)
	}
	_, err = f.SetAccessBindings(ctx, &access.SetAccessBindingsRequest{ResourceId: c.FolderID})
	harness.NoError(t, err)
	_, err = accounts.List(ctx, list)
	wantCode(t, err, codes.PermissionDenied)
}

func TestSDK_Impersonation(t *testing.T) {
	c := start(t)
	owner, ctx := c.owner(t), t.Context()
	robot, boss := account(t, owner, c.FolderID, "robot"), account(t, owner, c.FolderID, "boss")
	tokens := iamsdk.NewIamTokenClient(c.sdk(t, credentialsOf(t, owner, robot.Id)))
	forBoss := &iam.CreateIamTokenForServiceAccountRequest{ServiceAccountId: boss.Id}
	_, err := tokens.CreateForServiceAccount(ctx, forBoss)
	wantCode(t, err, codes.PermissionDenied)

	op, err := iamsdk.NewServiceAccountClient(owner).UpdateAccessBindings(ctx, &access.UpdateAccessBindingsRequest{
		ResourceId: boss.Id, AccessBindingDeltas: []*access.AccessBindingDelta{grant("iam.serviceAccounts.tokenCreator", robot)},
	})
	harness.NoError(t, err)
	_, err = op.Wait(ctx)
	harness.NoError(t, err)
	token, err := tokens.CreateForServiceAccount(ctx, forBoss)
	harness.NoError(t, err)
	// The token has the permissions of the account for which it was issued.
	keys, err := iamsdk.NewKeyClient(c.sdk(t, credentials.IAMToken(token.IamToken))).List(ctx, &iam.ListKeysRequest{})
	harness.NoError(t, err)
	if len(keys.Keys) != 0 {
		t.Errorf("the impersonated account has keys: %v", keys)
	}
	_, err = iamsdk.NewIamTokenClient(owner).Revoke(ctx, &iam.RevokeIamTokenRequest{IamToken: token.IamToken})
	harness.NoError(t, err)
	_, err = iamsdk.NewKeyClient(c.sdk(t, credentials.IAMToken(token.IamToken))).List(ctx, &iam.ListKeysRequest{})
	wantCode(t, err, codes.Unauthenticated)
}

func TestSDK_APIKeysLiveAndDie(t *testing.T) {
	c := start(t)
	owner, ctx := c.owner(t), t.Context()
	robot := account(t, owner, c.FolderID, "robot")
	_, err := folders(t, owner).UpdateAccessBindings(ctx, &access.UpdateAccessBindingsRequest{
		ResourceId: c.FolderID, AccessBindingDeltas: []*access.AccessBindingDelta{grant("editor", robot)},
	})
	harness.NoError(t, err)
	keys := iamsdk.NewApiKeyClient(owner)
	scopes, err := keys.ListScopes(ctx, &iam.ListApiKeyScopesRequest{})
	harness.NoError(t, err)
	if !slices.Contains(scopes.Scopes, "yc.postbox.send") {
		t.Errorf("scopes %v, want yc.postbox.send among them", scopes.Scopes)
	}
	made, err := keys.Create(ctx, &iam.CreateApiKeyRequest{ServiceAccountId: robot.Id, Scopes: []string{"yc.postbox.send"}})
	harness.NoError(t, err)
	// This is the check that a service makes for a caller who presents the API key.
	may := func(permission string) string {
		text, _ := process.Pemba(t, "iam", "why", "folder/"+c.FolderID, permission, "--token",
			made.Secret, "--addr", c.addr).CombinedOutput()
		first, _, _ := strings.Cut(string(text), "\n")
		return first
	}
	if got := may("postbox.messages.send"); got != "allowed" {
		t.Errorf("in scope: got %s, want allowed", got)
	}
	if got := may("monitoring.metrics.write"); got != "denied" {
		t.Errorf("out of scope: got %s, want denied", got)
	}
	update, err := keys.Update(ctx, &iam.UpdateApiKeyRequest{
		ApiKeyId: made.ApiKey.Id, Scopes: []string{"yc.monitoring.manage"}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"scopes"}},
	})
	harness.NoError(t, err)
	changed, err := update.Wait(ctx)
	harness.NoError(t, err)
	if got := may("monitoring.metrics.write"); got != "allowed" || len(changed.Scopes) != 1 {
		t.Errorf("after the update to %v: got %s, want allowed", changed, got)
	}
	remove, err := keys.Delete(ctx, &iam.DeleteApiKeyRequest{ApiKeyId: made.ApiKey.Id})
	harness.NoError(t, err)
	_, err = remove.Wait(ctx)
	harness.NoError(t, err)
	if got := may("monitoring.metrics.write"); !strings.Contains(got, "API key is unknown or has been deleted") {
		t.Errorf("after the deletion: got %s, want an error about a deleted key", got)
	}
}

func TestSDK_OperationsAreKept(t *testing.T) {
	c := start(t)
	sdk, ctx := c.owner(t), t.Context()
	a := account(t, sdk, c.FolderID, "robot")
	list, err := iamsdk.NewServiceAccountClient(sdk).ListOperations(ctx, &iam.ListServiceAccountOperationsRequest{ServiceAccountId: a.Id})
	harness.NoError(t, err)
	if len(list.Operations) != 1 || !list.Operations[0].Done {
		t.Fatalf("operations of a new account: got %v, want 1 finished operation", list)
	}
	got, err := operation.NewOperationServiceClient(conn(t, sdk, "yandex.cloud.operation.OperationService.Get")).
		Get(ctx, &operation.GetOperationRequest{OperationId: list.Operations[0].Id})
	harness.NoError(t, err)
	var made iam.ServiceAccount
	harness.NoError(t, got.GetResponse().UnmarshalTo(&made))
	if made.Id != a.Id || got.CreatedBy != c.ServiceAccountID {
		t.Errorf("operation %v, want the owner's creation of the account", got)
	}
}

func TestSDK_IdempotencyKeyMakesRetriesSafe(t *testing.T) {
	c := start(t)
	client := iamsdk.NewServiceAccountClient(c.owner(t))
	ctx := metadata.AppendToOutgoingContext(t.Context(), "idempotency-key", "3a6f5a9e-6a1c-4c5f-8e2f-0d3a1b2c3d4e")
	var ids []string
	for range 2 {
		op, err := client.Create(ctx, &iam.CreateServiceAccountRequest{FolderId: c.FolderID, Name: "once"})
		harness.NoError(t, err)
		ids = append(ids, op.ID())
	}
	if ids[0] != ids[1] {
		t.Errorf("two operations: %v", ids)
	}
	_, err := client.Create(ctx, &iam.CreateServiceAccountRequest{FolderId: c.FolderID, Name: "other"})
	wantCode(t, err, codes.InvalidArgument)
}

func TestSDK_DiscoveryNamesThisServer(t *testing.T) {
	c := start(t)
	list, err := endpointsdk.NewApiEndpointClient(c.owner(t)).List(t.Context(), &endpoint.ListApiEndpointsRequest{})
	harness.NoError(t, err)
	at := map[string]string{}
	for _, e := range list.Endpoints {
		at[e.Id] = e.Address
	}
	for _, id := range []string{"iam", "resource-manager", "organization-manager", "operation"} {
		if at[id] != c.addr {
			t.Errorf("endpoint %s is %q, want %q", id, at[id], c.addr)
		}
	}
}
