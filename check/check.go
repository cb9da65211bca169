// Package check answers questions from a cache, and by a walk of the graph where the cache
// has no valid answer. See DESIGN.md.
//
// This package is not part of the supported API and may change in any version.
package check

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/ristretto/v2"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/internal/system/stripe"
	"github.com/pemba-authz/pemba/store"
)

// EntryCost is the memory of an entry without context, in bytes, including its share of the cache's
// tables.
const EntryCost = 384

const (
	defaultMaxCost = 64 << 20
	defaultMinWork = 40
)

// Options configures a Checker. The zero value is the default.
type Options struct {
	// MaxCost is the maximum size of the cache, in bytes. 0 = 64 MiB, negative = no cache.
	MaxCost int64
	// Limits apply to questions without limits of their own.
	Limits graph.Limits
	// MinWork is the number of steps and reads from which a walk counts as expensive.
	// Walks that evaluate caveats always do. Default 40.
	MinWork int
	// Eager caches every answer at once. By default, an answer is cached when the same
	// question leads to an expensive walk for the second time.
	Eager bool
}

// Checker answers questions. It is safe for concurrent use, also with Close.
type Checker struct {
	limits    graph.Limits
	minWork   int                              // of an expensive walk
	cache     *ristretto.Cache[uint64, *entry] // nil = off
	seed      uint64
	expensive []atomic.Uint32 // tags of recent questions with expensive walks, by hash; nil = eager
	stats     [stripes]counters
	closing   sync.Once
}

// tagSlots returns the length of Checker.expensive for a cache of n entries: a power of two, about
// twice as many.
func tagSlots(n int64) int {
	return 1 << min(max(bits.Len64(uint64(n))+1, 16), 22)
}

// New returns a Checker. Its owner closes it.
func New(o Options) (*Checker, error) {
	c := &Checker{limits: o.Limits, seed: maphash.Comparable(maphash.MakeSeed(), 0)}
	if o.MaxCost < 0 {
		return c, nil
	}
	maxCost := o.MaxCost
	if maxCost == 0 {
		maxCost = defaultMaxCost
	}
	cache, err := ristretto.NewCache(&ristretto.Config[uint64, *entry]{
		NumCounters:        max(64, 10*(maxCost/EntryCost)),
		MaxCost:            maxCost,
		BufferItems:        64,
		IgnoreInternalCost: true, // EntryCost has it
		KeyToHash:          func(h uint64) (uint64, uint64) { return h, 0 },
	})
	if err != nil {
		return nil, fmt.Errorf("make cache: %w", err)
	}
	c.cache = cache
	if !o.Eager && !faulty.On { // the fault harness asks only cheap questions
		c.minWork = cmp.Or(o.MinWork, defaultMinWork)
		c.expensive = make([]atomic.Uint32, tagSlots(maxCost/EntryCost))
	}
	return c, nil
}

// Close deletes the cache and stops its goroutines. Questions can still be asked.
func (c *Checker) Close() {
	if c.cache == nil {
		return
	}
	c.closing.Do(func() {
		for i := range c.stats {
			c.stats[i].closeMu.Lock() // and never unlock it: nothing uses the cache any more
		}
		c.cache.Close()
	})
}

// Wait returns when the cache has stored or rejected all answers so far, which it does in the
// background. It is for tests that count hits.
func (c *Checker) Wait() {
	if c.cache != nil {
		c.cache.Wait()
	}
}

// Check answers q at v, as g.Check does. For an answer from the cache, steps and reads are 0.
func (c *Checker) Check(ctx context.Context, g *graph.Graph, v store.View, q *graph.Question) (a graph.Answer, err error) {
	if q.Limits == (graph.Limits{}) && c.limits != (graph.Limits{}) {
		limited := *q
		limited.Limits = c.limits
		q = &limited
	}
	r, err := g.Resolve(v, q)
	if err != nil {
		return a, err
	}
	var p probe
	a, hit := c.probe(&p, g, v, &r)
	if hit {
		return a, nil
	}
	a, err = g.CheckResolved(ctx, v, &r)
	c.finishWalk(&p, g, v, &r, &a, err)
	return a, err
}

