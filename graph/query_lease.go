package graph

import "context"

// A Lender is a Scheduler that also limits the memory of queries.
type Lender interface {
	// Lease returns an empty lease for the query associated with ctx.
	Lease(ctx context.Context) Lease
}

// A Lease is a memory reservation for one part of a query.
type Lease interface {
	// Raise grows the reservation to the given total size. If it returns an error, the query must end.
	Raise(bytes int64) error
	// Release frees the reservation.
	Release()
}

// LeaseFrom returns a new memory lease from s. If s is nil or not a Lender, the lease is unlimited.
func LeaseFrom(ctx context.Context, s Scheduler) Lease {
	if lender, ok := s.(Lender); ok {
		return lender.Lease(ctx)
	}
	return unlimitedLease{}
}

type unlimitedLease struct{}

func (unlimitedLease) Raise(int64) error { return nil }
func (unlimitedLease) Release()          {}

// maxUnleased is the number of bytes that a walk may hold without a lease.
const maxUnleased = 64 << 10

// walkMemory tracks the memory that a walk has reserved. Its tables keep their memory until the walk ends, so
// the reservation never shrinks.
type walkMemory struct {
	// lease is nil until the walk exceeds maxUnleased.
	lease  Lease
	leased int64
	// rejection is the error from Lease.Raise, once a reservation has failed.
	rejection error
	// list, if not nil, is a list query whose tables are also charged to this lease.
	list *list
	// kept counts the bytes held by the walk's caller, such as an expansion, an explanation or a row filter.
	kept int
}

// bytes estimates the memory used by w's tables. They grow as the walk reads tuples.
func (w *walk) bytes() int64 {
	// These sizes include hash slots, queues, and the unused ends of slices.
	const entryBytes, visitBytes, groupBytes, caveatBytes, stateBytes, wordBytes = 120, 64, 16, 64, 72, 56
	size := len(w.memo.entries)*entryBytes + len(w.shortcut.visits.list)*visitBytes + len(w.groups.all)*groupBytes + len(w.caveats.values)*caveatBytes
	if l := w.memory.list; l != nil {
		size += len(l.states.entries)*stateBytes + len(l.listed.words)*wordBytes
	}
	return int64(size + w.memory.kept)
}

// leaseMemory reserves enough memory for w's tables. If it returns an error, the query must end.
func (w *walk) leaseMemory() error {
	err := w.memory.raise(&w.budget, w.bytes())
	if searches := &w.narrowing.memory; err != nil && searches.lease != nil {
		// Reverse searches are optional, so release their memory and retry. walk.narrow will see the
		// rejection and end them.
		searches.release()
		searches.rejection = err
		w.memory.leased = 0
		w.memory.rejection = nil
		err = w.memory.raise(&w.budget, w.bytes())
	}
	return err
}

// raise grows the reservation to at least the given size. b supplies the query's context and scheduler.
func (m *walkMemory) raise(b *budget, bytes int64) error {
	// If the context has ended, the query is about to free its memory, so there is no need to reserve more.
	if m.rejection != nil || bytes <= max(m.leased, maxUnleased) || b.ctx.Err() != nil {
		return m.rejection
	}
	if m.lease == nil {
		m.lease = LeaseFrom(b.ctx, b.scheduler)
	}
	// Reserve a little extra, so that Raise is rarely called.
	m.leased = bytes + bytes/16
	m.rejection = m.lease.Raise(m.leased)
	return m.rejection
}

// release ends the lease, if there is one.
func (m *walkMemory) release() {
	m.kept = 0
	m.rejection = nil
	if m.lease != nil {
		m.lease.Release()
		*m = walkMemory{}
	}
}
