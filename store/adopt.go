package store

// Adopt replaces the whole state by that of from, which must not be used afterwards. Both stores must
// have the same Options.Symbols, and Adopt panics otherwise. It returns true if from does not contain the
// newest revision of s, which History then counts.
func (s *Store) Adopt(from *Store) (isRewound bool) {
	if from.Symbols() != s.Symbols() {
		panic("store: Adopt needs a store with the same symbols")
	}
	from.writeMu.Lock()
	defer from.writeMu.Unlock()
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.requests = from.requests
	// Background work must not continue under the lock of from. It resumes when the horizon rises.
	from.reclaiming = nil
	old, next := s.state.Load(), *from.state.Load()
	next.rewinds = old.rewinds
	isRewound = old.incarnation != 0 && !from.Contains(old.clusterDigest, old.incarnation, old.revision)
	if isRewound {
		next.rewinds++
	}
	s.resetTenants(&next)
	s.publish(&next, nil)
	return isRewound
}
