package iam

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

const (
	anObject  = `object { type: "iam.resource" id: "resource-manager.folder/f" } permission: "viewer"`
	aSubject  = `subject { type: "iam.serviceAccount" id: "a" }`
	aCheck    = `tenant: "TENANT" ` + anObject + ` ` + aSubject
	aTuple    = `tuple { object { type: "iam.resource" id: "resource-manager.folder/f" } relation: "r.admin" ` + aSubject + ` }`
	allTuples = `filter { type: "iam.resource" }`
)

// tenantCalls has a request for each pemba.v1 method that names a tenant. Each request is valid, so that
// only the choice of tenant can make it fail.
var tenantCalls = map[string]string{
	"PermissionService/Check":           aCheck,
	"PermissionService/BatchCheck":      `tenant: "TENANT" items { ` + anObject + ` ` + aSubject + ` }`,
	"PermissionService/StreamCheck":     `id: 1 check { ` + aCheck + ` }`,
	"PermissionService/ListObjects":     `tenant: "TENANT" type: "iam.resource" permission: "viewer" ` + aSubject,
	"PermissionService/GetRowFilter":    `tenant: "TENANT" type: "iam.resource" permission: "viewer" ` + aSubject,
	"PermissionService/ListSubjects":    `tenant: "TENANT" ` + anObject + ` subject_type: "iam.serviceAccount"`,
	"PermissionService/ListPermissions": `tenant: "TENANT" object { type: "iam.resource" id: "x" } ` + aSubject,
	"PermissionService/Expand":          `tenant: "TENANT" ` + anObject,
	"PermissionService/Explain":         `check { ` + aCheck + ` }`,
	"ReviewService/Review":              `tenant: "TENANT" target { type: "iam.resource" id: "x" }`,
	"ReviewService/PreviewOffboarding":  `tenant: "TENANT" ` + aSubject,
	"ReviewService/Offboard":            `tenant: "TENANT" plan_id: "p" ` + aSubject,
	"SchemaService/WriteSchema":         `tenant: "TENANT" schema: "definition user {}"`,
	"SchemaService/ReadSchema":          `tenant: "TENANT"`,
	"SchemaService/DiffSchema":          `tenant: "TENANT" schema: "definition user {}"`,
	"SchemaService/DiffChecks": `tenant: "TENANT" schema: "definition user {}" checks { item { object { type: "doc" id: "a" } ` +
		`permission: "view" subject { type: "user" id: "ann" } } }`,
	"SchemaService/DescribeSchema":     `tenant: "TENANT"`,
	"SchemaService/ListSchemaVersions": `tenant: "TENANT"`,
	"TenantService/CreateTenant":       `name: "TENANT"`,
	"TenantService/DeleteTenant":       `name: "TENANT"`,
	"TenantService/GetTenantQuota":     `tenant: "TENANT"`,
	"TenantService/SetTenantQuota":     `tenant: "TENANT" unlimited: true`,
	"TupleService/PreviewWrite":        `tenant: "TENANT" updates { operation: OPERATION_TOUCH ` + aTuple + ` }`,
	"ConsoleService/CompleteId":        `tenant: "TENANT"`,
	"TupleService/OrderUpdates":        `tenant: "TENANT" updates { operation: OPERATION_TOUCH ` + aTuple + ` }`,
	"TupleService/ReadChanges":         `tenant: "TENANT" start_token: "pt1_"`,
	"MigrationService/BeginRestore":    `tenant: "TENANT" source: "s"`,
	"MigrationService/FinishRestore":   `tenant: "TENANT" source: "s"`,
	"MigrationService/ImportStore":     `tenant: "TENANT"`,
	"MigrationService/GetMigration":    `tenant: "TENANT"`,
	"MigrationService/WriteMigration":  `tenant: "TENANT" run_id: "r"`,
	"SyncService/RegisterSync":         `tenant: "TENANT" name: "s" shapes: "doc#viewer@user"`,
	"SyncService/ListSyncs":            `tenant: "TENANT"`,
	"SyncService/ReleaseSync":          `tenant: "TENANT" name: "s"`,
	"SyncService/RemoveSync":           `tenant: "TENANT" name: "s"`,
	"SyncService/ReportSync":           `tenant: "TENANT" sync_fence { name: "s" registration_id: "r" }`,
	"SyncService/ResumeSync":           `tenant: "TENANT" name: "s"`,
	"TupleService/Write":               `tenant: "TENANT" updates { operation: OPERATION_TOUCH ` + aTuple + ` }`,
	"TupleService/Read":                `tenant: "TENANT" ` + allTuples,
	"TupleService/DeleteMatching":      `tenant: "TENANT" ` + allTuples,
	"TupleService/DeleteObject":        `tenant: "TENANT" object { type: "iam.serviceAccount" id: "a" }`,
	"TupleService/Import":              `start { tenant: "TENANT" import_id: "i" }`,
	"TupleService/Export":              `tenant: "TENANT"`,
	"TupleService/Watch":               `tenant: "TENANT"`,
	"ReplicationService/ReadIndex":     `tenant: "TENANT"`,
	"ReplicationService/Replicate":     `start { tenant: "TENANT" }`,
}

// namesTenant reports whether a message of type m, or one nested in it, has a field for a tenant.
func namesTenant(m protoreflect.MessageDescriptor, within int) bool {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if f.Name() == "tenant" || (f.Message() != nil && within > 0 && namesTenant(f.Message(), within-1)) {
			return true
		}
	}
	return false
}

