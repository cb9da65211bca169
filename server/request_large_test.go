package server

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A few bytes of a request can decode to a large object. The server must reject such a request before it
// decodes it.
func TestServer_RejectsRequestsOfVeryManyObjects(t *testing.T) {
	const n, want = 300_000, "more than 200000 objects"
	s := open(t, Config{})
	c := pembav1.NewPermissionServiceClient(dial(t, s).conn)
	batch := &pembav1.BatchCheckRequest{Items: slices.Repeat([]*pembav1.BatchCheckItem{{}}, n)}
	if _, err := c.BatchCheck(t.Context(), batch); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("gRPC: %v", err)
	}
	body := `{"items":[{}` + strings.Repeat(",{}", n) + "]}"
	for _, header := range []http.Header{
		{"Content-Type": {"application/json"}},                                  // handled directly
		{"Content-Type": {"application/json"}, "Connect-Timeout-Ms": {"60000"}}, // handled by the vanguard transcoder
		{"Content-Type": {"application/x-protobuf"}},                            // not a type of any protocol, so it counts as JSON
	} {
		r, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+s.Addr()+pembav1.PermissionService_BatchCheck_FullMethodName, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header = header
		reply, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(reply.Body)
		reply.Body.Close()
		if err != nil || reply.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), want) {
			t.Errorf("JSON with %v: %s, %.300s, %v", header, reply.Status, text, err)
		}
	}
}