// finishWalk caches and counts the answer to a single question.
func (c *Checker) finishWalk(p *probe, g *graph.Graph, v store.View, r *graph.Resolved, a *graph.Answer, err error) {
	c.admit(p, g, v, r, a, err)
	var done walkCost
	done.add(a)
	c.count(&done)
}

// probe is a question between its lookup in the cache and the end of its walk.
type probe struct {
	lookup
	cacheable bool
	repeated  bool // its last walk was expensive, too
}

// probe returns the cached answer to r, if there is a valid one. Otherwise the caller walks
// and then calls admit.
func (c *Checker) probe(p *probe, g *graph.Graph, v store.View, r *graph.Resolved) (a graph.Answer, hit bool) {
	if c.cache == nil {
		return a, false
	}
	if p.lookup, p.cacheable = c.keyOf(g, v, r); !p.cacheable {
		return a, false
	}
	if p.repeated = c.wasExpensive(p.hash); !p.repeated { // so there is no entry
		c.counters().misses.Add(1)
		return a, false
	}
	e, hit := c.find(&p.lookup, v, r.Now)
	if !hit {
		return a, false
	}
	p.release()
	return e.answer(), true
}

// admit caches the answer of an expensive walk if the last one for the same question was
// expensive, too: an entry costs more than most walks, and many questions never repeat.
// Errors and conditional answers are never cached.
func (c *Checker) admit(p *probe, g *graph.Graph, v store.View, r *graph.Resolved, a *graph.Answer, err error) {
	if !p.cacheable {
		return
	}
	if err == nil && a.Decision != graph.Conditional && (a.Steps+a.Reads >= c.minWork || a.UsedContext) {
		if p.repeated {
			c.put(&p.lookup, newEntry(&p.lookup, g, v, r, *a))
		} else {
			slot, tag := c.tag(p.hash)
			slot.Store(tag)
		}
	}
	p.release()
}

// walkCost is the number of some walks, and their total cost.
type walkCost struct{ walks, steps, reads uint64 }

func (w *walkCost) add(a *graph.Answer) {
	w.walks++
	w.steps += uint64(a.Steps)
	w.reads += uint64(a.Reads)
}

func (c *Checker) count(w *walkCost) {
	if w.walks == 0 {
		return
	}
	n := c.counters()
	n.walks.Add(w.walks)
	n.steps.Add(w.steps)
	n.reads.Add(w.reads)
}

// find returns the cached answer to a question, if it is valid at v and now.
func (c *Checker) find(k *lookup, v store.View, now int64) (*entry, bool) {
	n := c.counters()
	if !n.closeMu.TryRLock() {
		return nil, false
	}
	e, ok := c.cache.Get(k.hash)
	n.closeMu.RUnlock()
	switch {
	case !ok || !k.equals(&e.key):
		n.misses.Add(1)
		return nil, false
	case !e.isValid(v, now):
		n.stale.Add(1)
		return nil, false
	}
	n.hits.Add(1)
	return e, true
}

// wasExpensive reports whether the last walk for a question with that hash was expensive.
// A collision costs an entry or a walk, and never changes an answer.
func (c *Checker) wasExpensive(hash uint64) bool {
	if c.expensive == nil {
		return true
	}
	slot, tag := c.tag(hash)
	return slot.Load() == tag
}

func (c *Checker) tag(hash uint64) (*atomic.Uint32, uint32) {
	return &c.expensive[hash&uint64(len(c.expensive)-1)], uint32(hash>>32) | 1
}

func (c *Checker) put(k *lookup, e *entry) {
	n := c.counters()
	if !n.closeMu.TryRLock() {
		return
	}
	defer n.closeMu.RUnlock()
	if c.cache.Set(k.hash, e, int64(EntryCost+len(e.key.rest))) {
		n.sets.Add(1)
	} else {
		n.rejected.Add(1)
	}
}

