package store

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
)

const (
	// SystemTenant holds the cluster's own records. It has no tuples.
	SystemTenant = "_pemba"

	// PredecessorsRecord is the key of the record that lists predecessors: in SystemTenant those
	// of the whole cluster, in another tenant those of that tenant. See AppendPredecessor.
	PredecessorsRecord = "predecessors"

	// MaxPredecessors is the maximum length of such a list. The oldest entries are dropped.
	MaxPredecessors = 1_000

	predecessorBytes = 16 + 3*8
)

// A Predecessor is an earlier history that restored or recovered data descends from. The data
// contains all writes of that history up to Revision.
type Predecessor struct {
	Cluster     [16]byte // see ClusterDigest
	Incarnation uint64   // of the cluster
	Tenant      uint64   // incarnation of the tenant; 0 = all tenants
	Revision    uint64
}

// ClusterDigest returns the short form of a cluster's ID that consistency tokens contain.
func ClusterDigest(id string) [16]byte {
	sum := sha256.Sum256([]byte(id))
	return [16]byte(sum[:])
}

// AppendPredecessor returns a new value of PredecessorsRecord: record, followed by p.
func AppendPredecessor(record []byte, p Predecessor) []byte {
	record = record[max(len(record)-(MaxPredecessors-1)*predecessorBytes, 0):]
	record = append(record[:len(record):len(record)], p.Cluster[:]...)
	for _, n := range [...]uint64{p.Incarnation, p.Tenant, p.Revision} {
		record = binary.LittleEndian.AppendUint64(record, n)
	}
	return record
}

// Predecessors yields the predecessors of the tenant at v, oldest first.
func (v View) Predecessors() iter.Seq[Predecessor] {
	return func(yield func(Predecessor) bool) {
		record, _, _ := v.Record(PredecessorsRecord)
		for le := binary.LittleEndian; len(record) >= predecessorBytes; record = record[predecessorBytes:] {
			if !yield(Predecessor{[16]byte(record), le.Uint64(record[16:]), le.Uint64(record[24:]), le.Uint64(record[32:])}) {
				return
			}
		}
	}
}