// tenantMethods returns the methods of the native APIs whose requests name a tenant, keyed by SERVICE/METHOD.
func tenantMethods() map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	add := func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for k := range service.Methods().Len() {
				m := service.Methods().Get(k)
				if service.Name() != "EchoService" && ((service.Name() == "TenantService" && m.Name() != "ListTenants") || namesTenant(m.Input(), 2)) {
					all[string(service.Name()+"/"+m.Name())] = m
				}
			}
		}
		return true
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("pemba.v1", add)
	protoregistry.GlobalFiles.RangeFilesByPackage("pemba.internalapi.v1", add)
	return all
}

// callTenant calls the method m for a tenant and returns its error or its response as text.
func (s *stage) callTenant(t *testing.T, ctx context.Context, m protoreflect.MethodDescriptor, text, tenant string) string {
	t.Helper()
	name := string(m.Parent().FullName()) + "/" + string(m.Name())
	r, reply := dynamicpb.NewMessage(m.Input()), dynamicpb.NewMessage(m.Output())
	if err := prototext.Unmarshal([]byte(strings.ReplaceAll(text, "TENANT", tenant)), r); err != nil {
		t.Fatal(name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	stream, err := s.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: m.IsStreamingServer(), ClientStreams: m.IsStreamingClient()}, "/"+name)
	if err != nil {
		return codeOf(err)
	}
	if err := stream.SendMsg(r); err != nil && !errors.Is(err, io.EOF) {
		return codeOf(err)
	}
	if err := stream.CloseSend(); err != nil {
		return codeOf(err)
	}
	err = stream.RecvMsg(reply)
	if err == nil || errors.Is(err, io.EOF) {
		// A stream may report its error inside a response message.
		return prototext.Format(reply)
	}
	st := status.Convert(err)
	return st.Code().String() + " " + reasonOf(st)
}

// The IAM keeps its data in a reserved tenant. Every other API must reject reads and writes of that tenant.
func TestEscalation_IntoTheReservedTenant(t *testing.T) {
	w := openStage(t, false)
	const reserved = "TENANT_RESERVED"
	methods := tenantMethods()
	for name, m := range methods {
		// ReadAuditTrail is exempt, because the audit trail covers all tenants.
		if tenantCalls[name] == "" && name != "AuditService/ReadAuditTrail" {
			t.Errorf("%s is not tried", name)
		}
		// An IAM token is not accepted in place of an API key.
		if got := w.callTenant(t, w.ctx, m, tenantCalls[name], core.Tenant); !strings.Contains(got, "Unauthenticated") {
			t.Errorf("%s with an owner's token: got %s, want Unauthenticated", name, got)
		}
	}
	for name, text := range tenantCalls {
		method, _, _ := strings.Cut(name, " ")
		m := methods[method]
		for _, tenant := range []string{core.Tenant, "_other"} {
			if got := w.callTenant(t, w.service, m, text, tenant); !strings.Contains(got, reserved) {
				t.Errorf("%s of %s: got %s, want %s", name, tenant, got, reserved)
			}
		}
		if method == "TupleService/Watch" || method == "ReplicationService/Replicate" {
			// This call would block.
			continue
		}
		if got := w.callTenant(t, w.service, m, text, "default"); strings.Contains(got, reserved) {
			t.Errorf("%s of another tenant: got %s, want anything but %s", name, got, reserved)
		}
	}
	listed := harness.Must(pembav1.NewTenantServiceClient(w.conn).ListTenants(w.service, &pembav1.ListTenantsRequest{}))
	if slices.ContainsFunc(listed.GetTenants(), func(x *pembav1.Tenant) bool { return x.GetName() == core.Tenant }) {
		t.Error("the tenant is listed: ", listed)
	}
	if err := w.whoami(w.ctx); err != nil {
		t.Error(err)
	}
}

// An API key that is limited to some tenants cannot access any other tenant, including the IAM's.
func TestEscalation_IntoAForeignTenant(t *testing.T) {
	w := openStage(t, false)
	ctx := metadata.AppendToOutgoingContext(deadline(t), "authorization", "Bearer "+limitedKey)
	methods := tenantMethods()
	for name, text := range tenantCalls {
		method, _, other := strings.Cut(name, " ")
		if other {
			// This request names a second tenant, which the key may not use either.
			continue
		}
		// The error must be the same whether or not the tenant exists.
		want := "PermissionDenied TENANT_OUT_OF_SCOPE"
		if !slices.Contains([]string{
			"TenantService/CreateTenant", "MigrationService/BeginRestore", "MigrationService/FinishRestore", "MigrationService/ImportStore",
		}, method) {
			want = w.callTenant(t, w.service, methods[method], text, "nowhere")
		}
		for _, tenant := range []string{"default", "nowhere"} {
			if got := w.callTenant(t, ctx, methods[method], text, tenant); strings.ReplaceAll(got, tenant, "nowhere") != want {
				t.Errorf("%s of %s: %s, want %s", name, tenant, got, want)
			}
		}
	}
	_, err := w.access.Authenticate(ctx, &pb.AuthenticateRequest{IamToken: w.token(t, w.key)})
	rejected(t, err, "FailedPrecondition IAM_NOT_INITIALIZED")
}
