package store

import "errors"

// ErrDiscarded is returned by Capture.WriteTo if Discard has been called since the capture.
var ErrDiscarded = errors.New("the data was found to be damaged, and has been discarded")

// Discard is Drop for data that is known to be damaged. It also makes all existing captures fail, so
// that no snapshot or backup of the data is completed. Apply must not be called until Adopt has
// replaced the data.
func (s *Store) Discard(keep string) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	// The requests are not removed one by one, because their counters may be damaged.
	s.requests = requests{}
	s.dropTenants(keep)
	s.discards.Add(1)
}

// Discards returns the number of calls of Discard. Whoever keeps a view for long should read the number
// before taking the view, and stop using the view when the number has changed.
func (s *Store) Discards() uint64 { return s.discards.Load() }

// Adopt replaces the whole state by that of from, which must not be used afterwards. Unlike Restore, it
// also replaces the symbols, which may have been damaged. Schemas that were compiled with the old symbols
// are not valid for new views.
func (s *Store) Adopt(from *Store) {
	from.writeMu.Lock()
	defer from.writeMu.Unlock()
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.syms.Store(from.Symbols())
	s.requests = from.requests
	// Background work must not continue under the lock of from. It resumes when the horizon rises.
	from.reclaiming = nil
	s.resetTenants(from.state.Load())
	s.publish(from.state.Load(), nil)
}
