package iam

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/api"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/test/harness"
)

var discard = harness.Discard

// completeServices returns the services that pemba implements completely, with their protobuf descriptors.
func completeServices(t *testing.T) map[*grpc.ServiceDesc]protoreflect.ServiceDescriptor {
	t.Helper()
	out := map[*grpc.ServiceDesc]protoreflect.ServiceDescriptor{}
	for _, m := range Vendor(Config{Log: discard}) {
		if isBindingOnly(m.Desc.ServiceName) {
			continue
		}
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(m.Desc.ServiceName))
		if err != nil {
			t.Fatal(err)
		}
		out[m.Desc] = d.(protoreflect.ServiceDescriptor)
	}
	return out
}

func TestVendor_ServesEveryMethodOfItsServices(t *testing.T) {
	services := completeServices(t)
	if len(services) != 23 {
		t.Errorf("%d services are served whole, want 23", len(services))
	}
	for desc, d := range services {
		var want, got []string
		for i := range d.Methods().Len() {
			want = append(want, string(d.Methods().Get(i).Name()))
		}
		for _, m := range desc.Methods {
			got = append(got, m.MethodName)
		}
		slices.Sort(want)
		slices.Sort(got)
		if diff := cmp.Diff(want, got); diff != "" || desc.Metadata != d.ParentFile().Path() {
			t.Errorf("%s in %s (-want +got):\n%s", desc.ServiceName, desc.Metadata, diff)
		}
	}
}

func TestVendor_MethodsTakeTheRequestsOfTheirDefinitions(t *testing.T) {
	stop := errors.New("decoded")
	for desc, d := range completeServices(t) {
		for _, m := range desc.Methods {
			var request proto.Message
			_, _ = m.Handler(nil, context.Background(), func(v any) error {
				request = v.(proto.Message)
				return stop
			}, nil)
			want := d.Methods().ByName(protoreflect.Name(m.MethodName)).Input().FullName()
			// request is nil for a method that is not implemented, because it decodes nothing.
			if request != nil && request.ProtoReflect().Descriptor().FullName() != want {
				t.Errorf("%s/%s takes %T, want %s", desc.ServiceName, m.MethodName, request, want)
			}
		}
	}
}

// kindsOfOperations lists the methods whose operation kind cannot be derived from the method's name.
var kindsOfOperations = map[string]string{
	"GroupMappingService.UpdateItems": "UpdateGroupMappingItems",
	"UserService.DeleteMembership":    "DeleteMembership", "GroupService.UpdateMembers": "UpdateGroupMembers",
	"FederationService.AddUserAccounts": "AddFederatedUserAccounts", "FederationService.DeleteUserAccounts": "DeleteFederatedUserAccounts",
	"FederationService.SuspendUserAccounts": "SuspendFederatedUserAccounts", "FederationService.ReactivateUserAccounts": "ReactivateFederatedUserAccounts",
}

// kindOfOperation returns the kind that package core gives to the operations of the method m.
func kindOfOperation(m protoreflect.MethodDescriptor) string {
	service := string(m.Parent().Name())
	if strings.Contains(string(m.FullName()), ".workload.oidc.") && !strings.HasSuffix(string(m.Name()), "AccessBindings") {
		// Two services are named FederationService, so the kinds of this one have a longer suffix.
		return string(m.Name()) + "WorkloadFederation"
	}
	if kind, ok := kindsOfOperations[service+"."+string(m.Name())]; ok {
		return kind
	}
	if strings.HasSuffix(string(m.Name()), "AccessBindings") {
		return string(m.Name())
	}
	return string(m.Name()) + strings.TrimSuffix(service, "Service")
}

func TestOutcomes_AreWhatMethodsDeclare(t *testing.T) {
	// DeleteOrganization belongs to AdminService, not to Yandex Cloud's API.
	checked := map[string]bool{"DeleteOrganization": true}
	for _, d := range completeServices(t) {
		for i := range d.Methods().Len() {
			m := d.Methods().Get(i)
			declared, _ := proto.GetExtension(m.Options(), api.E_Operation).(*api.Operation)
			kind := kindOfOperation(m)
			if declared == nil || outcomes[kind] == nil {
				continue
			}
			checked[kind] = true
			op := fullOperation(kind)
			op.Resource.Kind = wholeServices[strings.TrimPrefix(string(d.FullName()), "yandex.cloud.")]
			got, err := protoOperation(op)
			if err != nil {
				t.Fatal(err)
			}
			if name := got.GetMetadata().MessageName(); !resolves(m, declared.GetMetadata(), name) {
				t.Errorf("%s: metadata is %s, want %s", m.FullName(), name, declared.GetMetadata())
			}
			if name := got.GetResponse().MessageName(); !resolves(m, declared.GetResponse(), name) {
				t.Errorf("%s: response is %s, want %s", m.FullName(), name, declared.GetResponse())
			}
		}
	}
	if len(checked) != len(outcomes) {
		t.Errorf("%d kinds of operations were looked at, the table has %d", len(checked), len(outcomes))
	}
}

// resolves reports whether the type name given, from an option of m, refers to the type full. The name
// may be relative to the package of m or to any enclosing package.
func resolves(m protoreflect.MethodDescriptor, given string, full protoreflect.FullName) bool {
	for scope := m.ParentFile().Package(); scope != ""; scope = scope.Parent() {
		if full == scope+"."+protoreflect.FullName(given) {
			return true
		}
	}
	return full == protoreflect.FullName(given)
}

func fullOperation(kind string) *core.Operation {
	return &core.Operation{
		ID: "op", Kind: kind, Done: true, Resource: core.Resource{ID: "an-id"}, Account: &core.Account{}, Folder: &core.Folder{},
		Cloud: &core.Cloud{}, Organization: &core.Organization{}, Group: &core.Group{}, User: &core.User{}, Federation: &core.Federation{},
		Key: &core.Key{}, APIKey: &core.APIKey{}, AccessKey: &core.AccessKey{}, DeleteAfter: 1,
		WorkloadFederation: &core.WorkloadFederation{}, FederatedCredential: &core.FederatedCredential{}, GroupMapping: &core.GroupMapping{},
	}
}

func TestOperation_WaitingHasNoResponse(t *testing.T) {
	op := fullOperation("DeleteFolder")
	op.Done = false
	got, err := protoOperation(op)
	if err != nil || got.GetDone() || got.GetResult() != nil || got.GetMetadata() == nil {
		t.Errorf("got %v, %v, want an unfinished operation with metadata", got, err)
	}
}

func TestProtoOperation_NativeMethodHasNoMetadata(t *testing.T) {
	got, err := protoOperation(fullOperation("RegisterResource"))
	if _, ok := got.GetResult().(*operation.Operation_Response); err != nil || !ok || got.GetMetadata() != nil {
		t.Errorf("got %v, %v, want a response without metadata", got, err)
	}
}
