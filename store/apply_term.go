package store

import (
	"fmt"
	"iter"
	"slices"
)

// When the log is in PostgreSQL, the cluster begins a new incarnation whenever the database may have lost
// commits, even if it actually lost none. These incarnations are called terms. A term continues the previous
// term's data and revision numbers. Each ended term is recorded as a Predecessor, and its consistency tokens
// up to that revision remain fully valid.

// termPrefix is the key prefix of the records in SystemTenant that describe past terms.
const termPrefix = "term/"

func termKey(incarnation uint64) string { return fmt.Sprintf("%s%016x", termPrefix, incarnation) }

// EndTerm returns a record update that marks a term as ended at p.Revision. The update must be written to
// SystemTenant.
func EndTerm(p Predecessor) RecordUpdate {
	return RecordUpdate{Key: termKey(p.Incarnation), Value: AppendPredecessor(nil, p)}
}

// Terms yields the ended terms, oldest first. v must be a view of SystemTenant.
func (v View) Terms() iter.Seq[Predecessor] {
	return func(yield func(Predecessor) bool) {
		for _, record := range v.Records(termPrefix) {
			if len(record) == predecessorBytes && !yield(decodePredecessor(record)) {
				return
			}
		}
	}
}

// TermEntries returns log entries that tell a replica about new terms. Without them, the replica would accept
// consistency tokens for lost writes. The result covers the terms that began in the range (after, until], and
// is keyed by revision. None of those revisions changes any tuples.
func (s *Store) TermEntries(after, until uint64) (map[uint64][]byte, error) {
	st := s.state.Load()
	if st.incarnation <= 1 || st.tenant(SystemTenant) == nil {
		return nil, nil
	}
	system, err := s.View(SystemTenant, st.revision)
	if err != nil {
		return nil, fmt.Errorf("read the terms: %w", err)
	}

	entries := map[uint64][]byte{}
	next := st.incarnation
	for _, term := range slices.Backward(slices.Collect(system.Terms())) {
		if _, revision, _ := system.Record(termKey(term.Incarnation)); after < revision && revision <= until {
			var e Entry
			if term.Incarnation == 1 {
				// The replica has no system tenant yet, because CaptureReplica omits it in the first
				// incarnation.
				e.Commands = []Command{{Kind: KindCreateTenant, Tenant: SystemTenant}}
			}
			e.Commands = append(e.Commands, Command{Kind: KindIncarnation, NewIncarnation: next},
				Command{Kind: KindWrite, Tenant: SystemTenant, Records: []RecordUpdate{EndTerm(term)}})
			entries[revision] = e.AppendAt(nil, st.featureLevel())
		}
		next = term.Incarnation
	}
	return entries, nil
}

// Contains reports whether the store's data includes a given revision. The cluster and incarnation arguments
// identify the history that the revision belongs to; see Identity. The incarnation may be the current one or
// a past term.
func (s *Store) Contains(cluster [16]byte, incarnation, revision uint64) bool {
	if st := s.state.Load(); cluster != st.clusterDigest || incarnation == st.incarnation {
		return cluster == st.clusterDigest && revision <= st.revision
	}
	system, err := s.View(SystemTenant, 0)
	if err != nil {
		return false
	}
	record, _, _ := system.Record(termKey(incarnation))
	if len(record) != predecessorBytes {
		return false
	}
	term := decodePredecessor(record)
	return term.Cluster == cluster && revision <= term.Revision
}

// History is like Identity, but also returns how many times Adopt has rolled the store back to data that
// lacks its latest revision. The count is local to this store, and is not replicated.
func (s *Store) History() (digest [16]byte, incarnation, rewinds uint64) {
	st := s.state.Load()
	return st.clusterDigest, st.incarnation, st.rewinds
}
