package authz

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestSync_QueriesFailWhileItIsOlderThanItsMaxAge(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	first := w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann", "doc:a#banned@user:bob")
	now := time.Now()
	w.opts.Now = func() int64 { return now.UnixNano() }

	request := RegisterSyncRequest{Name: "shop", Shapes: []string{"group#member@user"}, MaxAge: time.Minute - 1}
	_, _, err := w.open().Syncs().Register(ctx, ann, request)
	w.wantReason(err, "INVALID_FIELD")
	request.MaxAge = time.Minute
	registration, _, err := w.open().Syncs().Register(ctx, ann, request)
	w.wantReason(err, "")

	doc, user := tuple.Object{Type: "doc", ID: "a"}, tuple.Subject{Type: "user", ID: "ann"}
	page := harness.Must(w.open().ListObjects(ctx, ListObjectsRequest{Type: "doc", Permission: "view", Subject: user, Limit: 1}))
	harness.NoError(t, page.Each(ctx, func(Listed) bool { return true }))

	want := func(permission, reason string) {
		t.Helper()
		tn, q := w.open(), Query{Object: doc, Permission: permission, Subject: user}
		errorOf := func(_ any, err error) error { return err }
		for _, c := range []Consistency{{Mode: Any}, {Mode: Latest}, {Mode: Exactly, Token: first}} {
			objects := ListObjectsRequest{Type: "doc", Permission: permission, Subject: user, Consistency: c}
			batch := BatchRequest{Queries: []Query{q}, Consistency: c}
			for _, err := range []error{
				errorOf(tn.Check(ctx, CheckRequest{Query: q, Consistency: c})),
				harness.Must(tn.BatchCheck(ctx, batch)).Results[0].Err,
				harness.Must(tn.TraceBatch(ctx, batch, func(Trace) {})).Results[0].Err,
				errorOf(tn.ListObjects(ctx, objects)),
				errorOf(tn.RowFilter(ctx, RowFilterRequest{Type: "doc", Permission: permission, Subject: user, Consistency: c})),
				errorOf(tn.ListSubjects(ctx, ListSubjectsRequest{Object: doc, Permission: permission, Type: "user", Consistency: c})),
				errorOf(tn.Explain(ctx, ExplainRequest{CheckRequest: CheckRequest{Query: q, Consistency: c}})),
				tn.Expand(ctx, ExpandRequest{Object: doc, Permission: permission, Consistency: c}, func(*Expansion) error { return nil }),
				tn.Reviews().Review(ctx, ReviewRequest{WholeTenant: true, Permission: permission, Consistency: c}, func(*Review) error { return nil }),
			} {
				w.wantReason(err, reason)
			}
		}
		if permission == "view" {
			w.wantReason(errorOf(tn.ListObjects(ctx, ListObjectsRequest{Type: "doc", Permission: "view", Subject: user, Cursor: page.Cursor()})), reason)
		}
	}

	now = now.Add(time.Minute)
	want("view", "")
	now = now.Add(time.Second)
	want("view", "SYNC_STALE")
	want("banned", "")

	w.wantReason(w.open().Syncs().Report(ctx, ann, SyncFence{Name: "shop", Registration: registration}, now, nil), "")
	want("view", "")
	now = now.Add(61 * time.Second)
	want("view", "SYNC_STALE")

	w.wantReason(w.open().Syncs().Release(ctx, ann, "shop"), "")
	want("view", "")
}