// Result is the answer to one question of a batch, or its error.
type Result struct {
	Answer graph.Answer
	Err    error
}

// Batch answers questions at one view, independently of each other, and stores the results in out,
// which has the same length. It sets the limits of questions without any to those of the Checker.
func (c *Checker) Batch(ctx context.Context, g *graph.Graph, v store.View, qs []graph.Question, out []Result) {
	var (
		resolved [batchChunk]graph.Resolved
		errs     [batchChunk]error
		done     walkCost
	)
	for len(qs) > 0 {
		n := min(len(qs), batchChunk)
		for i := range qs[:n] {
			if qs[i].Limits == (graph.Limits{}) {
				qs[i].Limits = c.limits
			}
		}
		g.ResolveAll(v, qs[:n], resolved[:n], errs[:n])
		c.checkResolved(ctx, g, v, resolved[:n], errs[:n], out[:n], &done)
		qs, out = qs[n:], out[n:]
	}
	c.count(&done)
}

// checkResolved is Batch for up to batchChunk questions that were resolved, with errors in errs.
func (c *Checker) checkResolved(ctx context.Context, g *graph.Graph, v store.View, rs []graph.Resolved, errs []error, out []Result, done *walkCost) {
	var (
		probes  [batchChunk]probe
		walks   [batchChunk]*graph.Resolved // of those that the cache does not answer
		answers [batchChunk]graph.Answer
		failed  [batchChunk]error
	)
	for i := range rs {
		out[i] = Result{Err: errs[i]}
		if errs[i] != nil {
			continue
		}
		a, hit := c.probe(&probes[i], g, v, &rs[i])
		if out[i].Answer = a; !hit {
			walks[i] = &rs[i]
		}
	}
	g.CheckAll(ctx, v, walks[:len(rs)], answers[:len(rs)], failed[:len(rs)])
	for i, r := range walks[:len(rs)] {
		if r != nil {
			out[i] = Result{answers[i], failed[i]}
			c.admit(&probes[i], g, v, r, &answers[i], failed[i])
			done.add(&answers[i])
		}
	}
}

// batchChunk is the number of questions of a batch that are resolved before they are walked. It is small,
// so that the data which was read for their names is still in the processor's cache.
const batchChunk = 16

// stripes is the number of parts of the counters, a power of two. With several parts, processors rarely
// wait for each other.
const stripes = 8

// counters is one part of the counters, on cache lines of its own.
type counters struct {
	hits, misses, stale, sets, rejected, walks, steps, reads atomic.Uint64

	closeMu sync.RWMutex // held for reading while the cache is used, and for writing from Close on
	_       [40]byte
}

// counters returns the part for the current processor.
func (c *Checker) counters() *counters { return &c.stats[stripe.Index(stripes)] }

// Stats are counters since New.
type Stats struct {
	Hits     uint64 // answers from the cache
	Misses   uint64 // questions without a cached answer
	Stale    uint64 // questions whose cached answer was no longer valid
	Sets     uint64 // answers passed to the cache
	Rejected uint64 // answers that the cache dropped because it was busy
	Walks    uint64 // questions answered by a walk
	Steps    uint64 // of those walks
	Reads    uint64 // of those walks
}

// Stats returns the counters. Each is exact, but they may be from slightly different moments.
func (c *Checker) Stats() (sum Stats) {
	for i := range c.stats {
		s := &c.stats[i]
		sum.Hits += s.hits.Load()
		sum.Misses += s.misses.Load()
		sum.Stale += s.stale.Load()
		sum.Sets += s.sets.Load()
		sum.Rejected += s.rejected.Load()
		sum.Walks += s.walks.Load()
		sum.Steps += s.steps.Load()
		sum.Reads += s.reads.Load()
	}
	return sum
}
