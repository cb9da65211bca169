package check

import (
	"context"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
)

// A Batch evaluates the checks of one request at one view. Consecutive checks with the same subjects, context and
// graph.SharedContextual share their walk. All checks must have the same scheduler. A Batch is not safe for
// concurrent use.
type Batch struct {
	checker *Checker
	ctx     context.Context
	graph   *graph.Graph
	view    store.View
	walks   graph.Batch

	// resolved holds the current chunk of checks. Only its first used elements have been written.
	resolved [batchChunk]graph.Resolved
	used     int
	// query is the check that is being evaluated. It points into resolved.
	query *graph.Resolved
	coalescing
	// hasWaited is set once any check of the batch has waited for a flight.
	hasWaited bool
	digests   contextDigests
	// sincePause is the work on keys and validations since they last yielded to the scheduler, in lookups.
	sincePause int
	// cost sums up the walks, so that the batch updates the shared counters only once.
	cost walkCost
}

type walkCost struct{ walks, steps, reads uint64 }

// batchChunk is the number of checks that a Batch resolves at a time, before it evaluates them. Resolving a
// check loads data that its walk needs too. Small chunks keep that data in the CPU cache.
const batchChunk = 16

var batches = sync.Pool{New: func() any { return new(Batch) }}

// OpenBatch returns a Batch for the view v. The caller must close it, even after a panic.
func (c *Checker) OpenBatch(ctx context.Context, g *graph.Graph, v store.View) *Batch {
	b := batches.Get().(*Batch)
	// With separate assignments, the function would be too large to inline.
	b.checker, b.ctx, b.graph, b.view = c, ctx, g, v
	return b
}

// Close frees the batch. Do not use it afterward.
func (b *Batch) Close() {
	// A flight is left only if its walk has panicked.
	b.endFlight()
	b.walks.Reset()

	if b.cost != (walkCost{}) {
		n := b.checker.counters()
		n.walks.Add(b.cost.walks)
		n.steps.Add(b.cost.steps)
		n.reads.Add(b.cost.reads)
	}

	clear(b.resolved[:b.used])
	b.digests.reset()
	b.checker = nil
	b.ctx = nil
	b.graph = nil
	b.view = store.View{}
	b.used = 0
	b.sincePause = 0
	b.coalescing = coalescing{}
	b.hasWaited = false
	b.cost = walkCost{}
	batches.Put(b)
}

// A BatchItemResult is the result or the error of one check in a batch.
type BatchItemResult struct {
	Result graph.Result
	Err    error
}

// Check evaluates each check qs[i] and stores the result in out[i]. The two slices must have the same length.
// Check modifies qs: it sets the Checker's limits on every check that has none.
func (b *Batch) Check(qs []graph.Query, out []BatchItemResult) {
	var errs [batchChunk]error
	for len(qs) > 0 {
		n := min(len(qs), batchChunk)
		for i := range qs[:n] {
			if qs[i].Limits == (graph.Limits{}) {
				qs[i].Limits = b.checker.limits
			}
		}

		b.used = max(b.used, n)
		b.graph.ResolveAll(b.ctx, b.view, qs[:n], b.resolved[:n], errs[:n])
		for i := range n {
			out[i] = BatchItemResult{Err: errs[i]}
			if errs[i] == nil {
				out[i].Err = b.decide(&b.resolved[i], &out[i].Result)
			}
		}

		qs, out = qs[n:], out[n:]
	}
}

// decide takes the result of r from the cache, from a walk, or from an equal check in flight.
func (b *Batch) decide(r *graph.Resolved, out *graph.Result) error {
	b.query = r
	var cache graph.Cache
	if b.checker.cache != nil && r.IsStored() {
		cache = b
	}

	if cache != nil && b.graph.WasExpensive(r.Program) {
		if a, ok := b.Find(b.wholeCheck()); ok {
			*out = a
			return nil
		}
	}

	waiter, _ := r.Scheduler.(Waiter)
	for waits := 0; ; waits++ {
		if waits == maxWaits {
			waiter = nil
		}

		b.coalescing = coalescing{waiter: waiter}
		err := b.walks.Check(b.ctx, b.graph, &b.view, r, cache, out)
		b.cost.steps += uint64(out.Steps)
		b.cost.reads += uint64(out.Reads)

		if b.led != nil {
			if err == nil {
				b.led.result = *out
				b.led.result.Missing = slices.Clone(out.Missing)
			}
			b.endFlight()
		}

		if b.awaited == nil {
			b.cost.walks++
			return err
		}
		if b.awaitFlight(waiter, out) {
			return nil
		}
	}
}

func (b *Batch) wholeCheck() graph.Subcheck {
	return graph.Subcheck{Program: b.query.Program, Object: b.query.Object}
}

// pause yields to other requests if the cache has done much work since it last did so. It returns false if the
// scheduler stops the request. The check then bypasses the cache, and its walk gets the error at its next pause.
func (b *Batch) pause() bool {
	const pauseEvery = 1024
	if s := b.query.Scheduler; b.sincePause > pauseEvery && s != nil {
		if s.Pause(b.ctx) != nil {
			return false
		}
		b.sincePause = 0
	}
	return true
}
