package check

import (
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/graph"
)

// This file prevents a cache stampede by coalescing equal checks, a technique also known as singleflight.
//
// Every check that misses the cache starts its own walk. Once the walk turns out to be long, it looks for an equal
// check in flight. If there is one, it stops, frees its memory and its scheduler slot, and waits for that result.
// Otherwise it registers a flight of its own. So cheap checks pay nothing, and a cold cache is covered too.
//
// A check never waits while it leads a flight, and a waiter holds no slot, so waiting cannot cause a deadlock.

// maxWaits limits how often one check waits. If the first leader has no usable result, for example because it was
// canceled, one of the waiters takes over. If that fails too, they all evaluate the check concurrently.
const maxWaits = 2

// A Waiter is a graph.Scheduler whose checks can wait for an equal check. Checks with any other scheduler are not
// coalesced.
type Waiter interface {
	// MayWait reports whether the request may wait for expensive work.
	MayWait(ctx context.Context) bool
	// Wait frees the request's slot until done is closed or ctx has ended.
	Wait(ctx context.Context, done <-chan struct{})
}

// A flight is a long walk in progress.
type flight struct {
	key      key
	revision uint64
	// done is closed when the walk has ended, after result has been set.
	done chan struct{}
	// result stays zero if the walk has failed, and is then valid at no time.
	result graph.Result
}

// coalescing is the state of one attempt to evaluate a check. At most one of its flights is set.
type coalescing struct {
	// waiter is nil if the attempt will not look for a flight, or has already done so.
	waiter       Waiter
	led, awaited *flight
}

// errCoalesced stops a walk whose check will wait for a flight. It never reaches the caller.
var errCoalesced = errors.New("an equal check is in flight")

// Coalesce implements graph.Cache.
func (b *Batch) Coalesce(isLong bool) error {
	// A batch that has waited is probably part of a stampede, so it looks for a flight at once. Otherwise its
	// abandoned walks would add up until it needs a long slot, and the scheduler might reject it.
	if !isLong && !b.hasWaited {
		return nil
	}
	if b.waiter != nil && b.waiter.MayWait(b.ctx) {
		if k, ok := b.keyOf(b.wholeCheck()); ok {
			b.joinFlight(&k)
		}
	}
	b.waiter = nil
	if b.awaited != nil {
		return errCoalesced
	}
	return nil
}

// joinFlight selects a flight whose result will be valid at b's revision, or else starts one.
func (b *Batch) joinFlight(k *key) {
	c := b.checker
	var newest *flight
	c.flightsMu.Lock()
	for _, f := range c.flights[k.hash] {
		if f.key.equals(k) && (newest == nil || f.revision > newest.revision) {
			newest = f
		}
	}
	c.flightsMu.Unlock()

	if newest != nil {
		if ok, _ := b.graph.IsUnchanged(&b.view, newest.revision, k.Subcheck, k.subjects, maxBudget); ok {
			b.awaited = newest
			return
		}
	}

	// Look again, because another check may have started a flight while the mutex was unlocked.
	c.flightsMu.Lock()
	defer c.flightsMu.Unlock()
	for _, f := range c.flights[k.hash] {
		if f.key.equals(k) && f.revision == b.view.Revision() {
			b.awaited = f
			return
		}
	}

	// The key refers to the query's subjects. That is safe, because only registered flights are compared.
	b.led = &flight{key: *k, revision: b.view.Revision(), done: make(chan struct{})}
	c.flights[k.hash] = append(c.flights[k.hash], b.led)
}

// endFlight wakes the waiters of the flight that b leads, if there is one.
func (b *Batch) endFlight() {
	c := b.checker
	f := b.led
	if f == nil {
		return
	}
	b.led = nil
	// Wake the waiters after unlocking, because their next checks need the lock.
	defer close(f.done)
	c.flightsMu.Lock()
	defer c.flightsMu.Unlock()
	c.flights[f.key.hash] = slices.DeleteFunc(c.flights[f.key.hash], func(other *flight) bool { return other == f })
	if len(c.flights[f.key.hash]) == 0 {
		delete(c.flights, f.key.hash)
	}
}

// awaitFlight waits for b.awaited. If its result is valid for the current check, it stores the result in out and
// returns true.
func (b *Batch) awaitFlight(waiter Waiter, out *graph.Result) bool {
	b.hasWaited = true
	b.walks.Reset()
	waiter.Wait(b.ctx, b.awaited.done)
	a := &b.awaited.result
	if now := b.query.Now; b.ctx.Err() != nil || now < a.Since || now >= a.Until {
		return false
	}
	n := b.checker.counters()
	n.coalesced.Add(1)
	n.saved.Add(uint64(max(a.Steps+a.Reads-out.Steps-out.Reads, 0)))
	out.Decision = a.Decision
	out.Missing = slices.Clone(a.Missing)
	out.Since = a.Since
	out.Until = a.Until
	return true
}
