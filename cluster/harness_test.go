package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// testConfig returns the configuration of a test node in dir. Its disk has enough free space.
func testConfig(dir string) Config {
	return Config{DataDir: dir, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)), FreeDisk: emptyDisk}
}

func emptyDisk() (free, total int64, err error) { return 1 << 40, 1 << 40, nil }

// fastDir returns a temporary directory for files that the test corrupts. It is in memory if possible,
// because the files need not survive a power loss.
func fastDir(t testing.TB) string {
	t.Helper()
	// The threshold is low because containers have only 64 MB of shared memory.
	const memory, plenty = "/dev/shm", 32 << 20
	if free, _, err := disk.FreeSpace(memory); err == nil && free > plenty {
		if dir, err := os.MkdirTemp(memory, "pemba-test"); err == nil {
			t.Cleanup(func() { _ = os.RemoveAll(dir) })
			return dir
		}
	}
	return t.TempDir()
}

// inMemory returns an in-memory disk. Pass it to the next node to restart.
func inMemory() *Disk {
	s := raft.NewInmemStore()
	return &Disk{Log: s, Stable: s, Snapshots: &memorySnapshots{}}
}

func open(t testing.TB, cfg Config) *Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	n, err := Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

func closed(t testing.TB, n *Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// write returns the command that creates tuple i.
func write(i int) store.Command {
	return store.Command{
		Kind: store.KindWrite, Tenant: DefaultTenant, Actor: "test",
		Updates: []store.Update{{Op: store.OpTouch, Tuple: viewer(i)}},
	}
}

func viewer(i int) tuple.Tuple {
	return tuple.Tuple{
		Object: tuple.Object{Type: "doc", ID: fmt.Sprint(i)}, Relation: "viewer",
		Subject: tuple.Subject{Type: "user", ID: "ann"},
	}
}

func propose(t testing.TB, n *Node, c store.Command) store.Outcome {
	t.Helper()
	out, err := n.Propose(t.Context(), c)
	if err == nil {
		err = out.Err()
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// has reports whether tuple i exists at the newest revision.
func has(t testing.TB, n *Node, i int) bool {
	t.Helper()
	v, err := n.Store().View(DefaultTenant, 0)
	if err != nil {
		t.Fatal(err)
	}
	for got := range v.Tuples(tuple.Filter{Type: "doc", ID: fmt.Sprint(i)}) {
		return got == viewer(i)
	}
	return false
}

type state struct {
	Revision uint64
	Sum      [32]byte
}

func stateOf(t testing.TB, n *Node) state {
	t.Helper()
	if err := n.Store().Verify(); err != nil {
		t.Fatal(err)
	}
	rev, sum := n.Store().Hash()
	return state{rev, sum}
}

// replay applies the entries of n's log after s's revision to s.
func replay(t testing.TB, n *Node, s *store.Store) {
	t.Helper()
	last := harness.Must(n.disk.Log.LastIndex())
	for i := s.Revision() + 1; i <= last; i++ {
		var e raft.Log
		if err := n.disk.Log.GetLog(i, &e); err != nil {
			t.Fatal(err)
		}
		if e.Type == raft.LogCommand {
			s.Apply(i, e.Data)
		}
	}
}

func logAt(t testing.TB, n *Node, index uint64) raft.Log {
	t.Helper()
	var e raft.Log
	if err := n.disk.Log.GetLog(index, &e); err != nil {
		t.Fatal(err)
	}
	return e
}

// lines records log output.
type lines struct {
	mu   sync.Mutex
	text bytes.Buffer // guarded by mu
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lines) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *lines) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Reset()
}

// matching returns the lines that contain part.
func (l *lines) matching(part string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []string
	for line := range strings.Lines(l.text.String()) {
		if strings.Contains(line, part) {
			out = append(out, line)
		}
	}
	return out
}

// bulk returns a record of size bytes.
func bulk(i, size int) store.RecordUpdate {
	return store.RecordUpdate{Key: fmt.Sprint("bulk/", i), Value: make([]byte, size)}
}

// RemoveNode removes a member.
func (n *Node) RemoveNode(ctx context.Context, id string, force bool) error {
	_, err := n.Operate(ctx, Operation{Kind: Remove, ID: id, Force: force})
	return err
}

// PromoteNode makes a nonvoter a voter.
func (n *Node) PromoteNode(ctx context.Context, id string) error {
	_, err := n.Operate(ctx, Operation{Kind: Promote, ID: id})
	return err
}

// DemoteNode makes a voter a nonvoter.
func (n *Node) DemoteNode(ctx context.Context, id string, force bool) error {
	_, err := n.Operate(ctx, Operation{Kind: Demote, ID: id, Force: force})
	return err
}

// TransferLeadership transfers leadership to the given voter.
func (n *Node) TransferLeadership(ctx context.Context, to string) (leader string, err error) {
	return n.Operate(ctx, Operation{Kind: Transfer, ID: to})
}

// headerOf returns the header of a Raft message from n.
func headerOf(n *Node) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.cfg.NodeID), Addr: []byte(n.addr())}
}

// unstarted returns a node whose disk is open, but which does not run.
func unstarted(cfg Config) *Node { return harness.Must(newNode(harness.Must(cfg.withDefaults()))) }
