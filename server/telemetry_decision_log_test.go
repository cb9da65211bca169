package server

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/iam/credential"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestDecisionLog_CoversEveryAdapter(t *testing.T) {
	const trace = "0af7651916cd43dd8448eb211c80319c"
	key, line, err := NewKey("app")
	if err != nil {
		t.Fatal(err)
	}
	_, public, err := credential.GenerateKey(2048)
	if err != nil {
		t.Fatal(err)
	}

	name := filepath.Join(t.TempDir(), "decisions.log")
	s := open(t, Config{KeysFile: writeFile(t, line), DecisionLog: DecisionLogConfig{File: name}, IAM: IAMConfig{MasterKey: credential.NewMasterKey().Text()}})

	var want []string
	// post sends a request that adds these lines to the log.
	post := func(path, body string, lines ...string) (fields map[string]any) {
		t.Helper()
		r, _ := http.NewRequestWithContext(t.Context(), "POST", "http://"+s.Addr()+path, strings.NewReader(body))
		r.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}, "Traceparent": {"00-" + trace + "-b7ad6b7169203331-00"}}
		reply, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer reply.Body.Close()
		text, _ := io.ReadAll(reply.Body)
		_ = json.Unmarshal(text, &fields)
		want = append(want, lines...)
		return fields
	}

	const (
		doc, ann = `{"type":"doc","id":"a"}`, `{"type":"user","id":"ann"}`
		view     = `"object":` + doc + `,"permission":"view","subject":` + ann
		allowed  = "default doc:a view user:ann allowed"
		native   = "/pemba.v1.PermissionService/"
	)
	post("/pemba.v1.SchemaService/WriteSchema", `{"schema":"definition user {}\ncaveat c(n int) { n > 0 }\ndefinition doc { relation view: user | user with c }"}`)
	post("/pemba.v1.TupleService/Write", `{"updates":[{"operation":"OPERATION_TOUCH","tuple":{"object":`+doc+`,"relation":"view","subject":`+ann+`}}]}`)

	post(native+"Check", `{`+view+`,"context_json":"{\"pin\":\"secret\"}"}`, allowed+" true")
	post(native+"Check", `{`+view+`,"tenant":"none"}`, "none doc:a view user:ann error TENANT_NOT_FOUND")
	post(native+"BatchCheck", `{"items":[{`+view+`},{`+strings.Replace(view, "view", "edit", 1)+`}]}`,
		allowed, "default doc:a edit user:ann error RELATION_NOT_FOUND")
	post(native+"ListPermissions", `{"object":`+doc+`,"subject":`+ann+`}`, "default permissions doc:a user:ann 1")
	post(native+"GetRowFilter", `{"type":"doc","permission":"view","subject":`+ann+`}`, "default filter view user:ann 1")
	post(native+"Explain", `{"check":{`+view+`}}`)
	if got := post(native+"Explain", `{"check":{`+view+`},"decision_time":"2020-01-01T00:00:00Z"}`); got["code"] != "invalid_argument" {
		t.Errorf("a decision time without exactly: %v", got)
	}

	const spice = `"resource":{"objectType":"doc","objectId":"a"},"permission":"view","subject":{"object":{"objectType":"user","objectId":"ann"}}`
	post("/v1/permissions/check", `{`+spice+`}`, allowed)
	post("/v1/permissions/check", `{`+spice+`,"withTracing":true}`, allowed)
	post("/v1/permissions/checkbulk", `{"items":[{`+spice+`},{`+spice+`}]}`, allowed, allowed)
	post("/v1/permissions/resources", `{"resourceObjectType":"doc","permission":"view","subject":{"object":{"objectType":"user","objectId":"ann"}}}`,
		"default objects view user:ann 1")

	const zen = `"resource":` + doc + `,"action":{"name":"view"},"subject":` + ann
	post("/access/v1/evaluation", `{`+zen+`}`, allowed)
	post("/access/v1/evaluations", `{`+zen+`,"evaluations":[{},{"subject":{"type":"user","id":"bob"}}]}`, allowed, "default doc:a view user:bob denied")
	post("/access/v1/search/subject", `{`+zen+`}`, "default subjects doc:a view 1")

	store := fmt.Sprint(post("/stores", `{"name":"shop"}`)["id"])
	const model = `{"schema_version":"1.1","type_definitions":[{"type":"user"},{"type":"doc","relations":{"view":{"this":{}}},
		"metadata":{"relations":{"view":{"directly_related_user_types":[{"type":"user"}]}}}}]}`
	older := fmt.Sprint(post("/stores/"+store+"/authorization-models", model)["authorization_model_id"])
	newest := fmt.Sprint(post("/stores/"+store+"/authorization-models", strings.ReplaceAll(model, "view", "read"))["authorization_model_id"])
	post("/stores/"+store+"/check", `{"tuple_key":{"object":"doc:a","relation":"view","user":"user:*"},"authorization_model_id":"`+older+`"}`,
		store+" "+older+" doc:a view user:* denied")
	post("/stores/"+store+"/batch-check",
		`{"checks":[{"correlation_id":"1","tuple_key":{"object":"doc:a","relation":"read","user":"user:ann"}}],"authorization_model_id":"`+newest+`"}`,
		store+" doc:a read user:ann denied")

	const access, folder = "/pemba.iam.v1.AccessService/", `"resource_path":[{"kind":"resource-manager.folder","id":"f"}]`
	post("/pemba.iam.v1.SetupService/Initialize", fmt.Sprintf(`{"public_key":%q}`, public))
	post(access+"Authorize", `{"anonymous":{},"permission":"viewer",`+folder+`}`, "_iam resource-manager.folder/f viewer system:allUsers denied")
	post(access+"BatchAuthorize", `{"anonymous":{},"actions":[{"permission":"viewer",`+folder+`},{"permission":"editor",`+folder+`}]}`,
		"_iam resource-manager.folder/f viewer system:allUsers denied", "_iam resource-manager.folder/f editor system:allUsers denied")

	c := dial(t, s)
	stream, err := pembav1.NewPermissionServiceClient(c.conn).StreamCheck(c.as(key))
	if err == nil {
		err = stream.Send(&pembav1.StreamCheckRequest{Request: &pembav1.StreamCheckRequest_Check{Check: query}})
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	_ = stream.CloseSend()
	want = append(want, allowed)

	metrics := s.metrics(t)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(name)
	if err != nil || strings.Contains(string(text), key) || strings.Contains(string(text), "secret") {
		t.Errorf("%v:\n%s", err, text)
	}

	var got []string
	decisions := map[any]float64{}
	for line := range strings.Lines(string(text)) {
		var fields map[string]any
		if err := json.Unmarshal([]byte(line), &fields); err != nil || fields["caller"] != "app" || (fields["trace_id"] != trace && len(got) != len(want)-1) {
			t.Errorf("%v: %s", err, line)
		}

		var words []string
		for _, name := range strings.Fields("tenant openfga_model_id list object permission subject decision error_reason count context_omitted") {
			if value, ok := fields[name]; ok {
				words = append(words, fmt.Sprint(value))
			}
		}
		got = append(got, strings.Join(words, " "))
		decisions[fields["decision"]]++
	}

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	for _, d := range []string{"allowed", "denied", "conditional", "error"} {
		if n, ok := metrics[`pemba_checks_total{decision="`+d+`"}`]; !ok || n != decisions[d] {
			t.Errorf("%s: counted %v, logged %v", d, n, decisions[d])
		}
	}
}
