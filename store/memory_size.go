package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

// These constants estimate the memory that one item takes, in bytes.
const (
	versionBytes = 45  // a tuple version with its postings, without names
	objectBytes  = 40  // an object or subject, without its ID
	requestBytes = 280 // the outcome of a request ID, with the ID and its entry in the index
	classBytes   = 56  // the counter of a shape or of a class of tuples, with its entry in the index
	caveatBytes  = 24  // a caveat's entry in the list and the index, without its context
	metaBytes    = int64(unsafe.Sizeof(versionMeta{}))
	changeBytes  = int64(unsafe.Sizeof(change{}))
	recordBytes  = int64(unsafe.Sizeof(recordVersion{})) + 32
	tenantBytes  = int64(unsafe.Sizeof(generation{})+unsafe.Sizeof(maxTree{})) + 1024
)

// maxCountedAhead limits how much preallocated space counts toward a tenant's size. Arrays grow in large
// chunks. Without the limit, writing one tuple could increase a large tenant's reported size by 20%.
const maxCountedAhead = 64 << 10

// tupleBytes estimates the memory of a tuple version whose object and subject are new.
func tupleBytes(objectID, subjectID, context string) int64 {
	return versionBytes + objectBytes + int64(len(objectID)+len(subjectID)+len(context))
}

// bytesOfRecord estimates the memory of a record version. The allocator rounds sizes up by as much
// as an eighth.
func bytesOfRecord(key string, value []byte) int64 {
	return recordBytes + int64(len(key)+len(value))*9/8
}

func (v *recordVersion) bytes() int64 { return bytesOfRecord(v.key, v.value) }

// fixedBytes returns a tenant's memory overhead: its fixed-size structures, its symbols and the per-shape
// counters.
func (g *generation) fixedBytes() int64 {
	return tenantBytes + g.syms.Bytes() + int64(g.shapes.len()+g.traits.len())*classBytes
}

// heldBytes returns the memory of g, including dead versions but not an unfinished compaction.
func (g *generation) heldBytes() int64 {
	if g.size != 0 {
		return g.size
	}
	var m Memory
	m.add(g)
	ahead := g.versions.unusedBytes() + g.metas.unusedBytes() + g.strings.unusedBytes() + g.live.nodes.unusedBytes()
	g.size = m.Total() - m.Copies - max(0, ahead-maxCountedAhead) + g.records.bytes + g.fixedBytes()
	return g.size
}

// Size returns the memory used by the replicated state, in bytes. This includes every tenant's tuples,
// history, records, symbols and request outcomes, but not unfinished compactions. Size visits the tenants one
// by one, so it may see only part of a concurrent write.
func (s *Store) Size() int64 {
	size := int64(0)
	s.eachTenant(func(ts *tenantState) { size += ts.gen.Load().heldBytes() + ts.requests.bytes })
	return size
}

// Holding returns the memory that an owner currently uses in a tenant, in bytes. If the owner is not an
// organization, that is the memory of the whole tenant. The result is 0 if the tenant does not exist. Holding
// blocks while a write is in progress.
func (s *Store) Holding(tenant string, owner work.Owner) int64 {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	ts := s.state.Load().tenant(tenant)
	if ts == nil {
		return 0
	}
	g := ts.gen.Load()
	if owner.Kind == work.KindOrganization {
		return g.owners.accounts[g.syms.Lookup(owner.Name)].held
	}
	return g.heldBytes() + ts.requests.bytes
}

// LargestHolding returns the memory used by the largest owner, as reported by Holding. If organizations share
// a tenant, each is considered separately, and the tenant as a whole is not.
func (s *Store) LargestHolding() (largest int64) {
	s.eachTenant(func(ts *tenantState) {
		g := ts.gen.Load()
		if len(g.owners.accounts) == 0 {
			largest = max(largest, g.heldBytes()+ts.requests.bytes)
		}
		for _, account := range g.owners.accounts {
			largest = max(largest, account.held)
		}
	})
	return largest
}

