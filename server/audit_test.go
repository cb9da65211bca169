package server

import (
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// recordedCalls returns the calls in the audit trail, each as "KIND CALLER TENANT /METHOD REASON".
func (c client) recordedCalls(token string) map[string]bool {
	c.t.Helper()
	calls := map[string]bool{}
	stream, err := pb.NewAuditServiceClient(c.conn).ReadAuditTrail(c.as(token), &pb.ReadAuditTrailRequest{})
	for err == nil {
		var reply *pb.ReadAuditTrailResponse
		reply, err = stream.Recv()
		for _, r := range reply.GetRecords() {
			calls[r.GetKind().String()+" "+r.GetCaller()+" "+r.GetTenant()+" /"+r.GetCall().GetMethod()+" "+r.GetCall().GetErrorReason()] = true
		}
	}
	if !errors.Is(err, io.EOF) {
		c.t.Fatal(err)
	}
	return calls
}

func TestAudit_RecordsExportsBackupsAndCallsForForeignTenants(t *testing.T) {
	k := &keys{file: filepath.Join(t.TempDir(), "keys"), of: map[string]string{}}
	k.add(t, "all")
	k.add(t, "limited", "tenants=mine")
	k.write(t, "")
	c := dial(t, open(t, Config{KeysFile: k.file}))
	const export, backup = pb.TupleService_Export_FullMethodName, pb.ClusterService_Backup_FullMethodName
	want := []string{"KIND_EXPORT all theirs " + export + " ", "KIND_BACKUP all  " + backup + " "}
	c.callForTenant("theirs", k.of["all"], pb.TenantService_CreateTenant_FullMethodName)
	c.callForTenant("theirs", k.of["all"], pb.SchemaService_WriteSchema_FullMethodName)
	if _, err := c.send(k.of["all"], export, &pb.ExportRequest{Tenant: "theirs"}); err != nil {
		t.Fatal(err)
	}
	c.callEmpty(k.of["all"], backup)
	for _, method := range c.methods(k.of["all"]) {
		if reason, _ := c.callForTenant("theirs", k.of["limited"], method); reason == "TENANT_NOT_FOUND" || reason == "TENANT_OUT_OF_SCOPE" {
			tenant := "theirs"
			if strings.HasSuffix(method, "/CreateStore") { // the server would choose the name
				tenant = ""
			}
			want = append(want, "KIND_REJECTED limited "+tenant+" "+method+" TENANT_OUT_OF_SCOPE")
		}
	}
	if len(want) < 20 {
		t.Fatalf("too few methods are refused: %q", want)
	}
	c.callForTenant("mine", k.of["limited"], export) // a tenant that is only missing
	calls := c.recordedCalls(k.of["all"])
	for _, call := range want {
		if !calls[call] {
			t.Errorf("no record %q", call)
		}
	}
	if calls["KIND_REJECTED limited mine "+export+" TENANT_OUT_OF_SCOPE"] {
		t.Error("a call for the caller's own tenant is recorded")
	}
}

func TestAudit_ShowsATenantTheCallsThatLackAScope(t *testing.T) {
	k := &keys{file: filepath.Join(t.TempDir(), "keys"), of: map[string]string{}}
	k.add(t, "all")
	k.add(t, "auditor", "scopes=audit", "tenants=mine")
	k.add(t, "other-auditor", "scopes=audit", "tenants=theirs")
	k.add(t, "limited", "scopes=schema", "tenants=mine")
	k.add(t, "shared", "scopes=backup")
	k.add(t, "json", "scopes=backup")
	k.add(t, "silent", "scopes=backup")
	k.add(t, "reader", "scopes=read")
	k.write(t, "")

	s := open(t, Config{KeysFile: k.file})
	c := dial(t, s)
	for _, tenant := range []string{"mine", "theirs"} {
		c.callForTenant(tenant, k.of["all"], pb.TenantService_CreateTenant_FullMethodName)
	}

	var want []string
	expect := func(caller, method string) {
		want = append(want, "KIND_REJECTED "+caller+" mine "+method+" MISSING_SCOPE")
	}

	// If a key is limited to one tenant, its rejections are attributed to that tenant, unless the request
	// names another.
	for _, method := range c.methods(k.of["all"]) {
		if reason, _ := c.callForTenant("mine", k.of["limited"], method); reason == "MISSING_SCOPE" {
			expect("limited", method)
		}
	}
	if len(want) < 20 {
		t.Fatalf("too few methods are refused: %q", want)
	}

	// For other keys, only the request says which tenant is concerned.
	for _, method := range []string{pb.PermissionService_Check_FullMethodName, pb.TupleService_Import_FullMethodName, pb.TupleService_Watch_FullMethodName} {
		c.callForTenant("mine", k.of["shared"], method)
		expect("shared", method)
	}

	for path, method := range map[string]string{
		pb.TupleService_Write_FullMethodName: pb.TupleService_Write_FullMethodName,
		pb.TupleService_Read_FullMethodName:  pb.TupleService_Read_FullMethodName,
		"/v1/schema/read":                    "/authzed.api.v1.SchemaService/ReadSchema",
		"/stores/mine/check":                 "/openfga.v1.OpenFGAService/Check",
		"/stores/mine/streamed-list-objects": "/openfga.v1.OpenFGAService/StreamedListObjects",
	} {
		body := "{}"
		if path == method {
			body = `{"tenant":"mine"}`
		}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.Addr()+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{"Authorization": {"Bearer " + k.of["json"]}, "Content-Type": {"application/json"}}
		if strings.HasPrefix(path, "/v1/") {
			r.Header.Set("Pemba-Tenant", "mine")
		}

		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		expect("json", method)
	}

	// Here the handler finds that a scope is missing.
	explain := plausibleRequest(t, pb.PermissionService_Explain_FullMethodName[1:], "mine").ProtoReflect()
	explain.Set(explain.Descriptor().Fields().ByName("include_origins"), protoreflect.ValueOfBool(true))
	if _, err := c.send(k.of["reader"], pb.PermissionService_Explain_FullMethodName, explain.Interface()); err == nil {
		t.Error("an explanation with the audit trail has succeeded, want MISSING_SCOPE")
	}
	expect("reader", pb.PermissionService_Explain_FullMethodName)

	calls := c.recordedCalls(k.of["auditor"])
	for _, call := range want {
		if !calls[call] {
			t.Errorf("the auditor sees no record %q", call)
		}
	}
	for call := range c.recordedCalls(k.of["other-auditor"]) {
		if strings.Contains(call, "MISSING_SCOPE") {
			t.Errorf("the auditor of another tenant sees %q", call)
		}
	}

	// A client that sends no message is rejected, too.
	stream, err := pb.NewPermissionServiceClient(c.conn).StreamCheck(c.as(k.of["silent"]))
	if err == nil {
		_, err = stream.Recv()
	}
	if got := infoOf(err).GetReason(); got != "MISSING_SCOPE" {
		t.Errorf("a stream without messages: got %v, want MISSING_SCOPE", err)
	}
}
