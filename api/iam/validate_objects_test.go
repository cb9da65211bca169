package iam

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// An empty object takes 2 or 3 bytes in a request but about 100 bytes in memory. The server must limit
// their number, because it decodes requests before it authenticates the caller.
func TestVendor_RejectsManySmallObjects(t *testing.T) {
	s := openEmpty(t)
	const n, want = 20_000, "more than 13107 objects"
	request := &access.UpdateAccessBindingsRequest{ResourceId: "x"}
	for range n {
		request.AccessBindingDeltas = append(request.AccessBindingDeltas, &access.AccessBindingDelta{})
	}
	if _, err := s.folders.UpdateAccessBindings(deadline(t), request); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
		t.Errorf("gRPC: got %v, want %s", err, want)
	}
	body := `{"accessBindingDeltas": [` + strings.Repeat("{},", n) + `{}]}`
	got, err := http.Post("http://"+s.conn.Target()+"/resource-manager/v1/folders/x:updateAccessBindings", "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer got.Body.Close()
	if text, err := io.ReadAll(got.Body); err != nil || got.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), want) {
		t.Errorf("REST: got %d %.300s, %v, want %s", got.StatusCode, text, err, want)
	}
}