// OwnerSize estimates the memory used by an owner's tuples and records, including their history, in bytes. If
// the owner is a tenant, the estimate also covers its symbols, its request outcomes and the data of its
// organizations. The result is 0 if the owner does not exist.
//
// Unlike Holding, OwnerSize stops counting deleted data soon after the horizon passes the deletion. It may
// wait for a census, but not for a compaction.
//
// The result may differ between nodes. OwnerSize blocks while a write is in progress.
func (s *Store) OwnerSize(tenant string, owner work.Owner) int64 {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	ts := s.state.Load().tenant(tenant)
	if ts == nil {
		return 0
	}
	g := ts.gen.Load()
	if owner.Kind == work.KindOrganization {
		account := g.owners.accounts[g.syms.Lookup(owner.Name)]
		return account.held - account.dead
	}
	size := g.fixedBytes() + g.records.bytes - g.deadRecordBytes + int64(g.log.len())*changeBytes + ts.requests.bytes
	size += int64(g.live.len)*int64(unsafe.Sizeof(treeNode{})) + paramBytes*int64(len(g.params))
	dead, total := g.weighVersions()
	return size + total - dead
}

// Growth estimates the number of bytes that c adds to its owner's size. Deletions add nothing, but storing
// the request ID does.
func (c *Command) Growth() int64 {
	size := int64(0)
	if c.Kind == KindCreateTenant {
		size += tenantBytes
	}
	if c.RequestID != "" && !c.ForgetsRequests {
		size += requestBytes + int64(len(c.Actor))
	}

	for i := range c.Updates {
		if u := &c.Updates[i]; u.Op != OpDelete {
			size += tupleBytes(u.Tuple.Object.ID, u.Tuple.Subject.ID, u.Tuple.Context)
		}
	}
	for _, r := range c.Records {
		if !r.Delete {
			size += bytesOfRecord(r.Key, r.Value)
		}
	}
	for _, n := range c.Counts {
		size += bytesOfRecord(n.Record, nil)
	}
	return size
}

// OnlyRevokes reports whether c is declared to revoke access, or contains only deletions.
func (c *Command) OnlyRevokes() bool { return c.Revokes || !c.AddsData() }

// AddsData reports whether c creates a tenant or writes a tuple or a record. A command that only
// deletes may still take memory for the outcome of its request ID.
func (c *Command) AddsData() bool {
	for i := range c.Updates {
		if c.Updates[i].Op != OpDelete {
			return true
		}
	}
	for _, r := range c.Records {
		if !r.Delete {
			return true
		}
	}
	return c.Kind == KindCreateTenant
}

// DeletedBytes estimates the total size of the stored tuples that the updates would delete or replace, as
// measured by tuple.Tuple.Size. This can far exceed the size of the updates themselves. The result is capped
// at limit, and is otherwise never an underestimate.
func (v View) DeletedBytes(updates []Update, limit int) int {
	size := 0
	for i := 0; i < len(updates) && size < limit; i++ {
		if t := &updates[i].Tuple; updates[i].Op == OpReplace {
			size += v.replacedBytes(t, limit-size)
		} else if old, ok := v.Stored(t.Key()); ok {
			size += old.Size()
		}
	}
	return min(size, limit)
}

// bytesPerVisit is a nominal size that DeletedBytes adds for each overflow tuple set it visits and each
// invisible version it skips. These steps find no tuple, so without a charge the size limit would not bound
// their number.
const bytesPerVisit = 32

// replacedBytes estimates the size of the tuples with t's object and relation. It stops reading when
// the estimate reaches limit.
func (v View) replacedBytes(t *tuple.Tuple, limit int) int {
	object := v.FindObject(v.g.syms.Lookup(t.Object.Type), t.Object.ID)
	if object == 0 {
		return 0
	}

	p, at := v.g.objects.at(object)
	size := bytesPerVisit * max(p.tupleSetCount(at)-scannedTupleSets, 0)
	if size >= limit {
		return limit
	}

	for _, shape := range v.g.tupleSetsOf(object, forward, tuple.Filter{Relation: t.Relation}) {
		it := v.Forward(object, shape)
		for more := true; more && size < limit; {
			var found bool
			found, more = it.NextWithin(ScanStep)
			size += bytesPerVisit * it.Skipped()
			if found {
				old := v.Tuple(it.Version())
				size += old.Size()
			}
		}
	}
	return size
}
