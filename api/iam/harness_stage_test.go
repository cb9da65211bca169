package iam

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// A stage is a test server with all IAM APIs and a clock that the test can advance.
type stage struct {
	*adminSite
	// ahead is how far the server's clock has been advanced, in nanoseconds.
	ahead  *atomic.Int64
	engine *authz.Service

	// robot is the ID of a service account in the first folder that has no roles.
	robot        string
	robotContext context.Context
}

func openStage(t *testing.T, strict bool) *stage {
	t.Helper()
	ahead := new(atomic.Int64)
	now := func() int64 { return time.Now().UnixNano() + ahead.Load() }
	node, err := cluster.Open(t.Context(), cluster.Config{DataDir: t.TempDir(), Logger: discard, MinFreeDisk: -1, Now: now})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return newStage(t, testnode.Backend{Node: node, Directory: commitlog.SharedLog(node), Rejected: node.Rejected}, ahead, strict)
}

// newStage starts a stage on a node whose clock is advanced by ahead.
func newStage(t *testing.T, node testnode.Backend, ahead *atomic.Int64, strict bool) *stage {
	t.Helper()
	w := &stage{ahead: ahead}
	engine := node.Service(t, authz.Options{Now: func() int64 { return time.Now().UnixNano() + ahead.Load() }})
	layer := core.New(core.Config{
		Service: engine, Master: credential.NewMasterKey(), Strict: strict, Log: discard, Issuers: oidc.New(oidc.Config{AllowHosts: []string{"localhost"}}),
	})
	c := Config{Service: layer, Address: publicAddress, Log: discard}
	w.adminSite = dialOwn(t, serveAdmin(t, engine, append(Vendor(c), Own(c)...), node.Rejected))
	w.engine = engine
	private, public := sharedKey()
	made := harness.Must(w.setup.Initialize(w.service, &pb.InitializeRequest{PublicKey: public}))
	w.Initialized = &core.Initialized{OrganizationID: made.GetOrganizationId(), CloudID: made.GetCloudId(), FolderID: made.GetFolderId(),
		AccountID: made.GetServiceAccountId(), KeyID: made.GetKeyId()}
	w.iam, w.key = layer, keyFile(w.KeyID, w.AccountID, private)
	w.ctx = w.as(t, w.token(t, w.key))
	w.robot, w.robotContext = w.accountWith(t, "robot")
	return w
}

func (s *stage) cloud() *pb.Resource { return resource(core.CloudKind, s.CloudID) }

func resource(kind, id string) *pb.Resource { return &pb.Resource{Kind: kind, Id: id} }

func accountResource(id string) *pb.Resource { return resource(core.ServiceAccountKind, id) }

// A roleGrant is a role to be granted on a resource.
type roleGrant struct {
	role string
	on   *pb.Resource
}

// accountWith creates a service account in the first folder and grants it roles. It returns the account's
// ID and a context for calls as that account.
func (s *stage) accountWith(t *testing.T, name string, roles ...roleGrant) (id string, ctx context.Context) {
	t.Helper()
	op := harness.Must(s.accounts.Create(s.ctx, &iamv1.CreateServiceAccountRequest{
		FolderId: s.FolderID, Name: strings.ToLower(strings.ReplaceAll(name, ".", "-")),
	}))
	id = response[*iamv1.ServiceAccount](t, op).GetId()
	for _, g := range roles {
		harness.Must(s.bind(s.ctx, g.on, plusBinding(g.role, "serviceAccount", id)))
	}
	return id, s.as(t, s.token(t, s.newKey(t, id)))
}

// computeRegistrar creates a service account with roles that may also register resources of the compute
// service. It returns the account's ID and a context for calls as that account.
func (s *stage) computeRegistrar(t *testing.T, name string, roles ...roleGrant) (id string, ctx context.Context) {
	t.Helper()
	id, ctx = s.accountWith(t, name, roles...)
	harness.Must(s.admin.AddRegistrar(s.ctx, &pb.AddRegistrarRequest{Registrar: &pb.Registrar{Service: "compute", ServiceAccountId: id}}))
	return id, ctx
}

