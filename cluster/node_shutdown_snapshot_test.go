package cluster

import (
	"bytes"
	"encoding/hex"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// entries is the number of log entries that makes a snapshot large enough to need several writes.
const entries = 3000

// slowSnapshots delays each write of a snapshot, and its sync.
type slowSnapshots struct {
	raft.SnapshotStore
	write, sync time.Duration
	writing     chan struct{} // capacity 1; signaled by the first write
	canceled    bool
}

func (s *slowSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, c, ci, t)
	return &slowSink{sink, s}, err
}

type slowSink struct {
	raft.SnapshotSink
	s *slowSnapshots
}

func (s *slowSink) Write(p []byte) (int, error) {
	select {
	case s.s.writing <- struct{}{}:
	default:
	}
	<-time.After(s.s.write)
	return s.SnapshotSink.Write(p)
}

func (s *slowSink) Close() error {
	<-time.After(s.s.sync)
	return s.SnapshotSink.Close()
}

func (s *slowSink) Cancel() error {
	s.s.canceled = true
	return s.SnapshotSink.Cancel()
}

// closeDuringSnapshot closes a node while it writes a snapshot, and returns how long that
// took.
func closeDuringSnapshot(t *testing.T, slow *slowSnapshots) (took time.Duration, logged string) {
	t.Helper()
	log := &bytes.Buffer{}
	slow.SnapshotStore, slow.writing = &memorySnapshots{}, make(chan struct{}, 1)
	n, _ := gated(t, func(c *Config) {
		c.Disk.Snapshots, c.SnapshotBytes = slow, entries*1000
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	})
	// Use random data, because snapshots are compressed.
	noise, rng := make([]byte, 500), rand.New(rand.NewPCG(1, 2))
	for i := range entries {
		for j := range noise {
			noise[j] = byte(rng.Uint32())
		}
		c := write(i)
		c.Updates[0].Tuple.Subject.ID = hex.EncodeToString(noise)
		propose(t, n, c)
	}
	<-slow.writing
	start := time.Now()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	return time.Since(start), log.String()
}

func TestClose_AbandonsASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &slowSnapshots{write: 3 * time.Second}
		took, logged := closeDuringSnapshot(t, slow)
		if took > 5*time.Second || !slow.canceled {
			t.Errorf("Close took %v and cancelled is %v, want at most 5s and true", took, slow.canceled)
		}
		if logged != "" {
			t.Errorf("it is no news that a snapshot is abandoned:\n%s", logged)
		}
	})
}

func TestClose_WaitsForTheDiskToTakeASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if took, _ := closeDuringSnapshot(t, &slowSnapshots{write: 12 * time.Second}); took < 10*time.Second {
			t.Errorf("Close took %v, want at least 10s", took)
		}
	})
}
