package authz

import (
	"testing"

	"github.com/pemba-authz/pemba/cluster"
)

// A node that cannot tell whether it lags must not reject a request with a permanent error, because the
// tenant or the schema may have been created in the meantime.
func TestWrite_ErrorsAreRetryableWithoutALeader(t *testing.T) {
	w := newWorld(t).in("shop")
	request := WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:ann")}
	if _, err := w.open().Write(t.Context(), ann, request); reasonOf(t, err) != "TENANT_NOT_FOUND" {
		t.Fatalf("with a leader: %v", err)
	}
	if err := w.cluster.(*cluster.Node).Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := w.open().Write(t.Context(), ann, request); reasonOf(t, err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("write: %v", err)
	}
	if _, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: "definition user {}"}); reasonOf(t, err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("write schema: %v", err)
	}
}
