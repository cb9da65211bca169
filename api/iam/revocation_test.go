package iam

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// An owner must always be able to revoke access, whatever the member did before. A member with a random role
// calls every method in random order, repeating each call until it no longer writes to the log. The owner
// then revokes the member's access in every possible way.
func TestRevokingAccess_AlwaysWorks(t *testing.T) {
	seed, _ := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	var others []string
	for _, r := range catalog.Shipped().Roles() {
		if r.AllowedOn(core.OrganizationKind) && r.ID != core.OrganizationOwner && r.ID != core.CloudOwner {
			others = append(others, r.ID)
		}
	}
	// Most roles cannot change anything in the IAM, so one round always uses editor or admin.
	for _, role := range []string{others[random.IntN(len(others))], []string{"editor", "admin"}[random.IntN(2)]} {
		t.Run(role, func(t *testing.T) { testTakingAccessAway(t, random, role) })
	}
}

func testTakingAccessAway(t *testing.T, random *rand.Rand, role string) {
	backend := testnode.OpenBackend(t, cluster.Config{})
	w := newAccessWorld(t, newStage(t, backend, new(atomic.Int64), false))
	id, asMember := w.accountWith(t, "member", roleGrant{role, w.organization()})
	w.fields["revoke_filter"] = []proto.Message{&iamv1.RevokeFilter{SubjectId: id}}
	calls := w.calls(t)
	a := newMemberAccess(t, w.stage, id, role)
	a.tightenQuota()

	revision := backend.Directory.Peek(core.Tenant).Store().Revision
	names := slices.Sorted(maps.Keys(calls))
	random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		for i, before := 0, uint64(0); before != revision(); i++ {
			if i == 1000 {
				t.Fatalf("%s has reached the log %d times, want a refusal", name, i)
			}
			before = revision()
			if calls[name](asMember) != nil {
				break
			}
		}
	}
	a.useUpReserve()

	for _, way := range a.ways() {
		before := revision()
		if _, err := way.take(); err != nil {
			t.Errorf("%s: got %v, want success", way.name, err)
		} else if revision() == before {
			t.Errorf("%s: nothing has reached the log", way.name)
		}
	}
	if _, err := w.iam.Authenticate(a.ctx, a.token, latest); err == nil {
		t.Error("the member can still authenticate")
	}
}

// A memberAccess holds every form of access that the IAM can give to one person.
type memberAccess struct {
	t     *testing.T
	ctx   context.Context
	w     *stage
	owner *core.Call

	organization, folder, vm core.Resource
	// The person is a service account, a federated user and a user account.
	account, user, userAccount core.Subject
	role, customRole           string
	token, spareToken          string
	signIn                     func()
	provider                   core.Provider
	// These fields hold resource IDs.
	group, key, apiKey, accessKey, federation, workloads, link, cloud, spareAccount string
}

var twoPermissions = []string{"compute.instances.get", "compute.instances.list"}

