package store

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
)

const (
	// SystemTenant holds the cluster's own records. It has no tuples.
	SystemTenant = "_pemba"

	// PredecessorsRecord is the key of the record that lists a tenant's predecessors. In SystemTenant,
	// the record lists the predecessors of the whole cluster. See AppendPredecessor.
	PredecessorsRecord = "predecessors"

	// RemovalRecord is the key of a record in SystemTenant that is written whenever a member is removed. The
	// removed node may have had corrupt data, so replicas that were copied before the removal cannot be
	// trusted.
	RemovalRecord = "diverged"

	// MaxPredecessors limits the length of a predecessor list. When the list is full, the oldest entries are
	// dropped.
	MaxPredecessors = 1_000

	// predecessorBytes is the size of an encoded Predecessor: a digest and three 64-bit numbers.
	predecessorBytes = 16 + 3*8
)

// A Predecessor identifies the cluster or tenant that the current data was restored or recovered from. The
// current data contains all of the predecessor's writes up to Revision.
type Predecessor struct {
	// Cluster is the ClusterDigest of the earlier cluster's ID.
	Cluster [16]byte
	// Incarnation is the incarnation of the earlier cluster.
	Incarnation uint64
	// Tenant is the incarnation of the earlier tenant, or 0 if the entry applies to all tenants.
	Tenant   uint64
	Revision uint64
}

// ClusterDigest returns the short form of a cluster's ID that consistency tokens contain.
func ClusterDigest(id string) [16]byte {
	sum := sha256.Sum256([]byte(id))
	return [16]byte(sum[:])
}

// AppendPredecessor returns the value of a PredecessorsRecord with p appended. If the list is full,
// it drops the oldest entry. It does not modify record.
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
		for ; len(record) >= predecessorBytes; record = record[predecessorBytes:] {
			if !yield(decodePredecessor(record)) {
				return
			}
		}
	}
}

// decodePredecessor decodes the first predecessorBytes of record.
func decodePredecessor(record []byte) Predecessor {
	return Predecessor{
		Cluster:     [16]byte(record),
		Incarnation: binary.LittleEndian.Uint64(record[16:]),
		Tenant:      binary.LittleEndian.Uint64(record[24:]),
		Revision:    binary.LittleEndian.Uint64(record[32:]),
	}
}
