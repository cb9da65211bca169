package store

import "unsafe"

// These constants estimate the memory that one item takes, in bytes.
const (
	versionBytes = 45  // a tuple version with its postings, without names
	objectBytes  = 40  // an object or subject, without its ID
	requestBytes = 280 // the outcome of a request ID, with the ID and its entry in the index
	symbolBytes  = 100 // a name or a shape
	recordBytes  = int64(unsafe.Sizeof(recordVersion{})) + 16
	tenantBytes  = int64(unsafe.Sizeof(generation{})) + 512
)

func (v *recordVersion) bytes() int64 { return recordBytes + int64(len(v.key)+len(v.value)) }

// Size returns the memory of the replicated state in bytes: the tuples, history and records of all tenants, and
// the outcomes of requests. Unfinished compactions do not count. It blocks the writer for a time proportional to
// the number of tenants.
func (s *Store) Size() int64 {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	size := s.requests.bytes + int64(s.Symbols().len())*symbolBytes
	for ts := range s.state.Load().tenants.all() {
		g := ts.gen.Load()
		if g.size == 0 {
			var m Memory
			m.add(g)
			g.size = m.Total() - m.Copies + g.records.bytes + tenantBytes
		}
		size += g.size
	}
	return size
}

// TenantSize estimates the memory, in bytes, of a tenant's retained tuples and records and of the
// outcomes of its requests. Unlike Size, it falls as soon as the horizon passes a deletion, without
// waiting for a compaction. It returns 0 if the tenant does not exist.
//
// The result may differ between nodes. TenantSize waits until no write is in progress.
func (s *Store) TenantSize(tenant string) int64 {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	ts := s.state.Load().tenant(tenant)
	if ts == nil {
		return 0
	}
	g := ts.gen.Load()
	size := g.records.bytes - g.deadRecordBytes + ts.requests.bytes
	if versions := g.versions.len(); versions > 0 {
		// Each retained version is charged an equal share of the memory for objects and strings.
		names := float64(g.objects.len())*objectBytes + float64(g.strings.used)*textUnit
		size += int64(float64(g.retainedVersions()) * (versionBytes + names/float64(versions)))
	}
	return size
}

// Growth estimates the number of bytes that c adds to TenantSize. It is 0 if c only deletes.
func (c *Command) Growth() int64 {
	size := 0
	for i := range c.Updates {
		if u := &c.Updates[i]; u.Op != OpDelete {
			size += versionBytes + objectBytes + len(u.Tuple.Object.ID) + len(u.Tuple.Subject.ID) + len(u.Tuple.Context)
		}
	}
	for _, r := range c.Records {
		size += len(r.Value)
	}
	return int64(size)
}
