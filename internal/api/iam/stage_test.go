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

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/testing/testnode"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// A stage is an ownSite whose clock a test moves.
type stage struct {
	*ownSite
	ahead  *atomic.Int64 // nanoseconds
	engine *authz.Service

	robot        string // an account of the folder that has nothing
	robotContext context.Context
}

func openStage(t *testing.T, strict bool) *stage {
	t.Helper()
	w := &stage{ahead: new(atomic.Int64)}
	now := func() int64 { return time.Now().UnixNano() + w.ahead.Load() }
	node, err := cluster.Open(t.Context(), cluster.Config{DataDir: t.TempDir(), Logger: discard, MinFreeDisk: -1, Now: now})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	checker := testnode.Checker(t, check.Options{})
	engine := authz.New(node, checker, authz.Options{Now: now})
	layer := core.New(core.Config{Service: engine, Master: credential.NewMasterKey(), Strict: strict, Log: discard})
	c := Config{Service: layer, Address: here, Log: discard}
	w.ownSite = dialOwn(t, serveOwn(t, engine, append(Vendor(c), Own(c)...), node.Refused))
	w.engine = engine
	private, public := sharedKey()
	made := must(w.setup.Initialize(w.service, &pb.InitializeRequest{PublicKey: public}))(t)
	w.Initialized = &core.Initialized{OrganizationID: made.GetOrganizationId(), CloudID: made.GetCloudId(), FolderID: made.GetFolderId(),
		AccountID: made.GetServiceAccountId(), KeyID: made.GetKeyId()}
	w.iam, w.key = layer, keyFile(w.KeyID, w.AccountID, private)
	w.ctx = w.as(t, w.token(t, w.key))
	w.robot, w.robotContext = w.someone(t, "robot")
	return w
}

func (w *stage) cloud() *pb.Resource { return resource(core.CloudKind, w.CloudID) }

func resource(kind, id string) *pb.Resource { return &pb.Resource{Kind: kind, Id: id} }

func accountResource(id string) *pb.Resource { return resource(core.ServiceAccountKind, id) }

// a role that a subject gets on a resource.
type given struct {
	role string
	on   *pb.Resource
}

// someone makes a service account in the first folder with a key of its own and
// roles, and returns its id and calls as it.
func (w *stage) someone(t *testing.T, name string, roles ...given) (id string, ctx context.Context) {
	t.Helper()
	op := must(w.accounts.Create(w.ctx, &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: strings.ToLower(strings.ReplaceAll(name, ".", "-"))}))(t)
	id = response[*iamv1.ServiceAccount](t, op).GetId()
	for _, g := range roles {
		must(w.bind(w.ctx, g.on, plusBinding(g.role, "serviceAccount", id)))(t)
	}
	return id, w.as(t, w.token(t, w.newKey(t, id)))
}

// computing is someone who may also register resources of the service compute.
func (w *stage) computing(t *testing.T, name string, roles ...given) (id string, ctx context.Context) {
	t.Helper()
	id, ctx = w.someone(t, name, roles...)
	must(w.admin.AddRegistrar(w.ctx, &pb.AddRegistrarRequest{Registrar: &pb.Registrar{Service: "compute", ServiceAccountId: id}}))(t)
	return id, ctx
}

// newKey makes an authorized key of an account.
func (w *stage) newKey(t *testing.T, account string) *credential.KeyFile {
	t.Helper()
	private, public := sharedKey()
	k := must(w.admin.AddKey(w.ctx, &pb.AddKeyRequest{ServiceAccountId: account, PublicKey: public}))(t)
	return keyFile(k.GetKeyId(), account, private)
}

// bind changes bindings of any resource.
func (w *stage) bind(ctx context.Context, on *pb.Resource, deltas ...*pb.AccessBindingDelta) (*pb.UpdateAccessBindingsResponse, error) {
	return w.admin.UpdateAccessBindings(ctx, &pb.UpdateAccessBindingsRequest{Resource: on, AccessBindingDeltas: deltas})
}

func plusBinding(role, typ, id string) *pb.AccessBindingDelta {
	return &pb.AccessBindingDelta{Action: pb.AccessBindingDelta_ACTION_ADD, AccessBinding: &pb.AccessBinding{RoleId: role, Subject: &pb.Subject{Type: typ, Id: id}}}
}

func minusBinding(role, typ, id string) *pb.AccessBindingDelta {
	d := plusBinding(role, typ, id)
	d.Action = pb.AccessBindingDelta_ACTION_REMOVE
	return d
}

// vendorDeltas is plusBinding for the vendor's API.
func vendorDeltas(role, id string) []*access.AccessBindingDelta {
	return []*access.AccessBindingDelta{added(role, "serviceAccount", id)}
}

// join puts accounts into a group.
func (w *stage) join(ctx context.Context, group string, accounts ...string) error {
	r := &orgv1.UpdateGroupMembersRequest{GroupId: group}
	for _, id := range accounts {
		r.MemberDeltas = append(r.MemberDeltas, &orgv1.MemberDelta{Action: orgv1.MemberDelta_ADD, SubjectId: id})
	}
	_, err := w.groups.UpdateMembers(ctx, r)
	return err
}

// An abroad is another organization, with one of everything.
type abroad struct {
	organization, cloud, folder, account, group, user, role string

	ctx context.Context // calls as its owner
}

// neighbour creates another organization, in which no subject of the first one has a role.
func (w *stage) neighbour(t *testing.T) *abroad {
	t.Helper()
	private, public := sharedKey()
	made := must(w.admin.CreateOrganization(w.ctx, &pb.CreateOrganizationRequest{Name: "two", PublicKey: public}))(t)
	a := &abroad{organization: made.GetOrganizationId(), cloud: made.GetCloudId(), folder: made.GetFolderId(), account: made.GetServiceAccountId()}
	a.ctx = w.as(t, w.token(t, keyFile(made.GetKeyId(), a.account, private)))
	a.group = response[*orgv1.Group](t, must(w.groups.Create(a.ctx, &orgv1.CreateGroupRequest{OrganizationId: a.organization, Name: "two"}))(t)).GetId()
	a.user = must(w.admin.AddUser(a.ctx, &pb.AddUserRequest{OrganizationId: a.organization, Login: "two"}))(t).GetUser().GetId()
	a.role = must(w.admin.CreateRole(a.ctx, &pb.CreateRoleRequest{OrganizationId: a.organization, Name: "two", Permissions: []string{"compute.instances.get"}}))(t).GetRole().GetId()
	return a
}

// lacks fails the test unless a call was refused for want of a permission on a
// resource, and both are named.
func lacks(t *testing.T, err error, permission string, on *pb.Resource) {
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
