package iam

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// Over JSON, each method admits the same callers as over gRPC, and its response matches /openapi.json.
func TestJSON_ServesEveryMethodOfTheOwnAPI(t *testing.T) {
	w := openAccessWorld(t)
	send := func(r *http.Request) (int, []byte) {
		reply := harness.Must(http.DefaultClient.Do(r))
		defer reply.Body.Close()
		return reply.StatusCode, harness.Must(io.ReadAll(reply.Body))
	}
	post := func(path, body string, md metadata.MD) (int, []byte) {
		r := harness.Must(http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+w.conn.Target()+path, strings.NewReader(body)))
		r.Header["Authorization"] = md["authorization"]
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded") // the default of curl -d
		return send(r)
	}

	_, text := send(harness.Must(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+w.conn.Target()+"/openapi.json", nil)))
	doc := harness.Must(openapi3.NewLoader().LoadFromData(text))
	protoregistry.GlobalFiles.RangeFilesByPackage("pemba.iam.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			for j := range f.Services().Get(i).Methods().Len() {
				m := f.Services().Get(i).Methods().Get(j)
				path := "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
				described := doc.Paths.Find(path)
				if described == nil {
					t.Fatalf("%s is not described", path)
				}

				callers := w.callers
				if name := string(m.Name()); !strings.HasPrefix(name, "Get") && !strings.HasPrefix(name, "List") {
					// Skip the last caller, whose call would change data.
					callers = callers[:3]
				}
				for _, ctx := range callers {
					md, _ := metadata.FromOutgoingContext(ctx)
					code, body := post(path, string(harness.Must(protojson.Marshal(w.request(t, path, m.Input())))), md)
					got := struct{ Code string }{"ok"}
					var value any
					if json.Unmarshal(body, &got) != nil || json.Unmarshal(body, &value) != nil {
						t.Fatalf("%s: got %s, want valid JSON", path, body)
					}

					if want := status.Code(w.call(t, ctx, path, m)); !strings.EqualFold(strings.ReplaceAll(got.Code, "_", ""), want.String()) {
						t.Errorf("%s: %s, but gRPC answers %v", path, body, want)
					}

					response := described.Post.Responses.Status(code)
					if response == nil {
						response = described.Post.Responses.Default()
					}
					if err := response.Value.Content.Get("application/json").Schema.Value.VisitJSON(value); err != nil {
						t.Errorf("%s is not as described: %.300v", path, err)
					}
				}
			}
		}
		return true
	})

	md, _ := metadata.FromOutgoingContext(w.service)
	_, rejection := post("/pemba.iam.v1.AccessService/Authorize", `{"resourcePath": ["folder/a"]}`, md)
	if want := `\"resourcePath[0]\" must be an object, not a string`; !strings.Contains(string(rejection), want) {
		t.Errorf("got %s, want an error with %s", rejection, want)
	}

	query := `{"subject": {"type": "serviceAccount", "id": "` + w.AccountID + `"}, "permission": "compute.instances.get",
		"resourcePath": [{"kind": "resource-manager.folder", "id": "` + w.FolderID + `"}]}`
	if code, body := post(pb.AccessService_Authorize_FullMethodName, query, md); code != http.StatusOK || !strings.Contains(string(body), "DECISION_ALLOWED") {
		t.Errorf("got %d %s, want 200 and DECISION_ALLOWED", code, body)
	}
	if code, body := post(pb.AccessService_Authorize_FullMethodName, `{"permision": "x"}`, md); code != http.StatusBadRequest ||
		!strings.Contains(string(body), "permision") {
		t.Errorf("got %d %s, want an error that names the misspelled field", code, body)
	}
}
