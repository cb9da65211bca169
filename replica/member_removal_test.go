package replica

import (
	"log/slog"
	"testing"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// The removed node may have had wrong data, and nobody knows which replicas have copied it.
func TestReplica_LoadsAgainAfterAMemberIsRemoved(t *testing.T) {
	t.Parallel()
	const tuple = "document:a#viewer@user:ann"
	w := newWorldWith(t, server.Config{Cluster: server.ClusterConfig{RaftAddr: "127.0.0.1:0"}}, "", tuple)
	other, err := server.Open(within(t), server.Config{
		DataDir: t.TempDir(), NodeID: "n2", Log: slog.New(slog.DiscardHandler),
		Cluster: server.ClusterConfig{RaftAddr: "127.0.0.1:0", Join: []string{w.server.Addr()}, Nonvoter: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	r := w.open(Config{})
	copied := r.follower.Replica()
	if _, err := pb.NewClusterServiceClient(w.Conn()).RemoveNode(within(t), &pb.RemoveNodeRequest{NodeId: "n2"}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "a new copy", func() bool { return r.follower.Replica() != copied && r.Status().Ready })
	if a, err := r.Decide(within(t), checkOf(t, tuple, client.Any())); err != nil || !a.Allowed() {
		t.Errorf("got the decision %v and the error %v, want allowed", a.Decision, err)
	}
}
