package authz

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/graph"
)

// A cursor is a position in a list, so a page that starts from it repeats all work before it.
// Paging through a long list would take quadratic time. Therefore a walk that reaches the end of
// a late page pauses, and the next page resumes it. Pages do not depend on that: the walk may be
// on another node, or may have been evicted.
const (
	minPausePosition = 4096
	maxPausedWalks   = 32
	maxPausedBytes   = 256 << 20
	maxPause         = 30 * time.Second
)

// A listWalk is the walk of a list as a coroutine. One page uses it at a time.
type listWalk struct {
	context.Context // of the current page

	key      listKey
	caller   string // of the last page
	at       uint64 // position of the last result that a page has taken
	task     *task
	progress *graph.Progress
	charged  int               // reads that earlier pages have paid for
	take     func(Listed) bool // of the current page; false leaves the result to the next page
	err      error             // set at the end

	resume func() (_ struct{}, isPaused bool)
	stop   func()
	expiry *time.Timer
}

// listKey is equal for lists with the same results.
type listKey struct {
	query                 [16]byte
	graph                 *graph.Graph
	incarnation, revision uint64
	now                   int64
}

// walkPage calls take for the results after l.at, until it returns false because the page is full.
func (l *List) walkPage(ctx context.Context, take func(Listed) bool) error {
	p, paused := l.page, &l.page.service.pausedWalks
	if l.limit == 0 || l.noIDs || l.at+uint64(l.limit) < minPausePosition || p.query == [16]byte{} {
		cost, err := l.walk(ctx, l.at, take)
		spendReads(ctx, cost.Reads)
		l.entry.Reads += cost.Reads
		return err
	}
	key, own := listKey{p.query, p.graph, p.view.Incarnation(), p.view.Revision(), p.now}, l.task
	if w := paused.take(key, l.at); w != nil {
		// The limits of reads and of time count all pages of a walk. A new one skips some of that work.
		if err := l.runWalk(ctx, w, take); err == nil || ctx.Err() != nil {
			return err
		}
		l.task = own
	}
	w := &listWalk{key: key, task: own, progress: &l.progress}
	w.resume, w.stop = iter.Pull(func(pause func(struct{}) bool) {
		var cost graph.Cost
		cost, w.err = l.walk(w, l.at, func(r Listed) bool {
			for !w.take(r) {
				if !pause(struct{}{}) {
					return false
				}
			}
			return true
		})
		w.progress.Reads = cost.Reads
	})
	return l.runWalk(ctx, w, take)
}

// runWalk resumes w for this page, and keeps it if it pauses again.
func (l *List) runWalk(ctx context.Context, w *listWalk, take func(Listed) bool) error {
	*w.task, l.task = task{scheduler: l.task.scheduler}, w.task
	ctx, cancel := context.WithCancel(ctx)
	w.Context, w.take = ctx, func(r Listed) bool { return r.Position <= l.at || take(r) }
	_, isPaused := w.resume()
	spendReads(ctx, w.progress.Reads-w.charged)
	l.entry.Reads += w.progress.Reads - w.charged
	w.task.release()
	cancel() // so that a walk that is stopped never waits for a slot
	l.task = &task{scheduler: w.task.scheduler}
	if !isPaused {
		return w.err
	}
	w.at, w.charged = l.at, w.progress.Reads
	if callerOf := l.page.service.opts.Caller; callerOf != nil {
		w.caller, _ = callerOf(ctx)
	}
	l.page.service.pausedWalks.put(w)
	return nil
}

// pausedWalks are the walks that wait for their next page.
type pausedWalks struct {
	mu  sync.Mutex
	all []*listWalk // oldest first; guarded by mu
}

// take removes and returns the walk of a list that is nearest before a position, or nil.
func (p *pausedWalks) take(key listKey, position uint64) (nearest *listWalk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.all {
		if w.key == key && w.at <= position && (nearest == nil || w.at > nearest.at) {
			nearest = w
		}
	}
	if nearest != nil {
		p.removeLocked(nearest)
	}
	return nearest
}

// put keeps w for maxPause, and ends walks until the rest fits.
func (p *pausedWalks) put(w *listWalk) {
	if w.progress.Bytes > maxPausedBytes {
		w.stop()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	w.expiry = time.AfterFunc(maxPause, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.removeLocked(w) {
			w.stop()
		}
	})
	p.all = append(p.all, w)
	for w := p.excessLocked(); w != nil; w = p.excessLocked() {
		p.removeLocked(w)
		w.stop()
	}
}

// excessLocked returns nil if all walks fit, and otherwise the oldest one of the caller who has the
// largest share of the limit that is exceeded.
func (p *pausedWalks) excessLocked() *listWalk {
	bytes, shares := 0, map[string]int{}
	for _, w := range p.all {
		if bytes += w.progress.Bytes; len(p.all) > maxPausedWalks {
			shares[w.caller]++
		} else {
			shares[w.caller] += w.progress.Bytes
		}
	}
	if len(p.all) <= maxPausedWalks && bytes <= maxPausedBytes {
		return nil
	}
	return slices.MaxFunc(p.all, func(a, b *listWalk) int { return shares[a.caller] - shares[b.caller] })
}

// removeLocked reports whether w was waiting.
func (p *pausedWalks) removeLocked(w *listWalk) bool {
	i := slices.Index(p.all, w)
	if i >= 0 {
		w.expiry.Stop()
		p.all = slices.Delete(p.all, i, i+1)
	}
	return i >= 0
}
