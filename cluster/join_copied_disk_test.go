package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

// copyOf copies the disk of a stopped node without snapshots.
func copyOf(t *testing.T, d *Disk) *Disk {
	t.Helper()
	to := labDisk()
	for i := harness.Must(d.Log.FirstIndex()); i <= harness.Must(d.Log.LastIndex()); i++ {
		var e raft.Log
		if err := errors.Join(d.Log.GetLog(i, &e), to.Log.StoreLog(&e)); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"CurrentTerm", "LastVoteTerm"} {
		harness.Must(0, valuesOf(to).SetUint64([]byte(key), harness.Must(valuesOf(d).GetUint64([]byte(key)))))
	}
	harness.Must(0, to.Identity.Save(slices.Clone(harness.Must(d.Identity.Load()))))
	return to
}

// copiedConfig copies a stopped node to another address. The caller has to stop the
// copy.
func (l *lab) copiedConfig(t *testing.T, cfg Config) (original, twin Config) {
	t.Helper()
	twin = cfg
	twin.AdvertiseAddr, twin.ClientAddr, twin.Disk = "twin:7", "twin", copyOf(t, cfg.Disk)
	return cfg, twin
}

// startCopy starts a second node with the ID of a running one, and returns a
// function that stops it.
func (l *lab) startCopy(t *testing.T, cfg Config) (*Node, func()) {
	t.Helper()
	first := l.nodes[cfg.NodeID]
	n := l.start(t, cfg)
	second := l.nodes[cfg.NodeID]
	l.nodes[cfg.NodeID] = first
	return n, func() {
		l.nodes[cfg.NodeID] = second
		l.kill(cfg.NodeID)
		l.nodes[cfg.NodeID] = first
	}
}

// awaitErrCopied waits until n has stopped with ErrCopied.
func awaitErrCopied(t *testing.T, n *Node) {
	t.Helper()
	eventually(t, "the node stops", func() bool { return n.Err() != nil })
	if !errors.Is(n.Err(), ErrCopied) {
		t.Error(n.Err())
	}
}

// When a copy of a running node's data directory is started, the copy must stop and the original
// must keep running, whether or not the cluster has a leader.
func TestCopied_DataDirDoesNotRunBesideTheOriginal(t *testing.T) {
	for _, led := range []bool{true, false} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, nil)
			cfgs := map[string]Config{}
			for _, id := range ids {
				cfgs[id] = l.nodes[id].cfg
				l.kill(id)
			}
			original, twin := l.copiedConfig(t, cfgs["n2"])
			l.start(t, original)
			if led {
				l.start(t, cfgs["n1"])
				l.start(t, cfgs["n3"])
				l.awaitReady(t, ids...)
			} else {
				<-time.After(10 * time.Second)
			}
			n, end := l.startCopy(t, twin)
			awaitErrCopied(t, n)
			end()
			<-time.After(time.Minute)
			for id, n := range l.nodes {
				if n.Err() != nil {
					t.Errorf("%s: %v", id, n.Err())
				}
			}
		})
	}
}

// If the copy was started while the original was down, the original must stop. It does not know the copy's
// address, but the leader does.
func TestCopied_OriginalDoesNotComeBackBesideItsCopy(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		cfg := l.nodes["n2"].cfg
		l.kill("n2")
		original, twin := l.copiedConfig(t, cfg)
		l.start(t, twin)
		l.awaitReady(t, ids...)
		l.configuredAt(t, ids)
		n, end := l.startCopy(t, original)
		awaitErrCopied(t, n)
		end()
		<-time.After(time.Minute)
		l.configuredAt(t, ids)
		if err := l.nodes["n2"].Err(); err != nil {
			t.Error(err)
		}
	})
}
