package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// flaky is a disk whose writes fail from time to time, before or after the data
// has been written. The process cannot tell which.
type flaky struct {
	mu    sync.Mutex
	rng   *rand.Rand // guarded by mu
	rate  float64    // probability that a write fails; guarded by mu
	Disk  *Disk
	inner *Disk
}

var errCrash = errors.New("crash")

func newFlaky(rng *rand.Rand, rate float64) *flaky {
	f := &flaky{rng: newRand(rng.Uint64()), rate: rate, inner: labDisk()}
	f.Disk = &Disk{
		Log: flakyLog{f.inner.Log, f}, Stable: flakyStable{f.inner.Stable, f},
		Snapshots: f.inner.Snapshots, Identity: flakyIdentity{f.inner.Identity, f},
	}
	return f
}

// write runs w. With probability f.rate it simulates a crash just before or just after w, and
// returns errCrash.
func (f *flaky) write(w func() error) error {
	f.mu.Lock()
	dies, before := f.rng.Float64() < f.rate, f.rng.IntN(2) == 0
	f.mu.Unlock()
	if dies && before {
		return errCrash
	}
	err := w()
	if dies {
		return errCrash
	}
	return err
}

func (f *flaky) repair() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rate = 0
}

type flakyLog struct {
	raft.LogStore
	f *flaky
}

func (l flakyLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }
func (l flakyLog) StoreLogs(e []*raft.Log) error {
	return l.f.write(func() error { return l.LogStore.StoreLogs(e) })
}

// flakyStable fails only where Raft returns the error instead of panicking: in
// the first half of a bootstrap.
type flakyStable struct {
	raft.StableStore
	f *flaky
}

func (s flakyStable) Set(key, record []byte) error {
	written := inMemory()
	if err := written.Stable.Set(key, record); err != nil {
		return err
	}
	term, _ := valuesOf(written).GetUint64([]byte("CurrentTerm"))
	if last, err := s.f.inner.Log.LastIndex(); err != nil || last > 0 || term != 1 {
		return s.StableStore.Set(key, record)
	}
	return s.f.write(func() error { return s.StableStore.Set(key, record) })
}

type flakyIdentity struct {
	disk.IdentityStore
	f *flaky
}

func (f flakyIdentity) Save(text []byte) error {
	return f.f.write(func() error { return f.IdentityStore.Save(text) })
}

// startUntilItWorks restarts cfg's node until the start succeeds.
func (l *lab) startUntilItWorks(t *testing.T, cfg Config) {
	t.Helper()
	for range 100 {
		if l.tryStart(cfg) == nil {
			return
		}
		<-time.After(50 * time.Millisecond)
	}
	t.Fatal("it does not start")
}

// clusters returns the IDs of all clusters that nodes belong to.
func (l *lab) clusters() map[string]bool {
	out := map[string]bool{}
	for _, n := range l.nodes {
		if id, _ := n.Store().Cluster(); id != "" {
			out[id] = true
		}
	}
	return out
}

// A bootstrap must end with exactly one cluster, no matter how often and at which write the initial members
// crash.
func TestBootstrap_CrashesEndInOneCluster(t *testing.T) {
	for _, seed := range seeds(t, 8) {
		t.Run(fmt.Sprintf("PEMBA_SEED=%d", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, rng := newLab(t), newRand(seed)
				disks := l.initialMembers(t, rng, 3+rng.IntN(2))
				for range 30 {
					<-time.After(time.Duration(rng.IntN(400)) * time.Millisecond)
					l.restartFailed(t, rng)
				}
				for _, d := range disks {
					d.repair()
				}
				l.restartFailed(t, rng)
				for id := range l.nodes {
					eventually(t, id+" is ready", func() bool {
						l.restartFailed(t, rng)
						return l.nodes[id].Ready()
					})
				}
				if c := l.clusters(); len(c) != 1 {
					t.Errorf("got clusters %v, want exactly one", c)
				}
				propose(t, l.nodes["n2"].Node, write(1))
				l.end(t)
			})
		})
	}
}

// initialMembers starts n nodes on flaky disks. Three of them have to create a
// cluster.
func (l *lab) initialMembers(t *testing.T, rng *rand.Rand, n int) map[string]*flaky {
	var ids []string
	for i := range n {
		ids = append(ids, fmt.Sprintf("n%d", i+1))
	}
	disks := map[string]*flaky{}
	for _, id := range ids {
		cfg := l.config(id, ids...)
		disks[id] = newFlaky(rng, 0.05)
		cfg.BootstrapExpect, cfg.Disk = 3, disks[id].Disk
		l.startUntilItWorks(t, cfg)
	}
	return disks
}

// restartFailed restarts the crashed nodes. Occasionally it also restarts a healthy node.
func (l *lab) restartFailed(t *testing.T, rng *rand.Rand) {
	for _, id := range []string{"n1", "n2", "n3", "n4", "n5"} {
		n := l.nodes[id]
		if n == nil || (n.Err() == nil && rng.IntN(20) > 0) {
			continue
		}
		l.kill(id)
		l.startUntilItWorks(t, n.cfg)
	}
}

// Replacing a disk during a bootstrap must never result in two clusters.
func TestBootstrap_CrashWithAWipedDiskNeverMakesTwoClusters(t *testing.T) {
	for _, seed := range seeds(t, 6) {
		t.Run(fmt.Sprintf("PEMBA_SEED=%d", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, rng := newLab(t), newRand(seed)
				disks := l.initialMembers(t, rng, 3)
				<-time.After(time.Duration(rng.IntN(1200)) * time.Millisecond)
				for range 1 + rng.IntN(2) {
					id := fmt.Sprintf("n%d", 1+rng.IntN(3))
					cfg := l.nodes[id].cfg
					l.kill(id)
					disks[id] = newFlaky(rng, 0.05)
					cfg.Disk = disks[id].Disk
					l.startUntilItWorks(t, cfg)
				}
				for range 30 {
					<-time.After(time.Duration(rng.IntN(400)) * time.Millisecond)
					l.restartFailed(t, rng)
				}
				for _, d := range disks {
					d.repair()
				}
				<-time.After(30 * time.Second)
				l.restartFailed(t, rng)
				<-time.After(30 * time.Second)
				c := l.clusters()
				if len(c) > 1 {
					t.Errorf("got clusters %v, want at most one", c)
				}
				for id, n := range l.nodes {
					t.Log(id, n.transport.Stage(), n.Ready(), n.Info().ClusterID)
				}
			})
		})
	}
}
