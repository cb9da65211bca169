package work

import (
	"context"
	"sync"
)

// A Semaphore limits how many operations of one kind each owner may have at a time. Every owner has its own
// places, so nobody waits for another owner. A Semaphore is safe for concurrent use.
type Semaphore struct {
	places int

	mu sync.Mutex
	// owners has an entry for each owner that holds or awaits a place.
	owners map[Owner]*ownerPlaces
}

type ownerPlaces struct {
	// held has an element for each place that is held.
	held chan struct{}
	// users counts the operations that hold or await a place. Semaphore.mu guards it.
	users int
}

// NewSemaphore returns a semaphore with a number of places for each owner.
func NewSemaphore(places int) *Semaphore {
	return &Semaphore{places: places, owners: map[Owner]*ownerPlaces{}}
}

// TryAcquire takes a place of an owner if one is free. The caller must then call release once.
func (s *Semaphore) TryAcquire(owner Owner) (release func(), isAcquired bool) {
	p := s.join(owner)
	select {
	case p.held <- struct{}{}:
		return func() { s.release(owner, p) }, true
	default:
		s.leave(owner, p)
		return nil, false
	}
}

// Acquire works like TryAcquire, but waits for a place, and suspends the task of ctx during the wait. The error
// is the cause of ctx.
func (s *Semaphore) Acquire(ctx context.Context, owner Owner) (release func(), err error) {
	if release, isAcquired := s.TryAcquire(owner); isAcquired {
		return release, nil
	}
	defer Suspend(ctx).Resume(ctx)
	p := s.join(owner)
	select {
	case p.held <- struct{}{}:
		return func() { s.release(owner, p) }, nil
	case <-ctx.Done():
		s.leave(owner, p)
		return nil, context.Cause(ctx)
	}
}

func (s *Semaphore) release(owner Owner, p *ownerPlaces) {
	<-p.held
	s.leave(owner, p)
}

func (s *Semaphore) join(owner Owner) *ownerPlaces {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.owners[owner]
	if p == nil {
		p = &ownerPlaces{held: make(chan struct{}, s.places)}
		s.owners[owner] = p
	}
	p.users++
	return p
}

func (s *Semaphore) leave(owner Owner, p *ownerPlaces) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.users--
	if p.users == 0 {
		delete(s.owners, owner)
	}
}
