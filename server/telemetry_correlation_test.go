package server

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/iam/credential"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// postWithID sends JSON with a correlation ID, unless id is empty, and returns the IDs of the response.
func postWithID(t *testing.T, s *Server, key, path, body, id string) []string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+s.Addr()+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
	if id != "" {
		r.Header.Set("X-Request-Id", id)
	}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	return reply.Header.Values("X-Request-Id")
}

func TestCorrelationID_IsWhereTheOriginalHasIt(t *testing.T) {
	s := open(t, Config{IAM: IAMConfig{MasterKey: credential.NewMasterKey().Text()}})
	c := dial(t, s)
	for _, test := range []struct{ method, ifSent, ifCreated string }{
		{"/pemba.v1.PermissionService/Check", "trailer", ""},
		{"/pemba.v1.TupleService/Write", "trailer", "trailer"},
		{"/authzed.api.v1.PermissionsService/CheckPermission", "trailer", ""},
		{"/authzed.api.v1.PermissionsService/ReadRelationships", "trailer", "trailer"},
		{"/openfga.v1.OpenFGAService/Check", "header", ""},
		{"/openfga.v1.OpenFGAService/Write", "header", "header"},
		{"/authzen.v1.AuthZenService/Evaluation", "header", ""},
		{"/yandex.cloud.iam.v1.ServiceAccountService/Get", "header", "header"},
		{"/pemba.iam.v1.AccessService/Authorize", "trailer", ""},
	} {
		for sent, want := range map[string]string{"order-4711": test.ifSent, "": test.ifCreated, "two words": test.ifCreated} {
			var header, trailer metadata.MD
			ctx := metadata.AppendToOutgoingContext(c.as(""), "x-request-id", sent)
			err := c.conn.Invoke(ctx, test.method, &emptypb.Empty{}, &emptypb.Empty{}, grpc.Header(&header), grpc.Trailer(&trailer))
			ids := slices.Concat(header["x-request-id"], trailer["x-request-id"])
			got := strings.Repeat("header", len(header["x-request-id"])) + strings.Repeat("trailer", len(trailer["x-request-id"]))
			if got != want || (want != "" && (ids[0] == sent) != (sent == "order-4711")) {
				t.Errorf("%s with the ID %q: got %q in %q, want a valid ID in %q", test.method, sent, ids, got, want)
			}
			for _, detail := range status.Convert(err).Details() {
				if info, ok := detail.(*errdetails.RequestInfo); ok && want != "" && !slices.Contains(ids, info.GetRequestId()) {
					t.Errorf("%s: got the ID %q in the error, want %q", test.method, info.GetRequestId(), ids)
				}
			}
		}
	}
	for _, path := range []string{
		"/pemba.v1.PermissionService/Check", "/pemba.v1.TupleService/Export", "/v1/permissions/check", "/v1/relationships/read", "/stores",
		"/access/v1/evaluation", "/iam/v1/serviceAccounts", "/iam/v1/nothing", "/oauth/token",
	} {
		if got := postWithID(t, s, "", path, "{}", "order-4711"); !slices.Equal(got, []string{"order-4711"}) {
			t.Errorf("%s: got %q, want order-4711", path, got)
		}
		if got := postWithID(t, s, "", path, "{}", ""); len(got) != 1 || len(got[0]) != 32 {
			t.Errorf("%s: got %q, want one ID that the server has created", path, got)
		}
	}
}

// loggedIDs returns the correlation IDs in a file of JSON lines.
func loggedIDs(t *testing.T, name string) (ids []string) {
	t.Helper()
	text := harness.ReadFile(t, name)
	for line := range strings.Lines(text) {
		var fields struct {
			ID string `json:"correlation_id"`
		}
		if err := json.Unmarshal([]byte(line), &fields); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		if fields.ID != "" {
			ids = append(ids, fields.ID)
		}
	}
	return ids
}

// auditedIDs returns the correlation IDs in the audit trail, once it has the given number of them.
func auditedIDs(t *testing.T, c client, key string, count int) (ids []string) {
	t.Helper()
	stream, err := pembav1.NewAuditServiceClient(c.conn).ReadAuditTrail(c.as(key), &pembav1.ReadAuditTrailRequest{Follow: true})
	for err == nil && len(ids) < count {
		var page *pembav1.ReadAuditTrailResponse
		page, err = stream.Recv()
		for _, r := range page.GetRecords() {
			if r.GetCorrelationId() != "" {
				ids = append(ids, r.GetCorrelationId())
			}
		}
	}
	if err != nil {
		t.Fatalf("got %v after %q, want %d IDs", err, ids, count)
	}
	return ids
}

func TestCorrelationID_IsReturnedAndLogged(t *testing.T) {
	key, line, err := NewKey("app")
	if err != nil {
		t.Fatal(err)
	}

	decisions := filepath.Join(t.TempDir(), "decisions")
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	s, err := Open(t.Context(), Config{
		DataDir: t.TempDir(), KeysFile: writeFile(t, line), DecisionLog: DecisionLogConfig{File: decisions},
		Log: slog.New(slog.NewJSONHandler(log, nil)), SlowRequestThreshold: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	const (
		object  = `{"objectType":"doc","objectId":"a"}`
		subject = `"subject":{"object":{"objectType":"user","objectId":"%s"}}`
		write   = `{"updates":[{"operation":"OPERATION_CREATE","relationship":{"resource":` + object + `,"relation":"view",` + subject + `}}]}`
		check   = `{"resource":` + object + `,"permission":"view",` + subject + `}`
		forged  = `x","caller":"root\`
	)
	changes := slices.Concat(
		postWithID(t, s, key, "/v1/schema/write", `{"schema":"definition user {}\ndefinition doc { relation view: user }"}`, ""),
		postWithID(t, s, key, "/v1/relationships/write", fmt.Sprintf(write, "ann"), forged),
		// A second write with the same correlation ID is not a retry.
		postWithID(t, s, key, "/v1/relationships/write", fmt.Sprintf(write, "bob"), forged),
		postWithID(t, s, "wrong", "/v1/relationships/write", fmt.Sprintf(write, "eve"), "refused-1"),
	)

	var checks []string
	for _, id := range []string{forged, "", strings.Repeat("x", 129), "tab\tinside", "\u202eevil"} {
		checks = append(checks, postWithID(t, s, key, "/v1/permissions/check", fmt.Sprintf(check, "ann"), id)...)
		if got := checks[len(checks)-1]; (id == forged && got != id) || (id != forged && len(got) != 32) {
			t.Errorf("the ID %q: got %q, want it only if it is valid, and otherwise a new one", id, got)
		}
	}

	audited := auditedIDs(t, dial(t, s), key, len(changes))
	if got, want := slices.Sorted(slices.Values(audited)), slices.Sorted(slices.Values(changes)); !slices.Equal(got, want) {
		t.Errorf("the audit trail: got %q, want %q", got, want)
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if got := loggedIDs(t, decisions); !slices.Equal(got, checks) {
		t.Errorf("the decision log: got %q, want %q", got, checks)
	}

	slow := loggedIDs(t, log.Name())
	for _, id := range checks {
		if !slices.Contains(slow, id) {
			t.Errorf("the log of slow requests: got %q, want %q among them", slow, id)
		}
	}
}
