package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

func TestBootstrap_ThreeFreshNodesFormOneCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		start := time.Now()
		ids := l.startThree(t, nil)
		t.Log("ready after", time.Since(start))
		cluster := l.nodes["n1"].Status().ClusterID
		for _, id := range ids {
			n := l.nodes[id]
			if got := n.Status().ClusterID; got != cluster || len(n.voters()) != 3 {
				t.Errorf("%s: cluster %s, voters %v", id, got, n.voters())
			}
			for _, other := range ids {
				eventually(t, "the disk of "+other+" is known on "+id, func() bool {
					r, _, err := n.memberRecord(other)
					return err == nil && r.Disk == l.nodes[other].disk.Identity.Get().DiskID
				})
			}
		}
		propose(t, l.nodes["n1"].Node, write(1))
		propose(t, l.nodes["n2"].Node, write(2))
		propose(t, l.nodes["n3"].Node, write(3))
		l.end(t)
	})
}

func TestBootstrap_ExpectOneCreatesASingleNodeCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		cfg := l.config("n1", "n1")
		cfg.BootstrapExpect = 1
		n := l.start(t, cfg)
		l.awaitReady(t, "n1")
		propose(t, n, write(1))
		l.end(t)
	})
}

// Nodes that expect different numbers of initial members must not create a cluster.
func TestBootstrap_DisagreementCreatesNoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := []string{"n1", "n2", "n3"}
		for i, id := range ids {
			cfg := l.config(id, ids...)
			cfg.BootstrapExpect = 2 + i%2
			l.start(t, cfg)
		}
		<-time.After(30 * time.Second)
		if c := l.clusters(); len(c) > 1 {
			t.Errorf("got clusters %v, want at most one", c)
		}
	})
}

// Nodes whose disks are not mounted look fresh. They must not create a second
// cluster while the members with the data are down.
func TestBootstrap_WaitsForEveryAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := []string{"n1", "n2", "n3", "n4", "n5"}
		cfgs := map[string]Config{}
		for _, id := range ids {
			cfg := l.config(id, ids...)
			cfg.BootstrapExpect = 3
			cfgs[id] = cfg
			l.start(t, cfg)
		}
		l.awaitReady(t, ids...)
		l.awaitVoters(t, "n1", ids...)
		for _, id := range ids {
			l.kill(id)
		}
		for _, id := range ids[:3] {
			cfg := cfgs[id]
			cfg.Disk = labDisk()
			l.start(t, cfg)
		}
		<-time.After(30 * time.Second)
		l.start(t, cfgs["n4"])
		<-time.After(30 * time.Second)
		l.start(t, cfgs["n5"])
		<-time.After(30 * time.Second)
		for _, id := range ids[:3] {
			if stage := l.nodes[id].transport.Stage(); stage != Fresh {
				t.Errorf("%s is %s, want fresh", id, stage)
			}
			l.kill(id)
			// Restart the node with its original disk.
			l.start(t, cfgs[id])
		}
		l.awaitReady(t, ids...)
		l.end(t)
	})
}

// Info must stay consistent while the node promises and withdraws plans concurrently.
func TestInfo_WhilePlansChange(t *testing.T) {
	if testing.Short() {
		t.Skip("changes the plan 60,000 times")
	}
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		cfg := l.config("n1", "n2", "n3")
		cfg.BootstrapExpect = 3
		n := l.start(t, cfg)
		done := make(chan error, 1)
		go func() {
			for i := range 60_000 {
				err := n.disk.Identity.Change(func(id *disk.Identity) error {
					id.Plan = nil
					if i%2 == 0 {
						id.Plan = &BootstrapPlan{Cluster: "c", InitialMembers: []InitialMember{{ID: "n2", Disk: "d2"}}}
					}
					return nil
				})
				if err != nil {
					done <- err
					return
				}
			}
			done <- nil
		}()
		for {
			select {
			case err := <-done:
				if err != nil {
					t.Error(err)
				}
				return
			default:
				if s := n.Info(); (s.Stage == Promised) != (s.Proposer == "n2") {
					t.Fatalf("got %+v, want the proposer n2 exactly if the stage is promised", s)
				}
			}
		}
	})
}
