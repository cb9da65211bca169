package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

// A waiting node logs repeatedly what it waits for.
func TestAwaitReady_LogsTheReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		var out lines
		start := func(cfg Config) *Node {
			cfg.Logger = out.logger()
			n := l.start(t, cfg)
			go func() { _ = n.AwaitReady(t.Context()) }()
			<-time.After(15 * time.Second)
			return n
		}
		said := func(what string) {
			t.Helper()
			if len(out.matching("waiting to catch up")) == 0 || len(out.matching(what)) < 2 {
				t.Errorf("it does not say %q: %q", what, out.matching("level=WARN"))
			}
			out.reset()
		}

		cfg := l.config("n1", "n1", "n2")
		cfg.BootstrapExpect = 2
		start(cfg)
		said("n2: no link")

		other := l.config("n2", "n1", "n2")
		other.BootstrapExpect = 3
		start(other)
		said("node n1 has --bootstrap-expect 2, but this node has 3")
		l.kill("n1")
		l.kill("n2")

		ids := l.startThree(t, nil)
		cfgs := map[string]Config{}
		for _, id := range ids {
			cfgs[id] = l.nodes[id].cfg
		}
		cluster, _ := l.nodes["n1"].Store().Cluster()
		for _, id := range ids {
			l.kill(id)
		}

		n := start(cfgs["n1"])
		said("the cluster has no leader: node n2 does not answer, node n3 does not answer")
		if s := n.Status(); s.ClusterID != cluster || s.LastLogIndex == 0 {
			t.Errorf("it seems to have lost its data: %+v", s)
		}

		cfg = cfgs["n2"]
		cfg.Disk = labDisk()
		start(cfg)
		said("node n2 is a member with another data directory: if this node is a new one, give it another --node-id; ")
		<-time.After(15 * time.Second)
		said("node n2 answers with another data directory than before, node n3 does not answer")
	})
}
