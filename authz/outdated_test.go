package authz

import (
	"testing"

	"github.com/pemba-authz/pemba/cluster"
)

// A node that cannot tell whether it lags must not refuse a request with a permanent error, because
// the tenant or the schema may have been created in the meantime.
func TestWrite_ErrorsAreRetryableWithoutALeader(t *testing.T) {
	w := newWorld(t)
	request := WriteRequest{Tenant: "shop", Updates: updates(t, Touch, "doc:a#viewer@user:ann")}
	if _, err := w.Write(t.Context(), ann, request); reasonOf(t, err) != "UNKNOWN_TENANT" {
		t.Fatalf("with a leader: %v", err)
	}
	if err := w.cluster.(*cluster.Node).Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(t.Context(), ann, request); reasonOf(t, err) != "SHUTTING_DOWN" {
		t.Errorf("write: %v", err)
	}
	if _, _, err := w.WriteSchema(t.Context(), ann, WriteSchemaRequest{Tenant: "shop", Source: "definition user {}"}); reasonOf(t, err) != "SHUTTING_DOWN" {
		t.Errorf("write schema: %v", err)
	}
}
