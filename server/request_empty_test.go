package server

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestJSON_RejectsEmptyAndIgnoredInput(t *testing.T) {
	s := open(t, Config{})
	for _, c := range []struct{ path, body, want string }{
		{"v1.SchemaService/WriteSchema", `{"tenant": "", "schema": "definition user {}"}`, `empty field \"tenant\"`},
		{"v1.SchemaService/WriteSchema", `{"if_unchanged_since": "", "schema": "definition user {}"}`, `empty field \"if_unchanged_since\"`},
		{"v1.SchemaService/WriteSchema?tenant=acme", `{"schema": "definition user {}"}`, "query parameters"},
		{"v1.PermissionService/Explain", `{"check": {"tenant": ""}}`, `empty field \"tenant\"`},
		{"v1.TupleService/Read", `{"filter": {"type": "doc", "subject": {"type": "user", "id": ""}}}`, `empty field \"id\"`},
		{"v1.TupleService/Read", `{"filter": {"type": "doc", "ids": []}}`, `empty field \"ids\"`},
		{"v1.TupleService/DeleteMatching", `{"filter": {"type": "doc", "id": "a", "relations": []}}`, `empty field \"relations\"`},
		{"v1.SyncService/ReleaseSync", `{"name": "shop", "shapes": []}`, `empty field \"shapes\"`},
		{"v1.TupleService/Write", `{"preconditions": [{"tuplesExist": {"type": "doc", "id": ""}}]}`, `empty field \"id\"`},
		{"v1.TupleService/Export?tenant=acme", `{}`, "query parameters"},
		{"internalapi.v1.MigrationService/WriteMigration", `{"tenant": "", "run_id": "a"}`, `empty field \"tenant\"`},
		{"internalapi.v1.ConsoleService/CompleteId", `{"tenant": ""}`, `empty field \"tenant\"`},
		{"internalapi.v1.EchoService/Echo", `{}`, "PATH_NOT_FOUND"}, // only over gRPC
		{"v1.TenantService/ListTenants", `{"pageToken": ""}`, `"default"`},
	} {
		reply, err := http.Post("http://"+s.Addr()+"/pemba."+c.path, "application/json", strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(reply.Body)
		reply.Body.Close()
		if !strings.Contains(string(text), c.want) {
			t.Errorf("%s %s: %s", c.path, c.body, text)
		}
	}
}

// A newer client may send a field that narrows a request, so the server must not ignore unknown fields.
func TestGRPC_RejectsUnknownFields(t *testing.T) {
	c := dial(t, open(t, Config{}))
	object, filter := &pb.Object{Type: "doc", Id: "a"}, &pb.TupleFilter{Type: "doc"}
	create, restore := &pb.CreateTenantRequest{Name: "acme"}, &internalpb.BeginRestoreRequest{Tenant: "acme"}
	for _, m := range []proto.Message{object, filter, create, restore} {
		m.ProtoReflect().SetUnknown([]byte{0xf8, 0x3f, 1}) // field 1023
	}
	for method, request := range map[string]proto.Message{
		pb.PermissionService_Check_FullMethodName:               &pb.CheckRequest{Object: object},
		pb.TupleService_DeleteMatching_FullMethodName:           &pb.DeleteMatchingRequest{Filter: filter},
		pb.TenantService_CreateTenant_FullMethodName:            create,
		internalpb.MigrationService_BeginRestore_FullMethodName: restore,
	} {
		if _, err := c.send("", method, request); infoOf(err).GetMetadata()["detail"] != "unknown_field" {
			t.Errorf("%s: got %v, want an error about an unknown field", method, err)
		}
	}
}
