//go:build faults

package store

// MoveHorizon raises the horizon of this store alone, without a command, so that it diverges from
// the other replicas. It simulates a bug that the fault-injection tests must detect.
func (s *Store) MoveHorizon(h uint64) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	next := *s.state.Load()
	if h > next.horizon && h <= next.revision {
		next.horizon = h
		s.state.Store(&next)
	}
}
