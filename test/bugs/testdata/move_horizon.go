package store

// MoveHorizon raises this store's horizon without a command, so that it diverges from the other nodes.
func (s *Store) MoveHorizon(h uint64) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	next := *s.state.Load()
	if h > next.horizon && h <= next.revision {
		next.horizon = h
		s.state.Store(&next)
	}
}
