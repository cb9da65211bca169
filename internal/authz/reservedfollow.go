package authz

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/store"
)

const (
	minFollowInterval = 10 * time.Millisecond // minimum interval between two checks for a new schema
	maxFollowInterval = time.Second           // maximum interval
)

// compiledView is the state in which the newest local schema was last seen compiled.
type compiledView struct {
	incarnation uint64
	revision    uint64 // of the newest view at that moment
	seen        time.Time
	lag         time.Duration // time since the last contact with a leader at that moment
}

// Follow compiles each new schema as soon as this node has it, until ctx ends or the
// node closes. During the compilation, questions with consistency Any are answered
// from the last view before the schema change, unless that is older than
// allowed for a reserved tenant; all others wait. Run it only once.
func (l *ReservedTenant) Follow(ctx context.Context) {
	defer l.compiled.Store(nil)
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		now, lag, upTo := time.Now(), l.node.LastContact(), l.node.Store().Revision()
		if v, err := l.node.Store().View(l.tenant, 0); err == nil {
			ready := l.isReady(v)
			if !ready { // requests report errors in the schema
				_, _, err = l.graphOf(ctx, v)
				now, lag = time.Now(), l.node.LastContact()
				ready = err == nil && l.node.Store().Revision() == v.Revision()
			}
			if ready {
				l.compiled.Store(&compiledView{v.Incarnation(), v.Revision(), now, lag})
			}
		}
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
		pause.Reset(minFollowInterval)
		waitCtx, cancel := context.WithTimeout(ctx, maxFollowInterval)
		err := l.node.Wait(waitCtx, upTo+1)
		cancel()
		if err != nil && !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return
		}
	}
}

// isReady reports whether the schema at v is compiled.
func (l *ReservedTenant) isReady(v store.View) bool {
	source, _, ok := v.Record(store.SchemaRecord)
	return ok && l.graphs.find(source) != nil
}

// viewBefore returns the last view before the schema at v if v's schema is not
// compiled, the previous one is, and the answer is recent enough for Any.
//
// When the mark was set, this node had no later data than that view, so the schema
// at v arrived afterwards.
func (l *ReservedTenant) viewBefore(v store.View) (before store.View, ok bool) {
	if l.isReady(v) {
		return v, false
	}
	m := l.compiled.Load()
	_, rev, written := v.Record(store.SchemaRecord)
	if m == nil || !written || m.incarnation != v.Incarnation() || m.revision >= rev || m.lag+time.Since(m.seen) > l.freshLimit() {
		return v, false
	}
	before, err := l.node.Store().View(l.tenant, rev-1)
	if err != nil || before.Incarnation() != m.incarnation || !l.isReady(before) {
		return v, false
	}
	return before, true
}
