package iam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	workloadv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	quotav1 "github.com/yandex-cloud/go-genproto/yandex/cloud/quotamanager/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// TestAccessControl calls every RPC of the server as four different callers: without credentials,
// with a server API key, with the IAM token of an account without roles, and with an administrator's
// token that was obtained by impersonation. It compares the outcomes with testdata/access-control.txt.
// A new RPC fails the test until it has a row in that file. Run the test with -rewrite to add the
// row, and then review it.
func TestAccessControl(t *testing.T) {
	datadriven.RunTest(t, "testdata/access-control.txt", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd != "rpcs" {
			t.Fatalf("unknown command %q", d.Cmd)
		}
		return openAccessWorld(t).table(t)
	})
}

// An accessWorld is a test server that has a resource of every kind that an RPC can refer to.
type accessWorld struct {
	*stage
	callers []context.Context
	fields  map[string]any // values of request fields, by name
}

func openAccessWorld(t *testing.T) *accessWorld {
	t.Helper()
	return newAccessWorld(t, openStage(t, false))
}

func newAccessWorld(t *testing.T, on *stage) *accessWorld {
	t.Helper()
	w := &accessWorld{stage: on}
	w.known = map[string]string{}
	administrator, _ := w.accountWith(t, "administrator", roleGrant{core.CloudOwner, w.cloud()}, roleGrant{core.OrganizationOwner, w.organization()})
	made := harness.Must(w.tokens.CreateForServiceAccount(w.ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: administrator}))
	w.callers = []context.Context{deadline(t), w.service, w.robotContext, w.as(t, made.GetIamToken())}

	target, _ := w.accountWith(t, "target")
	op := harness.Must(w.accounts.Update(w.ctx, &iamv1.UpdateServiceAccountRequest{ServiceAccountId: target, Description: "x", UpdateMask: mask("description")}))
	role := harness.Must(w.admin.CreateRole(w.ctx,
		&pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "custom", Permissions: []string{"compute.instances.get"}}))
	vm := resource("compute.instance", w.registered(t, "compute.instance"))
	user := w.user(t, "ann")
	_, public := sharedKey()
	apiKey := harness.Must(iamv1.NewApiKeyServiceClient(w.conn).Create(w.ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: target}))

	federation := w.federation(t, "staff").GetId()
	joined := harness.Must(w.federations().AddUserAccounts(w.ctx, &samlv1.AddFederatedUserAccountsRequest{FederationId: federation, NameIds: []string{"fred"}}))
	fred := response[*samlv1.AddFederatedUserAccountsResponse](t, joined).GetUserAccounts()[0].GetId()

	// Access keys need their own account, because the test deletes the account "target" before it deletes the
	// keys.
	signer, _ := w.accountWith(t, "signer")
	accessKey := harness.Must(awscompatibility.NewAccessKeyServiceClient(w.conn).Create(w.ctx, &awscompatibility.CreateAccessKeyRequest{ServiceAccountId: signer}))

	w.fields = map[string]any{
		"access_key_id": accessKey.GetAccessKey().GetId(), "session_name": "test",
		"api_key_id": apiKey.GetApiKey().GetId(), "scopes": []string{"yc.logging.write"},
		"federation_id": federation, "issuer": "urn:idp", "sso_url": "https://idp.example.com", "sso_binding": samlv1.BindingType_POST.Number(),
		"name_ids": []string{"fay"}, "subject_ids": []string{fred},
		"organization_id": w.OrganizationID, "cloud_id": w.CloudID, "folder_id": w.FolderID, "service_account_id": target, "key_id": w.newKey(t, target).ID,
		"group_id": w.group(t, "group"), "user_id": user, "user_account_id": user, "subject_id": w.user(t, "boris"),
		"operation_id": op.GetId(), "role_id": role.GetRole().GetId(),
		"name": "new", "login": "ann", "permission": "compute.instances.get", "permissions": []string{"compute.instances.get"}, "public_key": public,
		"kind": "compute.instance", "resource": []proto.Message{vm, &quotav1.Resource{Type: core.CloudKind, Id: w.CloudID}}, "parent": []proto.Message{w.folder()},
		"quota_id": "iam.serviceAccounts.count", "resource_type": core.CloudKind,
		"registrar":     []proto.Message{&pb.Registrar{Service: "kms", ServiceAccountId: target}},
		"revoke_filter": []proto.Message{&iamv1.RevokeFilter{SubjectId: fred}},
		"group_mapping_item_deltas": []proto.Message{&orgv1.GroupMappingItemDelta{
			Action: orgv1.GroupMappingItemDelta_ADD, Item: &orgv1.GroupMappingItem{ExternalGroupId: "staff", InternalGroupId: w.group(t, "mapped")},
		}},
		"member_deltas":         []proto.Message{&orgv1.MemberDelta{Action: orgv1.MemberDelta_ADD, SubjectId: user}},
		"access_binding_deltas": []proto.Message{added("viewer", "userAccount", user), plusBinding("viewer", "userAccount", user)},
	}

	federations, credentials := oidcv1.NewFederationServiceClient(w.conn), workloadv1.NewFederatedCredentialServiceClient(w.conn)
	trusts := harness.Must(federations.Create(w.ctx, &oidcv1.CreateFederationRequest{
		FolderId: w.FolderID, Name: "ci", Issuer: "https://example.com", JwksUrl: "https://example.com/keys", Audiences: []string{"a"},
	}))
	w.fields["workload.federation_id"] = meta[*oidcv1.CreateFederationMetadata](t, trusts).GetFederationId()
	link := harness.Must(credentials.Create(w.ctx, &workloadv1.CreateFederatedCredentialRequest{
		ServiceAccountId: w.newAccount(t, "linked"), FederationId: w.fields["workload.federation_id"].(string), ExternalSubjectId: "job",
	}))
	w.fields["federated_credential_id"] = meta[*workloadv1.CreateFederatedCredentialMetadata](t, link).GetFederatedCredentialId()
	maps.Copy(w.fields, map[string]any{
		"issuer": "https://example.com", "jwks_url": "https://example.com/new", "audiences": []string{"a"}, "external_subject_id": "new",
	})
	return w
}

