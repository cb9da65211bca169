package store

import "sync"

// A Signal fires at the next revision that may change a tenant. All callers that wait for the same tenant
// share one Signal.
type Signal struct {
	store *Store
	done  chan struct{}
	// quietUntil is the last revision before the change, or 0 if that is unknown. It is set before
	// done is closed. Guarded by signals.mu.
	quietUntil uint64
}

// signals holds a Signal for each tenant that someone is waiting on.
type signals struct {
	// mu guards byTenant. The writer also holds it while it publishes a state. This lets NextChange read the
	// revision and get a signal atomically, so that no change is missed.
	mu       sync.Mutex
	byTenant map[string]*Signal
}

// NextChange returns a signal and the current revision. The signal fires when a later revision contains a
// command for the tenant. If the tenant does not exist, the signal has already fired.
func (s *Store) NextChange(tenant string) (*Signal, uint64) {
	s.signals.mu.Lock()
	defer s.signals.mu.Unlock()
	st := s.state.Load()
	signal := s.signals.byTenant[tenant]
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

// Done returns a channel that is closed when the revision with the change is readable, or when the
// store's whole state has been replaced.
func (s *Signal) Done() <-chan struct{} { return s.done }

// Quiet returns the newest revision at which the tenant is known to be unchanged since the call to
// NextChange. It returns 0 if that is unknown. isDone reports whether the signal has fired.
func (s *Signal) Quiet() (until uint64, isDone bool) {
	s.store.signals.mu.Lock()
	defer s.store.signals.mu.Unlock()
	select {
	case <-s.done:
		return s.quietUntil, true
	default:
		return s.store.Revision(), false
	}
}

// publish installs a new state, and fires the signal of each tenant that the commands apply to. It fires all
// signals if commands is nil or the cluster's incarnation has changed.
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
