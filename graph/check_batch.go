package graph

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"reflect"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// A Batch evaluates checks one after another. Consecutive checks that differ only in their object and permission
// share one walk, with its memo, groups, caveat results and reverse searches. Checks with contextual tuples must
// also have the same Query.Shared.
//
// Neither sharing nor a Cache changes a decision or causes an error. They may yield the correct decision where a
// fresh walk would reach a limit. The period from Result.Since to Result.Until may differ from a fresh walk's, but
// the decision holds throughout it.
//
// The zero value is ready to use, and the caller must call Reset at the end. A Batch is not safe for concurrent
// use.
type Batch struct {
	// walk is nil before the first check.
	walk *walk
	// isReusable is true if the last check was allowed or denied.
	isReusable bool
	// bytes is the size of the walk before the last check. maxGrowth is the most that one check has added to it.
	bytes, maxGrowth int64
}

// Check evaluates r like Graph.CheckResolved, and stores the result in out. All calls until the next Reset must
// have the same ctx, graph, view and scheduler. If cache is not nil, r.IsStored must be true, and Check offers the
// result to the cache. The caller looks up the whole check, and the walk looks up its subchecks.
func (b *Batch) Check(ctx context.Context, g *Graph, v *store.View, r *Resolved, cache Cache, out *Result) error {
	isShared := b.isReusable && b.walk.isFor(r) && b.hasRoom()
	if isShared {
		b.walk.nextDecision(0)
		b.walk.shortcut.isOff = false
	} else {
		b.begin(ctx, g, v, r)
	}

	w := b.walk
	w.subchecks = subchecks{cache: cache}
	if cache != nil && g.WasExpensive(r.Program) {
		w.subchecks.maxDepth = maxSubcheckDepth
	}

	err := w.evalQuery(r.Program, r.Object, out)
	isDecided := err == nil && out.Decision != Conditional
	if !isDecided && (isShared || w.subchecks.hits > 0) && !w.wasStopped() {
		// Errors and missing parameters depend on the course of the walk. For example, a reused value earns the
		// reverse searches no credit, and they might have avoided the depth limit. So repeat the check alone.
		first := *out
		b.begin(ctx, g, v, r)
		w.subchecks.cache = cache
		err = w.evalQuery(r.Program, r.Object, out)
		out.Steps += first.Steps
		out.Reads += first.Reads
		isDecided = err == nil && out.Decision != Conditional
	}

	if isDecided && cache != nil {
		w.offer(Subcheck{Program: r.Program, Object: r.Object}, out, w.work())
	}
	b.isReusable = isDecided
	return err
}

// begin starts a fresh walk.
func (b *Batch) begin(ctx context.Context, g *Graph, v *store.View, r *Resolved) {
	if b.walk == nil {
		b.walk = walks.Get().(*walk)
	} else {
		b.walk.end()
	}
	b.walk.begin(ctx, g, v, r)
	b.bytes = 0
	b.maxGrowth = 0
}

// hasRoom reports whether the walk can take another check. It keeps the memory of a batch in proportion to its
// largest check, and leaves each check enough reverse searches.
func (b *Batch) hasRoom() bool {
	w := b.walk
	bytes := w.bytes() + w.narrowing.bytes
	b.maxGrowth = max(b.maxGrowth, bytes-b.bytes)
	b.bytes = bytes
	// Cheap checks never pause, so reserve the memory that they have added here.
	return bytes < max(maxUnleased, b.maxGrowth+b.maxGrowth/2) && w.leaseMemory() == nil &&
		w.narrowing.memoryErr == nil && w.narrowing.begun <= w.g.thresholds.MaxGoals/2
}

// Reset frees the batch's memory. The batch can then be used again.
func (b *Batch) Reset() {
	if b.walk != nil {
		b.walk.end()
		walks.Put(b.walk)
		*b = Batch{}
	}
}

// isFor reports whether all values that w has memoized also hold for r. A failure belongs to one check.
func (w *walk) isFor(r *Resolved) bool {
	return slices.Equal(w.subjects, r.Subjects()) && w.hasSameData(r) && w.now == r.Now && w.limits == r.limits &&
		w.err == nil && len(w.causes) == 0 && IsSameContext(w.caveats.context, r.Context)
}

// hasSameData reports whether w and r add the same contextual tuples and local objects to the stored data.
//
// Equal IDs are not enough, because each query numbers its own local objects. One ID may stand for the subject
// user:ann in one check, and for user:bob or the object doc:new in the next.
func (w *walk) hasSameData(r *Resolved) bool {
	if r.IsStored() {
		return w.contextual == nil && w.locals.n == 0
	}
	if w.contextual != r.contextual || w.locals.n != r.locals.n {
		return false
	}

	// The indexed names come from the contextual tuples, so they are known to be equal.
	for i := len(r.locals.index); i < r.locals.n; i++ {
		if w.locals.get(i) != r.locals.get(i) {
			return false
		}
	}
	return true
}

// wasStopped reports whether the context, the scheduler or the cache has ended the walk.
func (w *walk) wasStopped() bool {
	return w.hasEnded() && w.memory.rejection == nil && !errors.As(w.err, new(*LimitError))
}

// IsSameContext reports whether no caveat can tell two contexts apart.
func IsSameContext(a, b map[string]any) bool {
	// The checks of a batch often share one map, which may be large.
	return reflect.ValueOf(a).Pointer() == reflect.ValueOf(b).Pointer() || maps.EqualFunc(a, b, isSameValue)
}

func isSameValue(a, b any) bool {
	switch a := a.(type) {
	case nil, bool, string, json.Number:
		return a == b
	case float64:
		// The operator == would confuse 0 and -0.
		b, ok := b.(float64)
		return ok && math.Float64bits(a) == math.Float64bits(b)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, isSameValue)
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && IsSameContext(a, b)
	}
	return false
}
