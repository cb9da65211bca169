package store

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// These tags identify the kind of each item that goes into the state hash.
const (
	hashMeta    = 'm'
	hashRequest = 'q'
	hashTenant  = 't'
	hashVersion = 'f'
	hashSecond  = 's'
	hashRecord  = 'r'
)

// Hash returns a digest of the state above the horizon. It covers tuples and records with their revisions,
// tenants, stored request outcomes, the time and the cluster's identity. Stores that have applied the same
// entries have equal hashes, regardless of compactions and restores. Hash reads all data, but does not block
// the writer.
//
// A node stops if its hash differs from the majority's. Only nodes that run the same version compare their
// hashes, so a release may change what the hash covers.
func (s *Store) Hash() (rev uint64, sum [32]byte) {
	c := s.Capture()
	return c.Revision(), c.hash(pace.Unpaced())
}

// stepsPerElement is the number of pacer steps charged for hashing or verifying one element. With this value,
// the pacer pauses about every 0.2 ms.
const stepsPerElement = 4

// hash returns the digest of the captured state.
func (c *Capture) hash(pacer *pace.Pacer) [32]byte {
	h := hashSum{pacer: pacer}
	h.add(hashMeta, c.meta())
	for _, ts := range c.tenants {
		c.hashTenant(&h, ts)
	}
	return h.sum()
}

// hashTenant adds a tenant's identity, tuple versions, timeline, records and requests to sum.
func (c *Capture) hashTenant(sum *hashSum, ct captured) {
	sum.add(hashTenant, ct.header())
	tenant := appendString(nil, ct.info.Name)

	view := View{g: ct.gen, rev: c.state.revision}
	for ref := uint32(1); ref <= ct.versions; ref++ {
		sum.pacer.Step(stepsPerElement)
		created, deleted, keep := c.lifetime(&ct, ref)
		if !keep {
			continue
		}

		b := append(sum.scratch(), tenant...)
		b = appendTuple(b, view.Tuple(ct.gen.value(ct.gen.versions.at(ref))))
		b = appendString(b, ct.gen.syms.Name(ct.gen.owners.ownerOf(ref)))
		b = binary.AppendUvarint(b, created)
		if hour := ct.timeline.hourOf(ref); hour != 0 {
			b = binary.AppendUvarint(b, uint64(hour))
		}
		sum.add(hashVersion, binary.AppendUvarint(b, deleted))
	}

	for i := 0; i < ct.timeline.seconds.n; i++ {
		sum.pacer.Step(stepsPerElement)
		m := ct.timeline.seconds.at(i)
		b := append(sum.scratch(), tenant...)
		b = binary.AppendUvarint(b, m.rev)
		sum.add(hashSecond, binary.AppendVarint(b, m.second))
	}

	for v := range ct.gen.records.retainedUnordered(ct.records, c.state.horizon, sum.pacer) {
		b := append(sum.scratch(), tenant...)
		b = appendString(b, v.key)
		b = append(b, boolByte(v.isDeletion))
		b = appendString(b, string(v.value))
		b = appendString(b, ct.gen.syms.Name(v.owner))
		sum.add(hashRecord, binary.AppendUvarint(b, v.created))
	}

	for _, group := range ct.requests {
		for i := 0; i < len(group); i++ {
			sum.pacer.Step(stepsPerElement)
			q := *group[i]
			// The wording of messages may change between releases, so it is not hashed.
			q.outcome.Detail = ""
			sum.add(hashRequest, q.append(append(sum.scratch(), tenant...)))
		}
	}
}

// A hashSum hashes a set of byte strings, called parts. It adds up their SHA-256 digests, so the
// result does not depend on the order of the parts.
type hashSum struct {
	words [4]uint64
	buf   []byte
	// pacer paces the loops that add parts.
	pacer *pace.Pacer
}

// scratch returns an empty, reused buffer in which to build the next part.
func (h *hashSum) scratch() []byte { return h.buf[:0] }

// add adds the digest of part, tagged with kind, to the sum. It keeps part's memory as the next scratch
// buffer.
func (h *hashSum) add(kind byte, part []byte) {
	part = append(part, kind)
	h.buf = part
	// Hashing this many bytes takes as long as one step.
	const bytesPerStep = 64
	h.pacer.Step(len(part) / bytesPerStep)
	d := sha256.Sum256(part)
	for i := range h.words {
		h.words[i] += binary.LittleEndian.Uint64(d[8*i:])
	}
}

func (h *hashSum) sum() (out [32]byte) {
	for i, w := range h.words {
		binary.LittleEndian.PutUint64(out[8*i:], w)
	}
	return out
}