// table calls every RPC and returns the outcomes as text, with one row per RPC, sorted by name.
func (w *accessWorld) table(t *testing.T) string {
	t.Helper()
	calls, rows := w.calls(t), map[string]string{}
	names := slices.Sorted(maps.Keys(calls))
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(removalOrder(a), removalOrder(b)) })
	for _, name := range names {
		row := fmt.Sprintf("%-92s", name)
		for _, ctx := range w.callers {
			row += fmt.Sprintf(" %-18s", outcomeText(calls[name](ctx)))
		}
		rows[name] = strings.TrimRight(row, " ") + "\n"
	}
	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		out.WriteString(rows[name])
	}
	return out.String()
}

// removalOrder returns the sort key of a method. Methods that remove something sort last.
func removalOrder(method string) int {
	_, name, _ := strings.Cut(method[1:], "/")
	return slices.IndexFunc([]string{"Suspend", "Unregister", "Remove", "Delete"}, func(verb string) bool { return strings.HasPrefix(name, verb) })
}

// outcomeText returns the reason why a caller was rejected. It returns "admitted" if the call got past access
// control, whether it then succeeded or failed for another reason.
func outcomeText(err error) string {
	st := status.Convert(err)
	switch st.Code() {
	case codes.Unauthenticated, codes.PermissionDenied:
		return cmp.Or(reasonOf(st), st.Code().String())
	case codes.Unimplemented, codes.NotFound:
		return st.Code().String()
	}
	return "admitted"
}