func newMemberAccess(t *testing.T, w *stage, id, role string) *memberAccess {
	ctx, s, owner := deadline(t), w.iam, &core.Call{Token: w.token(t, w.key)}
	a := &memberAccess{
		t: t, ctx: ctx, w: w, owner: owner, role: role, account: core.Subject{Type: core.ServiceAccount, ID: id},
		organization: core.Resource{Kind: core.OrganizationKind, ID: w.OrganizationID}, vm: core.Resource{Kind: "compute.instance", ID: "hers"},
	}
	hers := core.About{Name: "hers"}
	a.cloud = harness.Must(s.CreateCloud(ctx, owner, w.OrganizationID, hers)).Resource.ID
	a.folder = harness.Must(s.CreateFolder(ctx, owner, w.CloudID, hers)).Resource
	a.spareAccount = w.newAccount(t, "spare")
	key := w.newKey(t, id)
	a.key, a.token, a.spareToken = key.ID, w.token(t, key), w.token(t, key)
	apiKey := harness.Must(iamv1.NewApiKeyServiceClient(w.conn).Create(w.ctx,
		&iamv1.CreateApiKeyRequest{ServiceAccountId: id, Scopes: []string{"yc.logging.write", "yc.monitoring.read"}}))
	a.apiKey = apiKey.GetApiKey().GetId()
	accessKey := harness.Must(awscompatibility.NewAccessKeyServiceClient(w.conn).Create(w.ctx, &awscompatibility.CreateAccessKeyRequest{ServiceAccountId: id}))
	a.accessKey = accessKey.GetAccessKey().GetId()
	a.group = w.group(t, "hers")
	harness.Must(s.UpdateGroupMembers(ctx, owner, a.group, []core.MemberDelta{{Member: a.account}}))
	a.customRole = harness.Must(s.CreateRole(ctx, owner, w.OrganizationID, "hers", "", twoPermissions)).Resource.ID
	harness.Must(s.SetBindings(ctx, owner, a.folder, []core.Binding{
		{RoleID: a.customRole, Subject: a.account}, {RoleID: "viewer", Subject: a.account, ExpiresAt: time.Now().Add(time.Hour).UnixNano()},
	}))
	harness.Must(s.SetAccountScopes(ctx, owner, id, core.ScopeGrant{Names: []string{"check", "read"}, Tenants: []string{"a", "b"}}))
	harness.Must(s.AddRegistrar(ctx, owner, core.Registrar{Service: "compute", AccountID: id}))
	harness.Must(s.Register(ctx, owner, a.vm, core.Resource{Kind: core.FolderKind, ID: w.FolderID}, core.RunsAs{AccountID: id}))
	a.workloads = harness.Must(s.CreateWorkloadFederation(ctx, owner, core.WorkloadFederation{
		FolderID: a.folder.ID, About: hers, Issuer: "https://example.com", KeySetURL: "https://example.com/keys", Audiences: []string{"a", "b"},
	})).Resource.ID
	a.link = harness.Must(s.CreateFederatedCredential(ctx, owner, id, a.workloads, "job")).Resource.ID

	a.userAccount = core.Subject{Type: core.UserAccount, ID: w.user(t, "hers")}
	a.federation = w.federation(t, "hers").GetId()
	a.user = harness.Must(s.AddFederationUsers(ctx, owner, a.federation, []string{"her"})).Users[0].Subject()
	harness.Must(s.CreateGroupMapping(ctx, owner, a.federation, true))
	harness.Must(s.UpdateGroupMappingItems(ctx, owner, a.federation, []core.GroupMappingDelta{
		{Item: core.GroupMappingItem{External: "x", GroupID: a.group}}, {Item: core.GroupMappingItem{External: "y", GroupID: a.group}},
	}))
	issuer := oidctest.New(t)
	a.provider = core.Provider{Issuer: issuer.URL, ClientIDs: []string{"pemba", "other"}}
	harness.Must(s.SetProvider(ctx, owner, a.federation, a.provider))
	a.signIn = func() {
		claims := map[string]any{"aud": "pemba", "sub": "her", "groups": []string{"x", "y"}, "exp": time.Now().Add(time.Hour).Unix()}
		if _, err := s.Exchange(ctx, &core.Call{}, a.federation, issuer.Token(claims)); err != nil {
			t.Errorf("sign in: got %v, want success", err)
		}
	}
	return a
}

func (a *memberAccess) tightenQuota() {
	const quota = "resource-manager.memory.size"
	limit := harness.Must(a.w.iam.Quota(a.ctx, a.owner, a.organization, quota)).Usage + 8<<10
	harness.Must(a.w.iam.SetQuotaLimit(a.ctx, a.owner, a.organization, quota, &limit))
}

// useUpReserve consumes the capacity that is reserved for revocations, by moving an account's expiry earlier
// until the server rejects the change. The member's calls must not have consumed that reserve.
func (a *memberAccess) useUpReserve() {
	update := core.AccountUpdate{ID: a.spareAccount, ExpiresAt: time.Now().Add(time.Hour).UnixNano(), Fields: []string{core.FieldExpiresAt}}
	for i := range 1000 {
		update.ExpiresAt--
		if _, err := a.w.iam.UpdateAccount(a.ctx, a.owner, update); err != nil {
			if harness.ErrorAs[*authz.Error](a.t, err).Reason != apierr.QuotaExceeded || i < 20 {
				a.t.Fatalf("after %d shortened expiries: got %v, want QUOTA_EXCEEDED after at least 20", i, err)
			}
			return
		}
	}
	a.t.Fatal("got no refusal of a shortened expiry, want one")
}

// A way is one method of revoking part of a person's access.
type way struct {
	name string
	take func() (any, error)
}

