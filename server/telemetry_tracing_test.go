package server

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// A tracedNode traces and logs every request. Whatever must stay out of spans contains the word "secret".
type tracedNode struct {
	*Server
	t     *testing.T
	spans recorded.Spans
	log   harness.Buffer
	// Requests are sent with key. limitedKey allows one request per second.
	key, limitedKey string
	// trace is the trace ID of the last request.
	trace    string
	requests int
}

const tracedPolicy = `schema: |-
  definition user {}
  definition doc {
    relation parent: doc
    relation owner: user
    permission edit = owner
    permission view = owner + parent->view
  }
relationships: |-
  doc:secret#parent@doc:secret2
  doc:secret2#parent@doc:secret3
  doc:secret3#owner@user:secret
`

const (
	tracedDoc, tracedUser = `{"type":"doc","id":"secret"}`, `{"type":"user","id":"secret"}`
	tracedView            = `"object":` + tracedDoc + `,"permission":"view","subject":` + tracedUser
	tracedEdit            = `"object":` + tracedDoc + `,"permission":"edit","subject":` + tracedUser
	permissionsPath       = "/pemba.v1.PermissionService/"
)

func openTraced(t *testing.T) *tracedNode {
	n := &tracedNode{t: t, key: "the-key-of-the-application", limitedKey: "the-key-with-a-rate-limit"}
	_, n.spans = recorded.New(1)
	keys := harness.Must(KeyLine("secret-app", n.key)) + "\n" + harness.Must(KeyLine("secret-limited", n.limitedKey, "rate-limit=1"))
	storage := testnode.NewStorage(t)
	n.Server = harness.Must(Open(t.Context(), Config{
		DataDir: storage.DataDir, Database: DatabaseConfig{URL: storage.DatabaseURL},
		Load: writePolicy(t, tracedPolicy), KeysFile: writeFile(t, keys), IAM: IAMConfig{MasterKey: credential.NewMasterKey().Text()},
		Log: slog.New(slog.NewTextHandler(&n.log, nil)), SlowRequestThreshold: 1, Telemetry: TelemetryConfig{TracerProvider: n.spans.Provider},
	}))
	t.Cleanup(func() { harness.NoError(t, n.Close()) })
	return n
}

// nextHeaders returns the headers for a request in a new, sampled trace.
func (n *tracedNode) nextHeaders() metadata.MD {
	n.requests++
	n.trace = fmt.Sprintf("%032x", n.requests)
	return metadata.Pairs("authorization", "Bearer "+n.key, "traceparent", "00-"+n.trace+"-b7ad6b7169203331-01", "x-request-id", "request-7")
}

func (n *tracedNode) send(method, path, body string) (response map[string]any) {
	r := harness.Must(http.NewRequestWithContext(n.t.Context(), method, "http://"+n.Addr()+path, strings.NewReader(body)))
	r.Header = http.Header(n.nextHeaders())
	r.Header.Set("Content-Type", "application/json")
	reply := harness.Must(http.DefaultClient.Do(r))
	defer reply.Body.Close()
	_ = json.Unmarshal(harness.Must(io.ReadAll(reply.Body)), &response) // fails for streams
	return response
}

func (n *tracedNode) checkOverGRPC(permission string) error {
	_, err := pb.NewPermissionServiceClient(dial(n.t, n.Server).conn).Check(metadata.NewOutgoingContext(n.t.Context(), n.nextHeaders()),
		&pb.CheckRequest{Object: &pb.Object{Type: "doc", Id: "secret"}, Permission: permission, Subject: &pb.Subject{Type: "user", Id: "secret"}})
	return err
}

// wantSpan requires that the last request's span has the given comma-separated KEY=VALUE pairs, and returns the span.
func (n *tracedNode) wantSpan(pairs string) (span map[string]string) {
	n.t.Helper()
	harness.Eventually(n.t, "the request's span has ended", func() bool {
		for _, s := range n.spans.InTrace(n.trace) {
			span = s
		}
		return span["pemba.worked_us"] != ""
	})
	for pair := range strings.SplitSeq(pairs+",pemba.correlation_id=request-7", ",") {
		if key, want, _ := strings.Cut(pair, "="); span[key] != want {
			n.t.Errorf("got %v, want %s", span, pair)
		}
	}
	if all := fmt.Sprint(n.spans.InTrace(n.trace)); strings.Contains(strings.ToLower(all), "secret") || len(all) > 2000 {
		n.t.Errorf("got %s, want short spans without IDs, context or the caller's name", all)
	}
	return span
}

