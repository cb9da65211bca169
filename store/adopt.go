package store

// Adopt moves the state of another store into s. The other store must not be used afterward. Adopt panics
// unless the two stores have the same Options.Symbols.
//
// isRewound is true if the adopted state does not include the latest revision of s. The History method counts
// such rewinds.
func (s *Store) Adopt(from *Store) (isRewound bool) {
	if from.Symbols() != s.Symbols() {
		panic("store: Adopt needs a store with the same symbols")
	}

	from.writeMu.Lock()
	defer from.writeMu.Unlock()
	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	s.requests = from.requests
	// Stop the other store's background compactions, because they use that store's lock. s resumes them when
	// its horizon rises.
	from.reclaiming = nil

	old := s.state.Load()
	next := *from.state.Load()
	next.rewinds = old.rewinds
	isRewound = old.incarnation != 0 && !from.Contains(old.clusterDigest, old.incarnation, old.revision)
	if isRewound {
		next.rewinds++
	}

	s.resetTenants(&next)
	s.publish(&next, nil)
	return isRewound
}
