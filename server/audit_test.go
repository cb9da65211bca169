package server

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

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
			calls[r.GetKind().String()+" "+r.GetCaller()+" "+r.GetTenant()+" /"+r.GetRefused().GetMethod()+" "+r.GetRefused().GetReason()] = true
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
	c.about("theirs", k.of["all"], pb.TenantService_CreateTenant_FullMethodName)
	c.about("theirs", k.of["all"], pb.SchemaService_WriteSchema_FullMethodName)
	if _, err := c.send(k.of["all"], export, &pb.ExportRequest{Tenant: "theirs"}); err != nil {
		t.Fatal(err)
	}
	c.ask(k.of["all"], backup)
	for _, method := range c.methods(k.of["all"]) {
		if reason, _ := c.about("theirs", k.of["limited"], method); reason == "UNKNOWN_TENANT" || reason == "TENANT_OUT_OF_SCOPE" {
			tenant := "theirs"
			if strings.HasSuffix(method, "/CreateStore") { // the server would choose the name
				tenant = ""
			}
			want = append(want, "KIND_REFUSED limited "+tenant+" "+method+" TENANT_OUT_OF_SCOPE")
		}
	}
	if len(want) < 20 {
		t.Fatalf("too few methods are refused: %q", want)
	}
	c.about("mine", k.of["limited"], export) // a tenant that is only missing
	calls := c.recordedCalls(k.of["all"])
	for _, call := range want {
		if !calls[call] {
			t.Errorf("no record %q", call)
		}
	}
	if calls["KIND_REFUSED limited mine "+export+" TENANT_OUT_OF_SCOPE"] {
		t.Error("a call for the caller's own tenant is recorded")
	}
}
