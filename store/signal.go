package store

import "sync"

// A Signal tells when a tenant may have changed. All callers that wait for the same change share one.
type Signal struct {
	store      *Store
	done       chan struct{}
	quietUntil uint64 // guarded by signals.mu; set when done is closed
}

// signals holds the signal of each tenant for which a caller waits.
type signals struct {
	mu       sync.Mutex // also held while the writer publishes a state, so that no change is missed
	byTenant map[string]*Signal
}

// NextChange returns the newest revision, and a signal of the first later one that has a command for
// the tenant. Commands for other tenants cost its callers nothing.
func (s *Store) NextChange(tenant string) (*Signal, uint64) {
	s.signals.mu.Lock()
	defer s.signals.mu.Unlock()
	st, signal := s.state.Load(), s.signals.byTenant[tenant]
	if signal != nil {
		return signal, st.revision
	}
	signal = &Signal{store: s, done: make(chan struct{})}
	if st.tenant(tenant) == nil {
		close(signal.done)
	} else {
		s.signals.byTenant[tenant] = signal
	}
	return signal, st.revision
}

// Done is closed when the revision with the change is readable, or the state has been replaced.
func (c *Signal) Done() <-chan struct{} { return c.done }

// Quiet returns a revision up to which the tenant has not changed since NextChange, which may be 0, and
// whether Done is closed.
func (c *Signal) Quiet() (until uint64, isDone bool) {
	c.store.signals.mu.Lock()
	defer c.store.signals.mu.Unlock()
	select {
	case <-c.done:
		return c.quietUntil, true
	default:
		return c.store.Revision(), false
	}
}

// publish makes next the state, and signals the tenants of the commands that have led to it; nil = all tenants.
func (s *Store) publish(next *state, commands []Command) {
	s.signals.mu.Lock()
	defer s.signals.mu.Unlock()
	old := s.state.Swap(next)
	if commands == nil || next.incarnation != old.incarnation {
		for _, signal := range s.signals.byTenant {
			close(signal.done)
		}
		clear(s.signals.byTenant)
	}
	for i := range commands {
		if signal := s.signals.byTenant[commands[i].Tenant]; signal != nil {
			signal.quietUntil = old.revision
			close(signal.done)
			delete(s.signals.byTenant, commands[i].Tenant)
		}
	}
}