// newKey creates an authorized key for a service account.
func (s *stage) newKey(t *testing.T, account string) *credential.KeyFile {
	t.Helper()
	private, public := sharedKey()
	k := harness.Must(s.admin.AddKey(s.ctx, &pb.AddKeyRequest{ServiceAccountId: account, PublicKey: public}))
	return keyFile(k.GetKeyId(), account, private)
}

// bind applies deltas to the access bindings of a resource of any kind.
func (s *stage) bind(ctx context.Context, on *pb.Resource, deltas ...*pb.AccessBindingDelta) (*pb.UpdateAccessBindingsResponse, error) {
	return s.admin.UpdateAccessBindings(ctx, &pb.UpdateAccessBindingsRequest{Resource: on, AccessBindingDeltas: deltas})
}

func plusBinding(role, typ, id string) *pb.AccessBindingDelta {
	return &pb.AccessBindingDelta{
		Action: pb.AccessBindingDelta_ACTION_ADD, AccessBinding: &pb.AccessBinding{RoleId: role, Subject: &pb.Subject{Type: typ, Id: id}},
	}
}

func minusBinding(role, typ, id string) *pb.AccessBindingDelta {
	d := plusBinding(role, typ, id)
	d.Action = pb.AccessBindingDelta_ACTION_REMOVE
	return d
}

// vendorDeltas returns the deltas of Yandex Cloud's API that grant role to the service account id.
func vendorDeltas(role, id string) []*access.AccessBindingDelta {
	return []*access.AccessBindingDelta{added(role, "serviceAccount", id)}
}

// join adds service accounts to a group.
func (s *stage) join(ctx context.Context, group string, accounts ...string) error {
	r := &orgv1.UpdateGroupMembersRequest{GroupId: group}
	for _, id := range accounts {
		r.MemberDeltas = append(r.MemberDeltas, &orgv1.MemberDelta{Action: orgv1.MemberDelta_ADD, SubjectId: id})
	}
	_, err := s.groups.UpdateMembers(ctx, r)
	return err
}

// An otherOrganization is a second organization that has one resource of each kind.
type otherOrganization struct {
	organization, cloud, folder, account, group, user, role string

	// ctx is the context for calls as the owner of this organization.
	ctx context.Context
}

// neighbor creates another organization, in which no subject of the first one has a role.
func (s *stage) neighbor(t *testing.T) *otherOrganization {
	t.Helper()
	private, public := sharedKey()
	made := harness.Must(s.admin.CreateOrganization(s.ctx, &pb.CreateOrganizationRequest{Name: "two", PublicKey: public}))
	a := &otherOrganization{organization: made.GetOrganizationId(), cloud: made.GetCloudId(), folder: made.GetFolderId(), account: made.GetServiceAccountId()}
	a.ctx = s.as(t, s.token(t, keyFile(made.GetKeyId(), a.account, private)))
	a.group = response[*orgv1.Group](t, harness.Must(s.groups.Create(a.ctx, &orgv1.CreateGroupRequest{OrganizationId: a.organization, Name: "two"}))).GetId()
	a.user = harness.Must(s.admin.AddUser(a.ctx, &pb.AddUserRequest{OrganizationId: a.organization, Login: "two"})).GetUser().GetId()
	a.role = harness.Must(s.admin.CreateRole(a.ctx,
		&pb.CreateRoleRequest{OrganizationId: a.organization, Name: "two", Permissions: []string{"compute.instances.get"}})).GetRole().GetId()
	return a
}

// wantDenied fails the test unless err is a PermissionDenied error that names the given permission and
// resource.
func wantDenied(t *testing.T, err error, permission string, on *pb.Resource) {
	t.Helper()
	st := status.Convert(err)
	info := detail[*errdetails.ErrorInfo](st)
	name := on.GetKind() + "/" + on.GetId()
	if st.Code() != codes.PermissionDenied || info.GetReason() != "PERMISSION_DENIED" ||
		info.GetMetadata()["permission"] != permission || info.GetMetadata()["resource"] != name ||
		!strings.Contains(st.Message(), permission) || !strings.Contains(st.Message(), name) {
		t.Errorf("got %v %v, want PermissionDenied for want of %s on %s", err, info, permission, name)
	}
}
