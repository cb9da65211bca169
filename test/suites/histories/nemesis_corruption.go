//go:build linux

package histories

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// The faults in this file corrupt a node's files. A majority of the nodes must always keep its data. Each
// fault therefore starts only while all nodes are healthy, corrupts a single node, and lasts until that node
// has been replaced.

// corruptLog flips a bit in n's Raft log while n is running. It picks an entry that another node has yet to
// receive.
func (nem *nemesis) corruptLog(ctx context.Context, n *node) error {
	return nem.corruptRunning(ctx, n, func() error {
		st, err := nem.cluster.status(ctx, n)
		if err != nil {
			return nem.flipInFiles(n, "raft.db")
		}
		return nem.flipInEntry(n, st.GetAppliedRevision())
	})
}

// corruptPages flips bits anywhere in the log file of the running node n.
func (nem *nemesis) corruptPages(ctx context.Context, n *node) error {
	return nem.corruptRunning(ctx, n, func() (err error) {
		for range 20 {
			err = errors.Join(err, nem.flipInFiles(n, "raft.db"))
		}
		return err
	})
}

// corruptSnapshot flips a bit in one of n's snapshots while n is running. Another node may need that snapshot
// to catch up.
func (nem *nemesis) corruptSnapshot(ctx context.Context, n *node) error {
	return nem.corruptRunning(ctx, n, func() error { return nem.flipInFiles(n, "snapshots/*/*") })
}

// corruptRunning tests that corruption on the running node n does not spread. It kills a second node,
// corrupts n by calling the given function, and restarts the second node. That node must catch up without
// help. Only n is allowed to exit. At the end, n is replaced.
func (nem *nemesis) corruptRunning(ctx context.Context, n *node, corrupt func() error) error {
	if retryUntil(ctx, func() error { return nem.cluster.checkHealthy(ctx) }) != nil {
		return nil
	}

	late := nem.cluster.nodes[nem.otherIndexes(n)[nem.rand.IntN(len(nem.cluster.nodes)-1)]]
	if err := late.kill(); err != nil {
		return err
	}
	nem.hold(ctx)

	n.expectExit()
	n.wasCorrupt.Store(true)
	if err := errors.Join(corrupt(), nem.cluster.start(late)); err != nil {
		return err
	}

	wait, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeTimeout)
	defer cancel()
	err := retryUntil(wait, func() error {
		if late.unexpectedExit() != "" {
			return nil
		}
		return nem.cluster.checkReady(wait, late)
	})
	if why := late.unexpectedExit(); why != "" {
		return fmt.Errorf("the damage has spread: %s", why)
	}
	if err != nil {
		return fmt.Errorf("node %s does not catch up: %w", late.name(), err)
	}

	return nem.replaceCorrupt(n)
}

// corruptStopped stops n and flips a bit in its log, in a snapshot or in its identity file.
func (nem *nemesis) corruptStopped(ctx context.Context, n *node) error {
	patterns := []string{"raft.db", "snapshots/*/*", "node.json"}
	pattern := patterns[nem.rand.IntN(len(patterns))]
	return nem.restartCorrupt(ctx, n, func() error { return nem.flipInFiles(n, pattern) })
}

// corruptAudit flips a bit in n's audit trail, kills n, and flips another bit. The node must still start, and
// every audit record that it returns must match another node's copy. At the end, n is replaced.
func (nem *nemesis) corruptAudit(ctx context.Context, n *node) error {
	const files = "audit/changes/*.jsonl*"
	if retryUntil(ctx, func() error { return nem.cluster.checkHealthy(ctx) }) != nil {
		return nil
	}
	n.wasCorrupt.Store(true)
	if err := errors.Join(nem.flipInFiles(n, files), n.kill(), nem.flipInFiles(n, files), nem.cluster.start(n)); err != nil {
		return err
	}
	if retryUntil(ctx, func() error { return nem.cluster.checkReady(ctx, n) }) != nil {
		return nem.replace(n)
	}
	want := nem.cluster.auditedWrites(ctx, nem.cluster.nodes[nem.otherIndexes(n)[0]])
	for id, got := range nem.cluster.auditedWrites(ctx, n) {
		if want[id] != nil && !proto.Equal(got, want[id]) {
			return fmt.Errorf("got the audit record %v, want %v", got, want[id])
		}
	}
	return nem.replace(n)
}

// auditedWrites reads n's audit trail for at most three seconds, and returns the records of writes, keyed by
// record ID.
func (c *cluster) auditedWrites(ctx context.Context, n *node) map[string]*pb.AuditRecord {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	records := map[string]*pb.AuditRecord{}
	stream, err := pb.NewAuditServiceClient(c.conns[n.index]).ReadAuditTrail(ctx, &pb.ReadAuditTrailRequest{EndTime: timestamppb.Now()})
	for err == nil {
		var reply *pb.ReadAuditTrailResponse
		reply, err = stream.Recv()
		for _, r := range reply.GetRecords() {
			// Clear the tokens before comparing. A node fills them in only if it still has the revision.
			r.StartToken, r.EndToken = "", ""
			if r.GetKind() == pb.AuditRecord_KIND_WRITE {
				records[r.GetId()] = r
			}
		}
	}
	return records
}

// flipInFiles flips a random bit in a file of n's data directory that matches pattern. It does nothing if no
// file matches.
func (nem *nemesis) flipInFiles(n *node, pattern string) error {
	names, err := filepath.Glob(n.sandbox.path(filepath.Join(n.dataDir(), pattern)))
	if err != nil || len(names) == 0 {
		return err
	}
	return nem.flip(names[nem.rand.IntN(len(names))], func(content []byte) []int {
		// raft.db is preallocated, so its used part ends before the trailing zeros.
		used := len(bytes.TrimRight(content, "\x00"))
		if used == 0 {
			return nil
		}
		return []int{nem.rand.IntN(used)}
	})
}

// flipInEntry flips a bit in or near the log entry at index. The log file may hold several copies of the
// entry, so it corrupts all of them.
func (nem *nemesis) flipInEntry(n *node, index uint64) error {
	// Find the entry by the MessagePack encoding of its Index field. An encoded entry ends with its data,
	// checksums, index, term and type.
	field := []byte("\xa5Index")
	switch {
	case index <= math.MaxInt8:
		field = append(field, byte(index))
	case index <= math.MaxUint8:
		field = append(field, 0xcc, byte(index))
	case index <= math.MaxUint16:
		field = binary.BigEndian.AppendUint16(append(field, 0xcd), uint16(index))
	default:
		field = binary.BigEndian.AppendUint32(append(field, 0xce), uint32(index))
	}
	const before, after = 80, 20
	distance := nem.rand.IntN(before+after) - before
	return nem.flip(n.sandbox.path(filepath.Join(n.dataDir(), "raft.db")), func(content []byte) (offsets []int) {
		for start := 0; ; start += len(field) {
			i := bytes.Index(content[start:], field)
			if i < 0 {
				return offsets
			}
			start += i
			offsets = append(offsets, min(start+distance, len(content)-1))
		}
	})
}

// flip flips bits in the named file, in place. The choose function receives the file's content and returns
// the byte offsets to corrupt. flip does nothing if the node has just removed the file.
func (nem *nemesis) flip(name string, choose func(content []byte) []int) error {
	content, readErr := os.ReadFile(name)
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	bit := byte(1) << nem.rand.IntN(8)
	for _, offset := range choose(content) {
		_, writeErr := f.WriteAt([]byte{content[offset] ^ bit}, int64(offset))
		err = errors.Join(err, writeErr)
	}
	return errors.Join(readErr, err, f.Close())
}
