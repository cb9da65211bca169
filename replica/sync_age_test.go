package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestReplica_RejectsQueriesOnAStaleSync(t *testing.T) {
	w := newWorld(t, "document:a#viewer@user:ann")
	shapes := []tuple.Shape{{Type: "document", Relation: "banned", SubjectType: "user"}}
	fence := harness.Must(syncclient.New(w.Client).Register(within(t), syncclient.RegisterRequest{Name: "shop", Shapes: shapes, MaxAge: time.Hour}))
	r := w.open(Config{})
	isRejected := func(query string) bool {
		_, err := r.Decide(within(t), checkOf(t, query, client.Consistency{}))
		e, ok := errors.AsType[*client.Error](err)
		return ok && e.Reason == client.ReasonSyncStale
	}
	const view = "document:a#view@user:ann"
	if isRejected(view) {
		t.Error("got a refusal while the sync is current, want an answer")
	}
	harness.NoError(t, syncclient.New(w.Client).Report(within(t), syncclient.Report{Fence: fence, CaughtUpTime: time.Now().Add(-2 * time.Hour)}))
	harness.Eventually(t, "the refusal", func() bool { return isRejected(view) })
	if isRejected("document:a#viewer@user:ann") {
		t.Error("got a refusal for a relation that does not depend on the sync, want an answer")
	}
	harness.NoError(t, syncclient.New(w.Client).Release(within(t), "", "shop"))
	if isRejected(view) {
		t.Error("got a refusal after the release, want an answer")
	}
}
