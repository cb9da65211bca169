package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// Neither bbolt nor Raft's transport detects damage, so each log entry carries two checksums in
// raft.Log.Extensions. The first covers its type and data, and is added when a command is proposed.
// The second covers its index, its term and the first. The leader adds it when it stores the entry.
// From then on, no node computes them except to compare.
const entrySumBytes = 2 * crc32.Size

// castagnoli is the table for CRC-32C checksums.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksumOf returns the checksum of a log entry's data and type.
func checksumOf(t raft.LogType, data []byte) []byte {
	sum := crc32.Update(crc32.Checksum(data, castagnoli), castagnoli, []byte{byte(t)})
	return binary.LittleEndian.AppendUint32(nil, sum)
}

// verifyChecksum returns an error unless l carries the checksum that checksumOf computes.
func verifyChecksum(l *raft.Log) error {
	if !bytes.HasPrefix(l.Extensions, checksumOf(l.Type, l.Data)) {
		return fmt.Errorf("the checksum of entry %d does not match its data", l.Index)
	}
	return nil
}

// positionSum returns the second checksum of e, which must have the first.
func positionSum(e *raft.Log) uint32 {
	var b [8 + 8 + crc32.Size]byte
	binary.LittleEndian.PutUint64(b[0:], e.Index)
	binary.LittleEndian.PutUint64(b[8:], e.Term)
	copy(b[16:], e.Extensions)
	return crc32.Checksum(b[:], castagnoli)
}

// withChecksums adds the missing checksums to the entries that this node has created as a leader.
// It copies what it changes, because Raft shares the entries.
func withChecksums(logs []*raft.Log) []*raft.Log {
	out := slices.Clone(logs)
	for i, e := range logs {
		if len(e.Extensions) == entrySumBytes {
			continue
		}
		c := *e
		if len(c.Extensions) == 0 {
			c.Extensions = checksumOf(c.Type, c.Data)
		}
		c.Extensions = binary.LittleEndian.AppendUint32(slices.Clip(c.Extensions), positionSum(&c))
		out[i] = &c
	}
	return out
}

// verifyEntry returns an error unless e is the intact entry with the given index.
func verifyEntry(e *raft.Log, index uint64) error {
	switch {
	case faulty.TrustFiles:
		return nil
	case e.Index != index:
		return fmt.Errorf("entry %d says that it is entry %d", index, e.Index)
	case len(e.Extensions) != entrySumBytes || binary.LittleEndian.Uint32(e.Extensions[crc32.Size:]) != positionSum(e):
		return fmt.Errorf("the checksum of entry %d does not match its index and term", index)
	}
	return verifyChecksum(e)
}

// snapshotSum returns the checksum of the metadata of the snapshot in r. It travels in r.Peers,
// which Raft no longer reads. The content of a snapshot has its own checksums.
func snapshotSum(r *raft.InstallSnapshotRequest) []byte {
	text := fmt.Appendf(nil, "%d %d %d %d %d %x", r.SnapshotVersion, r.LastLogIndex, r.LastLogTerm, r.Size, r.ConfigurationIndex, r.Configuration)
	return binary.LittleEndian.AppendUint32(nil, crc32.Checksum(text, castagnoli))
}

// verifyRequest returns an error if a request of another member carries damaged entries, or damaged
// metadata of a snapshot.
func verifyRequest(rpc raft.RPC) error {
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		for i, e := range r.Entries {
			if err := verifyEntry(e, r.PrevLogEntry+1+uint64(i)); err != nil {
				return fmt.Errorf("the request is damaged: %w", err)
			}
		}
	case *raft.InstallSnapshotRequest:
		if !bytes.Equal(r.Peers, snapshotSum(r)) {
			return errors.New("the request is damaged: the checksum of the snapshot's metadata does not match")
		}
	}
	return nil
}