func TestTracing_NamesThePermissionInEveryAPI(t *testing.T) {
	n := openTraced(t)
	store := fmt.Sprint(n.send("POST", "/stores", `{"name":"shop"}`)["id"])
	n.send("POST", "/stores/"+store+"/authorization-models", `{"schema_version":"1.1","type_definitions":[{"type":"user"},
		{"type":"doc","relations":{"view":{"this":{}}},"metadata":{"relations":{"view":{"directly_related_user_types":[{"type":"user"}]}}}}]}`)
	const (
		spiceUser = `"permission":"view","subject":{"object":{"objectType":"user","objectId":"secret"}}`
		spice     = `"resource":{"objectType":"doc","objectId":"secret"},` + spiceUser
		zen       = `"resource":` + tracedDoc + `,"action":{"name":"view"},"subject":` + tracedUser
		fga       = `"tuple_key":{"object":"doc:secret","relation":"view","user":"user:secret"}`
		list      = `"type":"doc","permission":"view","subject":` + tracedUser
	)
	for _, c := range []struct{ path, body, result string }{
		{permissionsPath + "BatchCheck", `"items":[{` + tracedEdit + `},{` + tracedView + `},{` + tracedEdit + `}]`, "allowed,pemba.checks=3"},
		{permissionsPath + "ListPermissions", `"object":{"type":"doc","id":"secret2"},"subject":` + tracedUser, "allowed"},
		{permissionsPath + "Check", tracedView + `,"context_json":"{\"pin\":\"secret\"}"`, "allowed,name=POST " + permissionsPath + "Check"},
		{permissionsPath + "ListObjects", list, "list,pemba.listed=3"},
		{permissionsPath + "GetRowFilter", list, "list"},
		{"/v1/permissions/check", spice, "allowed"},
		{"/v1/permissions/checkbulk", `"items":[{` + spice + `}]`, "allowed"},
		{"/v1/permissions/resources", `"resourceObjectType":"doc",` + spiceUser, "list"},
		{"/access/v1/evaluation", zen, "allowed,name=POST /access/v1/evaluation"},
		{"/access/v1/evaluations", zen + `,"evaluations":[{},{}]`, "allowed"},
		{"/access/v1/search/subject", zen, "list"},
		{"/stores/" + store + "/check", fga, "denied,http.route=/stores/{store_id}/check"},
		{"/stores/" + store + "/batch-check", `"checks":[{"correlation_id":"1",` + fga + `}]`, "denied"},
		{"/stores/" + store + "/list-objects", `"type":"doc","relation":"view","user":"user:secret"`, "list"},
	} {
		tenant := "default"
		if strings.Contains(c.path, store) {
			tenant = store
		}
		n.send("POST", c.path, "{"+c.body+"}")
		n.wantSpan("http.request.method=POST,url.scheme=http,http.response.status_code=200,rpc.system.name=,status=Unset," +
			"pemba.permission=doc#view,pemba.tenant=" + tenant + ",pemba.result=" + c.result)
	}

	_, public, err := credential.GenerateKey(2048)
	harness.NoError(t, err)
	n.send("POST", "/pemba.iam.v1.SetupService/Initialize", fmt.Sprintf(`{"public_key":%q}`, public))
	n.send("POST", "/pemba.iam.v1.AccessService/Authorize",
		`{"anonymous":{},"permission":"viewer","resource_path":[{"kind":"resource-manager.folder","id":"secret"}]}`)
	n.wantSpan("pemba.tenant=_iam,pemba.permission=resource-manager.folder#viewer,pemba.result=denied")
}

func TestTracing_SlowLogLeadsToTheSpan(t *testing.T) {
	n := openTraced(t)
	harness.NoError(t, n.checkOverGRPC("view"))
	reads := n.wantSpan("rpc.system.name=grpc,rpc.method=pemba.v1.PermissionService/Check,rpc.response.status_code=OK")["pemba.reads"]
	want := "tenant=default permission=doc#view result=allowed reads=" + reads + " correlation_id=request-7"
	if reads == "0" || !n.log.Contains(want) || !n.log.Contains("trace_id="+n.trace) {
		t.Errorf("got the log\n%s\nwant %s, with some reads and the trace ID", &n.log, want)
	}
}

func TestTracing_CallersMistakesAreNotServerErrors(t *testing.T) {
	n := openTraced(t)
	for _, permission := range []string{"veiw", "doc:secret", strings.Repeat("é", 5000)} {
		_ = n.checkOverGRPC(permission)
		n.wantSpan("status=Unset,error.type=,rpc.response.status_code=INVALID_ARGUMENT,pemba.result=error")
	}
	n.send("POST", "/pemba.v1.TupleService/Write", `{"preconditions":[{"allowed":{`+tracedEdit+`}}],
		"updates":[{"operation":"OPERATION_TOUCH","tuple":{"object":`+tracedDoc+`,"relation":"owner","subject":`+tracedUser+`}}]}`)
	n.wantSpan("status=Unset,pemba.error_reason=NOT_ALLOWED,pemba.permission=doc#edit")
	n.send("POST", permissionsPath+"Check", "{secret")
	n.wantSpan("status=Unset,http.response.status_code=400")
	n.send("SECRET", "/stores/secret/secret?secret", "")
	n.wantSpan("status=Unset,name=HTTP /stores/,http.request.method=_OTHER")

	n.key = n.limitedKey
	harness.Eventually(t, "a gRPC call is rate limited", func() bool { return n.checkOverGRPC("view") != nil })
	n.wantSpan("status=Unset,pemba.error_reason=RATE_LIMIT_EXCEEDED")
	harness.Eventually(t, "an HTTP request is rate limited", func() bool { return n.send("POST", permissionsPath+"Check", "{"+tracedView+"}")["code"] != nil })
	n.wantSpan("status=Unset,http.response.status_code=429")
}

func TestTracing_NeedsValidCredentials(t *testing.T) {
	n := openTraced(t)
	n.key = "wrong"
	_ = n.checkOverGRPC("view")
	for _, path := range []string{
		"/healthz", "/nothing", "/console/", "/oauth/token", "/iam/v1/tokens", "/iam/v1/keys", "/.well-known/authzen-configuration", permissionsPath + "Check",
	} {
		n.send("GET", path, "")
		n.send("POST", path, "{}")
	}
	harness.NoError(t, n.Close())
	if spans := n.spans.Below("b7ad6b7169203331"); len(spans) > 0 {
		t.Errorf("got the spans %v, want none", spans)
	}
}
