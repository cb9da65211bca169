package replica

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestCheck_FollowsWrites(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann", "document:b#folder@folder:f", "folder:f#viewer@group:eng#member", "group:eng#member@user:bob")
	r := w.open(Config{})
	check := func(query string, at client.Consistency, want client.Decision) {
		t.Helper()
		a, err := r.Decide(within(t), checkOf(t, query, at))
		if err != nil || a.Decision != want {
			t.Errorf("%s: %v, %v, want %v", query, a.Decision, err, want)
		}
	}
	check("document:a#view@user:ann", client.Any(), client.Allowed)
	check("document:a#view@user:bob", client.Any(), client.Denied)
	check("document:b#view@user:bob", client.Any(), client.Allowed)
	revoked := w.remove("group:eng#member@user:bob")
	awaitToken(t, r, revoked)
	check("document:b#view@user:bob", client.AtLeast(revoked), client.Denied)
	granted := w.touch("document:b#viewer@user:*")
	awaitToken(t, r, granted)
	check("document:b#view@user:bob", client.AtLeast(granted), client.Allowed)
	check("document:b#view@user:bob", client.Exactly(revoked), client.Denied)
	if s := r.Status(); s.Local != 6 || len(s.Remote) != 0 || !s.Ready || s.Err != nil || s.Tuples != 4 || s.Bytes == 0 || s.ConsistencyToken == "" {
		t.Errorf("status %+v", s)
	}
}

func TestCheck_FallsBackToTheCluster(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann", "document:a#viewer@user:eve[adult]", "invoice:i#payer@user:ann")
	r := w.open(Config{Permissions: []string{"document#view"}})
	for _, tc := range []struct {
		query client.Check
		// want is the reason for falling back to the cluster, or empty if the check should be evaluated
		// locally.
		want Reason
	}{
		{checkOf(t, "document:a#view@user:ann", client.Any()), ""},
		{checkOf(t, "document:a#view@user:ann", client.Latest()), "latest"},
		{checkOf(t, "invoice:i#pay@user:ann", client.Any()), "permission"},
		{checkOf(t, "document:a#view@user:ann", client.AtLeast("nonsense")), "error"},
		{checkOf(t, "document:a#view@user:ann", client.AtLeast("")), "error"},
		{checkOf(t, "nothing:a#view@user:ann", client.Any()), "permission"},
		{checkOf(t, "document:a#view@nobody:ann", client.Any()), "error"},
		{client.Check{Tenant: "other"}, "other tenant"},
		{func() client.Check { // servers reject such an expiry
			q, fact := checkOf(t, "document:b#view@user:ann", client.Any()), parse(t, "folder:f#viewer@user:ann")
			fact.ExpireTime = tuple.ExpireAt(time.Time{})
			q.ContextualTuples = []tuple.Tuple{fact}
			return q
		}(), "error"},
		{func() client.Check {
			q := checkOf(t, "document:a#view@user:eve", client.Any())
			q.Context = map[string]any{"age": 20}
			return q
		}(), ""},
	} {
		before := r.Status()
		got, err := r.Decide(within(t), tc.query)
		after := r.Status()

		var why Reason
		for reason, n := range after.Remote {
			if n > before.Remote[reason] {
				why = reason
			}
		}
		if why != tc.want || (why == "" && after.Local != before.Local+1) {
			t.Errorf("%v: asked remotely because of %q, want %q", tc.query, why, tc.want)
		}

		remote, remoteErr := w.Decide(within(t), tc.query)
		got.Steps, got.Reads, remote.Steps, remote.Reads = 0, 0, 0, 0
		got.DecisionTime, got.ConsistencyToken = remote.DecisionTime, remote.ConsistencyToken
		if diff := cmp.Diff(remote, got); diff != "" || text(err) != text(remoteErr) {
			t.Errorf("%v: %s%v, want %v", tc.query, diff, err, remoteErr)
		}
	}
}

// While the replica is stale, Status counts every kind of query under the reason "stale".
func TestStatus_CountsQueriesToAStaleReplica(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann")
	// Once isDeaf is set, the replica's stream receives nothing more.
	var isDeaf atomic.Bool
	deafen := func(ctx context.Context, d *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer,
		options ...grpc.CallOption) (grpc.ClientStream, error) {
		s, err := open(ctx, d, conn, method, options...)
		if err == nil && d.ClientStreams && d.ServerStreams {
			s = deafStream{s, &isDeaf}
		}
		return s, err
	}
	w.Client = w.dial(client.Config{Addrs: []string{w.server.Addr()}, DialOptions: []grpc.DialOption{grpc.WithChainStreamInterceptor(deafen)}})
	r := w.open(Config{MaxStaleness: time.Second})
	isDeaf.Store(true)
	harness.Eventually(t, "the copy is old", func() bool { return r.Status().Age > 1500*time.Millisecond })
	q := checkOf(t, "document:a#view@user:ann", client.Any())
	exactly := checkOf(t, "document:a#view@user:ann", client.Exactly(r.Status().ConsistencyToken)) // its key may have been revoked
	for _, q := range []client.Check{q, exactly} {
		if _, err := r.Decide(within(t), q); err != nil {
			t.Error(err)
		}
	}
	if _, err := r.BatchCheck(within(t),
		[]client.Check{{Object: q.Object, Permission: "view", Subject: q.Subject}}); err != nil {
		t.Error(err)
	}
	texts(r.ListObjects(within(t), client.ObjectQuery{Type: "document", Permission: "view", Subject: q.Subject}))
	if s := r.Status(); s.Remote["stale"] != 4 || s.Ready {
		t.Errorf("status %+v", s)
	}
}

// A deafStream drops all messages that arrive while isDeaf is set.
type deafStream struct {
	grpc.ClientStream
	isDeaf *atomic.Bool
}

func (s deafStream) RecvMsg(m any) error {
	for {
		if err := s.ClientStream.RecvMsg(m); err != nil || !s.isDeaf.Load() {
			return err
		}
	}
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
