package store

import "testing"

// A compaction copies a record, and then the horizon passes the record's deletion. The copied
// version must not become visible again.
func TestCompaction_ADeletedRecordStaysDeleted(t *testing.T) {
	s := ready(t)
	record := func(rev uint64, u RecordUpdate) {
		apply(t, s, rev, Command{Kind: KindWrite, Tenant: "default", Records: []RecordUpdate{u}})
	}
	record(2, RecordUpdate{Key: "key", Value: []byte("x")})
	record(3, RecordUpdate{Key: "key", Delete: true})
	g := s.state.Load().tenant("default").gen.Load()
	h := newCompaction(g)
	for h.records.len() < g.records.newest("key")-1 {
		h.step(1, 2)
	}
	h.step(1<<20, 3)
	to := h.finish(3)
	for rev := uint64(3); rev < 5; rev++ {
		if r := to.records.at("key", rev); r != nil {
			t.Errorf("at revision %d: got the value %q from revision %d, want no record", rev, r.value, r.created)
		}
	}
}
