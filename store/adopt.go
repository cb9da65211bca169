package store

// Adopt replaces the whole state by that of from, which must not be used afterwards. Both stores must
// have the same Options.Symbols, and Adopt panics otherwise.
func (s *Store) Adopt(from *Store) {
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
	s.resetTenants(from.state.Load())
	s.publish(from.state.Load(), nil)
}
