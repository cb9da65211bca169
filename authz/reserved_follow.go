package authz

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
)

// These constants bound the time between two checks for a new schema.
const (
	minFollowInterval = 10 * time.Millisecond
	maxFollowInterval = time.Second
)

// A compiledView records the last moment at which a reserved tenant's newest schema was known to be compiled
// on this node.
type compiledView struct {
	incarnation uint64
	// revision is the newest revision at that moment.
	revision uint64
	seenAt   time.Time
	// lag is the time since the last contact with a leader, at that moment.
	lag time.Duration
}

// Follow compiles each new schema of the tenant in the background, as soon as this node has applied it. It
// runs until ctx ends or the node closes, and must be called only once.
//
// During a compilation, queries at Any use the last view before the schema change, as long as that view is
// fresh enough. All other queries wait for the compilation.
func (rt *ReservedTenant) Follow(ctx context.Context) {
	defer rt.compiled.Store(nil)
	pause := time.NewTimer(0)
	defer pause.Stop()

	for {
		// Compile the newest schema. If it is still the newest afterward, record the current moment.
		now := time.Now()
		lag := rt.tenant.log.LastContact()
		upTo := rt.tenant.log.Store().Revision()
		if v, err := rt.tenant.log.Store().View(rt.tenant.name.stored, 0); err == nil {
			ready := rt.isReady(v)
			if !ready {
				// There is no need to report an error here. Every request that needs the schema will get the
				// same error.
				_, _, err = rt.tenant.graphOf(ctx, v)
				now = time.Now()
				lag = rt.tenant.log.LastContact()
				ready = err == nil && rt.tenant.log.Store().Revision() == v.Revision()
			}
			if ready {
				rt.compiled.Store(&compiledView{incarnation: v.Incarnation(), revision: v.Revision(), seenAt: now, lag: lag})
			}
		}

		// Wait for the next revision. Each iteration takes at least minFollowInterval, and at most about
		// maxFollowInterval.
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
		pause.Reset(minFollowInterval)

		waitCtx, cancel := context.WithTimeout(ctx, maxFollowInterval)
		err := rt.tenant.log.Wait(waitCtx, upTo+1)
		cancel()
		isTemporary := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, commitlog.ErrDiskHangs)
		if (err != nil && !isTemporary) || ctx.Err() != nil {
			return
		}
	}
}

// isReady reports whether the schema at v is compiled.
func (rt *ReservedTenant) isReady(v store.View) bool { return rt.compiledGraph(v) != nil }

// compiledGraph returns the schema at v, or nil if there is none or it is not compiled yet.
func (rt *ReservedTenant) compiledGraph(v store.View) *graph.Graph {
	source, _, ok := v.Record(store.SchemaRecord)
	if !ok {
		return nil
	}
	return rt.tenant.service.compiler.cache.find(source)
}

// viewBefore returns the last view before v's schema was written, so that a query at Any need not wait for
// that schema to compile. It succeeds only if all of these hold:
//   - v's schema is not compiled yet.
//   - The previous schema is compiled.
//   - The older view is fresh enough for Any.
//
// The older view's staleness is computed from rt.compiled, which records a moment before this node received
// v's schema. It is at most the node's staleness at that moment, plus the time that has passed since.
func (rt *ReservedTenant) viewBefore(v store.View) (before store.View, ok bool) {
	if rt.isReady(v) {
		return v, false
	}
	compiled := rt.compiled.Load()
	_, rev, written := v.Record(store.SchemaRecord)
	if compiled == nil || !written || compiled.incarnation != v.Incarnation() || compiled.revision >= rev {
		return v, false
	}
	if age := compiled.lag + time.Since(compiled.seenAt); age > rt.tenant.service.freshLimit() {
		return v, false
	}
	before, err := rt.tenant.log.Store().View(rt.tenant.name.stored, rev-1)
	if err != nil || before.Incarnation() != compiled.incarnation || !rt.isReady(before) {
		return v, false
	}
	return before, true
}