// calls returns a function that calls each RPC of the server, keyed by the full method name.
func (w *accessWorld) calls(t *testing.T) map[string]func(ctx context.Context) error {
	t.Helper()
	calls := map[string]func(ctx context.Context) error{}
	guarded := map[string]string{}
	for _, k := range bindingOnlyKinds {
		guarded["yandex.cloud."+k.service] = k.kind
	}
	for _, service := range w.services(t) {
		if kind, ok := guarded[service]; ok {
			id := w.registered(t, kind)
			c := bindingsClient{w.conn, service}
			calls["/"+service+"/ListAccessBindings"] = func(ctx context.Context) error { return errorOf(c.list(ctx, id)) }
			calls["/"+service+"/SetAccessBindings"] = func(ctx context.Context) error { return errorOf(c.set(ctx, id)) }
			calls["/"+service+"/UpdateAccessBindings"] = func(ctx context.Context) error {
				return errorOf(c.update(ctx, id, added("viewer", "userAccount", w.fields["user_id"].(string))))
			}
			continue
		}
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
		if err != nil {
			t.Fatal(service, err)
		}
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			m := methods.Get(i)
			name := "/" + service + "/" + string(m.Name())
			calls[name] = func(ctx context.Context) error { return w.call(t, ctx, name, m) }
		}
	}
	return calls
}

// services returns the names of the services that the server reports.
func (w *accessWorld) services(t *testing.T) []string {
	t.Helper()
	stream := harness.Must(reflectionpb.NewServerReflectionClient(w.conn).ServerReflectionInfo(w.service))
	if err := stream.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}); err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, s := range harness.Must(stream.Recv()).GetListServicesResponse().GetService() {
		names = append(names, s.GetName())
	}
	return names
}

// call sends one request to a method and waits for the first response.
func (w *accessWorld) call(t *testing.T, ctx context.Context, name string, m protoreflect.MethodDescriptor) error {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := w.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, name)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(w.request(t, name, m.Input())); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	if err := stream.RecvMsg(new(emptypb.Empty)); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// request builds a request of type d. It chooses the value of each field by the field's name.
func (w *accessWorld) request(t *testing.T, name string, d protoreflect.MessageDescriptor) proto.Message {
	t.Helper()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}

	m := kind.New()
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		value := w.fields[string(f.Name())]
		switch {
		case strings.Contains(name, ".workload.") && f.Name() == "federation_id":
			value = w.fields["workload.federation_id"]
		case f.Name() == "service" && strings.Contains(name, ".quotamanager."):
			value = "iam"
		case f.Name() == "resource" && strings.HasSuffix(name, "/SetQuotaLimit"):
			value = []proto.Message{w.cloud()}
		case f.Name() == maskName && strings.HasSuffix(name, "AdminService/UpdateRole"):
			value = []proto.Message{mask("permissions")}
		case f.Name() == "scopes" && strings.HasSuffix(name, "/SetAccountScopes"):
			value = []string{"check"}
		case f.Name() == maskName && strings.HasSuffix(name, "AdminService/UpdateResource"):
			value = []proto.Message{mask("service_account_id")}
		case f.Name() == "resource_id":
			value = w.resourceID(name)
		case f.Name() == "federation_id" && strings.HasSuffix(name, "/AddUser"):
			// This AddUser call adds a plain user account, which belongs to no federation.
			value = nil
		}

		switch value := value.(type) {
		case string:
			if f.Kind() == protoreflect.StringKind && !f.IsList() {
				m.Set(f, protoreflect.ValueOfString(value))
			}
		case protoreflect.EnumNumber:
			m.Set(f, protoreflect.ValueOfEnum(value))
		case []string:
			for _, v := range value {
				m.Mutable(f).List().Append(protoreflect.ValueOfString(v))
			}
		case []proto.Message:
			// The field has a different message type in each API, so there are several candidates.
			for _, v := range value {
				if f.Message() == nil || f.Message().FullName() != v.ProtoReflect().Descriptor().FullName() {
					continue
				}
				if f.IsList() {
					m.Mutable(f).List().Append(protoreflect.ValueOfMessage(v.ProtoReflect()))
				} else {
					m.Set(f, protoreflect.ValueOfMessage(v.ProtoReflect()))
				}
			}
		}
	}
	return m.Interface()
}

// resourceID returns the ID of a resource that belongs to the service of an access binding method.
func (w *accessWorld) resourceID(method string) any {
	for service, field := range map[string]string{
		"ServiceAccountService": "service_account_id", "CloudService": "cloud_id", "FolderService": "folder_id",
		"OrganizationService": "organization_id", "GroupService": "group_id",
		"workload.oidc.FederationService": "workload.federation_id",
	} {
		if strings.Contains(method, "."+service+"/") {
			return w.fields[field]
		}
	}
	return nil
}