// ways returns all methods of revoking access, ordered so that each one still has an effect when it runs.
func (a *memberAccess) ways() []way {
	ctx, s, owner, id := a.ctx, a.w.iam, a.owner, a.account.ID
	updateWorkloads := func(field string) func() (any, error) {
		f := core.WorkloadFederation{ID: a.workloads, Disabled: true, Audiences: []string{"a"}}
		return func() (any, error) {
			return s.UpdateWorkloadFederation(ctx, owner, core.WorkloadFederationUpdate{WorkloadFederation: f, Fields: []string{field}})
		}
	}
	unbind := func(on core.Resource, role string) func() (any, error) {
		return func() (any, error) {
			return s.UpdateBindings(ctx, owner, on, []core.BindingDelta{{Remove: true, Binding: core.Binding{RoleID: role, Subject: a.account}}})
		}
	}

	return []way{
		{"revoke a token", func() (any, error) { return s.RevokeToken(ctx, &core.Call{}, a.spareToken) }},
		{"remove her role", unbind(a.organization, a.role)},
		{"remove a temporary role", unbind(a.folder, "viewer")},
		{"narrow a role", func() (any, error) {
			return s.UpdateRole(ctx, owner, core.RoleUpdate{ID: a.customRole, Permissions: twoPermissions[:1], Fields: []string{core.FieldPermissions}})
		}},
		{"set the bindings", func() (any, error) { return s.SetBindings(ctx, owner, a.folder, nil) }},
		{"delete a role", func() (any, error) { return s.DeleteRole(ctx, owner, a.customRole) }},
		{"remove a member", func() (any, error) {
			return s.UpdateGroupMembers(ctx, owner, a.group, []core.MemberDelta{{Remove: true, Member: a.account}})
		}},
		{"narrow her scopes", func() (any, error) {
			return s.SetAccountScopes(ctx, owner, id, core.ScopeGrant{Names: []string{"check"}, Tenants: []string{"a"}})
		}},
		{"remove her scopes", func() (any, error) { return s.SetAccountScopes(ctx, owner, id, core.ScopeGrant{}) }},
		{"remove a registrar", func() (any, error) {
			return s.RemoveRegistrar(ctx, owner, core.Registrar{Service: "compute", AccountID: id})
		}},
		{"stop running as her", func() (any, error) {
			return s.UpdateResource(ctx, owner, a.vm, core.RunsAs{}, []string{core.FieldAccount})
		}},
		{"unregister a resource", func() (any, error) { return s.Unregister(ctx, owner, a.vm) }},
		{"narrow an API key", func() (any, error) {
			return s.UpdateAPIKey(ctx, owner, core.APIKeyUpdate{ID: a.apiKey, Scopes: []string{"yc.logging.write"}, Fields: []string{core.FieldScopes}})
		}},
		{"delete an API key", func() (any, error) { return s.DeleteAPIKey(ctx, owner, a.apiKey) }},
		{"delete an access key", func() (any, error) { return s.DeleteAccessKey(ctx, owner, a.accessKey) }},
		{"delete a key", func() (any, error) { return s.DeleteKey(ctx, owner, a.key) }},
		{"remove an audience", updateWorkloads(core.FieldAudiences)},
		{"disable a workload federation", updateWorkloads(core.FieldDisabled)},
		{"delete a federated credential", func() (any, error) { return s.DeleteFederatedCredential(ctx, owner, a.link) }},
		{"delete a workload federation", func() (any, error) { return s.DeleteWorkloadFederation(ctx, owner, a.workloads) }},
		{"suspend her account", func() (any, error) { return s.SuspendAccount(ctx, owner, id) }},
		{"delete her account", func() (any, error) { return s.DeleteAccount(ctx, owner, id) }},
		{"revoke her logins", func() (any, error) {
			a.signIn()
			return s.RevokeLogins(ctx, owner, core.LoginFilter{UserID: a.user.ID})
		}},
		{"remove an item of a mapping", func() (any, error) {
			item := core.GroupMappingItem{External: "x", GroupID: a.group}
			return s.UpdateGroupMappingItems(ctx, owner, a.federation, []core.GroupMappingDelta{{Remove: true, Item: item}})
		}},
		{"disable a mapping", func() (any, error) { return s.EnableGroupMapping(ctx, owner, a.federation, false) }},
		{"delete a mapping", func() (any, error) { return s.DeleteGroupMapping(ctx, owner, a.federation) }},
		{"delete a group", func() (any, error) { return s.DeleteGroup(ctx, owner, a.group) }},
		{"remove a client", func() (any, error) {
			return s.SetProvider(ctx, owner, a.federation, core.Provider{Issuer: a.provider.Issuer, ClientIDs: a.provider.ClientIDs[:1]})
		}},
		{"remove a provider", func() (any, error) { return s.SetProvider(ctx, owner, a.federation, core.Provider{}) }},
		{"suspend her user", func() (any, error) {
			return s.SuspendFederationUsers(ctx, owner, a.federation, []string{a.user.ID}, "")
		}},
		{"delete her user", func() (any, error) { return s.DeleteFederationUsers(ctx, owner, a.federation, []string{a.user.ID}) }},
		{"delete a federation", func() (any, error) { return s.DeleteFederation(ctx, owner, a.federation) }},
		{"remove her user account", func() (any, error) { return s.RemoveUser(ctx, owner, a.organization.ID, a.userAccount.ID) }},
		{"schedule the deletion of a folder", func() (any, error) { return s.DeleteFolder(ctx, owner, a.folder.ID, 0) }},
		{"delete a folder", func() (any, error) { return s.DeleteFolder(ctx, owner, a.folder.ID, time.Now().UnixNano()) }},
		{"delete a cloud", func() (any, error) { return s.DeleteCloud(ctx, owner, a.cloud, time.Now().UnixNano()) }},
	}
}
