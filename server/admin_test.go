package server

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"

	"github.com/pemba-authz/pemba/test/testcerts"
)

// get sends a GET request to the server's admin listener and returns the status and the body.
func (s *Server) get(t *testing.T, path string) (int, string) {
	t.Helper()
	reply, err := http.Get("http://" + s.AdminAddr() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Fatal(err)
	}
	return reply.StatusCode, string(text)
}

// metrics returns the value of each series.
func (s *Server) metrics(t *testing.T) map[string]float64 {
	t.Helper()
	status, text := s.get(t, "/metrics")
	if status != http.StatusOK {
		t.Fatalf("status %d: %s", status, text)
	}
	values := map[string]float64{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if at := strings.LastIndexByte(line, ' '); at > 0 && line[0] != '#' {
			value, err := strconv.ParseFloat(line[at+1:], 64)
			if err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			values[line[:at]] = value
		}
	}
	return values
}

// sendSampleRequests makes three checks, of which one fails, and a write.
func (s *Server) sendSampleRequests(t *testing.T) {
	t.Helper()
	conn, err := grpc.NewClient(s.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	schema := &pb.WriteSchemaRequest{Schema: "definition user {}\ndefinition doc { relation viewer: user }"}
	if _, err := pb.NewSchemaServiceClient(conn).WriteSchema(t.Context(), schema); err != nil {
		t.Fatal(err)
	}
	object, annabelle := &pb.Object{Type: "doc", Id: "a"}, &pb.Subject{Type: "user", Id: "annabelle"}
	viewer := &pb.Update{Operation: pb.Update_OPERATION_TOUCH, Tuple: &pb.Tuple{Object: object, Relation: "viewer", Subject: annabelle}}
	if _, err := pb.NewTupleServiceClient(conn).Write(t.Context(), &pb.WriteRequest{Updates: []*pb.Update{viewer}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		objectType, user string
		want             pb.Decision
	}{
		{"doc", "annabelle", pb.Decision_DECISION_ALLOWED},
		{"doc", "bob", pb.Decision_DECISION_DENIED},
		{"dok", "bob", pb.Decision_DECISION_UNSPECIFIED},
	} {
		reply, err := pb.NewPermissionServiceClient(conn).Check(t.Context(), &pb.CheckRequest{
			Object: &pb.Object{Type: c.objectType, Id: "a"}, Permission: "viewer", Subject: &pb.Subject{Type: "user", Id: c.user},
		})
		if reply.GetDecision() != c.want || (err != nil) != (c.want == pb.Decision_DECISION_UNSPECIFIED) {
			t.Fatalf("%+v: %v, %v", c, reply, err)
		}
	}
}

func TestMetrics_HaveDocumentedNamesAndValues(t *testing.T) {
	ca := testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	s := open(t, Config{})
	s.sendSampleRequests(t)
	got := s.metrics(t)

	const check = `method="Check",service="pemba.v1.PermissionService"`
	for series, want := range map[string]float64{
		`pemba_requests_total{code="OK",` + check + `}`:                                         2,
		`pemba_requests_total{code="InvalidArgument",` + check + `}`:                            1,
		`pemba_requests_in_flight{` + check + `}`:                                               0,
		`pemba_request_duration_seconds_count{` + check + `}`:                                   3,
		`pemba_request_duration_seconds_bucket{` + check + `,le="+Inf"}`:                        3,
		`pemba_requests_total{code="OK",method="Write",service="pemba.v1.TupleService"}`:        1,
		`pemba_requests_total{code="OK",method="WriteSchema",service="pemba.v1.SchemaService"}`: 1,
		`pemba_raft_state{state="leader"}`:                                                      1,
		`pemba_raft_state{state="follower"}`:                                                    0,
		`pemba_raft_members{voter="true"}`:                                                      1,
		`pemba_raft_unapplied_entries`:                                                          0,
		`pemba_raft_last_contact_age_seconds`:                                                   0,
		`pemba_raft_snapshot_index`:                                                             0,
		`pemba_ready`:                                                                           1,
		`pemba_store_tuples`:                                                                    1,
		`pemba_store_tenants`:                                                                   1,
		`pemba_store_max_tenant_usage_ratio{tenant="default"}`:                                  1. / (1<<30 - 1<<24),
		`pemba_evaluations_total`:                                                               2,
		`pemba_cache_lookups_total{result="hit"}`:                                               0,
		`pemba_limit_usage{limit="streams",pool="clients"}`:                                     0,
		`pemba_limit_max{limit="reads",pool="clients"}`:                                         96,
		`pemba_limit_top_usage{caller="",limit="streams",owner="server"}`:                       0,
	} {
		if value, ok := got[series]; !ok || value != want {
			t.Errorf("%s is %v (%v), want %v", series, value, ok, want)
		}
	}

	for _, series := range []string{
		"pemba_raft_term", "pemba_raft_commit_index", "pemba_raft_last_log_index", "pemba_raft_log_bytes", "pemba_disk_free_bytes", "pemba_memory_limit_bytes",
		"pemba_disk_sync_duration_seconds_count", "pemba_disk_sync_duration_seconds_sum",
		"pemba_store_applied_revision", "pemba_evaluation_steps_total", "go_goroutines", "process_start_time_seconds",
		`pemba_request_duration_seconds_sum{` + check + `}`,
	} {
		if got[series] <= 0 {
			t.Errorf("%s is %v", series, got[series])
		}
	}

	secured := open(t, Config{TLSCert: cert, TLSKey: key})
	if got := secured.metrics(t)[`pemba_tls_certificate_expiry_timestamp_seconds{port="client"}`]; got <= 0 {
		t.Errorf("the certificate expires at %v", got)
	}
}

func TestAdmin_ServesProbesAndProfiles(t *testing.T) {
	s := open(t, Config{})
	for path, want := range map[string]string{
		"/healthz": "ok\n", "/readyz": "ok\n", "/debug/pprof/": "goroutine", "/debug/pprof/goroutine?debug=1": "goroutine profile",
	} {
		if status, text := s.get(t, path); status != http.StatusOK || !strings.Contains(text, want) {
			t.Errorf("%s: status %d, %s", path, status, text)
		}
	}
}

// adminLog sends the address of the admin port when a node logs it.
type adminLog struct {
	slog.Handler
	addr chan string
}

func (adminLog) Enabled(context.Context, slog.Level) bool { return true }

func (l adminLog) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "serving metrics and probes" {
		r.Attrs(func(a slog.Attr) bool { l.addr <- a.Value.String(); return false })
	}
	return nil
}

// The readiness probe says why a node is not ready, so that operators need not read its log.
func TestAdmin_ReadinessSaysWhyANodeCannotJoin(t *testing.T) {
	l := adminLog{slog.DiscardHandler, make(chan string, 1)}
	ctx, cancel := context.WithCancel(t.Context())
	opened := make(chan error)
	go func() {
		_, err := Open(ctx, Config{
			DataDir: t.TempDir(), Log: slog.New(l), Telemetry: TelemetryConfig{AdminAddr: "127.0.0.1:0"},
			Cluster: ClusterConfig{RaftAddr: "127.0.0.1:0", Join: []string{"127.0.0.1:1"}},
		})
		opened <- err
	}()
	defer func() {
		cancel()
		if err := <-opened; err == nil {
			t.Error("the node has joined")
		}
	}()
	s := &Server{adminAddr: <-l.addr}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	text := ""
	for end := time.Now().Add(time.Minute); time.Now().Before(end); <-tick.C {
		_, text = s.get(t, "/readyz")
		if strings.Contains(text, "connection refused") {
			return
		}
	}
	t.Error(text)
}

// Metrics and probes must accept any Host header, because Prometheus and Kubernetes use the node's
// names and addresses.
func TestAdmin_OnlyProfilesDependOnTheHost(t *testing.T) {
	s := open(t, Config{})
	for path, want := range map[string]int{
		"/metrics": 200, "/healthz": 200, "/readyz": 200,
		"/debug/pprof/": 403, "/debug/pprof/heap": 403, "/debug/pprof/cmdline": 403,
		"/debug/pprof/profile": 403, "/debug/pprof/symbol": 403, "/debug/pprof/trace": 403,
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.AdminAddr()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = "pemba-0.pemba:9464"
		reply, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()
		if reply.StatusCode != want {
			t.Errorf("%s: status %d, want %d", path, reply.StatusCode, want)
		}
	}
}

func TestAdmin_ProfilesAreForThisMachine(t *testing.T) {
	h := loopbackOnly(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "profile") })
	for _, c := range []struct {
		from, host string
		want       int
	}{
		{"127.0.0.1:1", "127.0.0.1:9464", 200},
		{"127.0.0.1:1", "127.1.2.3", 200},
		{"127.0.0.1:1", "localhost:6060", 200},
		{"127.0.0.1:1", "localhost", 200},
		{"[::1]:1", "[::1]:9464", 200},
		{"[::1]:1", "[::1]", 200},
		{"192.0.2.1:1", "localhost:9464", 403},
		{"", "localhost:9464", 403},
		{"127.0.0.1:1", "rebound.example:9464", 403},
		{"127.0.0.1:1", "localhost.example", 403},
		{"127.0.0.1:1", "127.0.0.1.example:9464", 403},
		{"127.0.0.1:1", "192.0.2.1:9464", 403},
		{"127.0.0.1:1", "", 403},
	} {
		w := httptest.NewRecorder()
		h(w, &http.Request{RemoteAddr: c.from, Host: c.host})
		if w.Code != c.want {
			t.Errorf("from %q to %q: status %d, want %d", c.from, c.host, w.Code, c.want)
		}
	}
}

func TestAdmin_OnlyAnExplicitAddressMustBeFree(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for _, optional := range []bool{true, false} {
		c := TelemetryConfig{AdminAddr: other.Addr().String(), AdminOptional: optional}
		if l, err := c.listenAdmin(discard); l != nil || (err == nil) != optional {
			t.Errorf("optional %v: %v, %v", optional, l, err)
		}
	}
	if l, err := (&TelemetryConfig{}).listenAdmin(discard); l != nil || err != nil {
		t.Errorf("off: %v, %v", l, err)
	}
}
