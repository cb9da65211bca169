package authz

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/work"
)

// A cursor holds only a position in a list, so a page that starts from a cursor has to redo all the work
// before that position. Paging through a long list would take quadratic time. To avoid that, the graph walk
// pauses at the end of a page that is far into a list, and the next page resumes it.
//
// This is only an optimization. If the paused walk is on another node or has been evicted, the page starts a
// new walk.

const (
	// minPausePosition is how far into a list a page must end for its walk to be paused rather than
	// discarded.
	minPausePosition = 4096
	// maxPausedWalks limits the total number of paused walks, because each one keeps its memory reserved.
	maxPausedWalks = 32
	// maxPause is how long a walk waits for its next page.
	maxPause = 30 * time.Second
)

// A listWalk is the graph traversal behind a list. It runs as a coroutine, so that it can be paused between
// pages. Only one page uses it at a time.
type listWalk struct {
	// Context is the context of the current page.
	context.Context

	key listKey
	// owner is the tenant or organization that was charged for the last page.
	owner work.Owner
	// position is the position of the last result that a page has accepted.
	position uint64
	task     *task
	progress *graph.Progress
	// charged is the number of reads that earlier pages have been charged for.
	charged int
	// take passes a result to the current page. If it returns false, the result waits for the next page.
	take func(Listed) bool
	// err is set when the walk has ended.
	err error

	// resume runs the coroutine until it pauses or ends, and stop cancels it. The expiry timer stops a walk
	// that has been paused for maxPause.
	resume func() (_ struct{}, isPaused bool)
	stop   func()
	expiry *time.Timer
}

// A listKey identifies a list. Lists with equal keys have the same results.
type listKey struct {
	// log is part of the key because incarnations and revisions are unique only within one log.
	log                   commitlog.Source
	query                 [16]byte
	graph                 *graph.Graph
	incarnation, revision uint64
	now                   int64
	// choices determine the order of the results.
	choices graph.Choices
}

// walkPage passes each result after l.position to the callback, until the callback returns false.
func (l *List) walkPage(ctx context.Context, take func(Listed) bool) error {
	p := l.page
	paused := &p.tenant.service.pausedWalks
	hasPages := l.limit != 0 && !l.noIDs && p.query != [16]byte{}
	if !hasPages || l.position+uint64(l.limit) < minPausePosition {
		cost, err := l.walk(ctx, l.position, take)
		l.entry.Reads += cost.Reads
		return err
	}

	// Resume a paused walk of this list, if there is one.
	key := listKey{
		log:         p.tenant.log.Source,
		query:       p.query,
		graph:       p.graph,
		incarnation: p.view.Incarnation(),
		revision:    p.view.Revision(),
		now:         p.now,
		choices:     l.choices,
	}
	pageTask := l.task
	if w := paused.take(key, l.position); w != nil {
		// If the resumed walk fails, fall back to a new one. A resumed walk counts the reads and time of all
		// its earlier pages against the limits. A new walk skips some of that work, so it may succeed.
		if err := l.runWalk(ctx, w, take); err == nil || ctx.Err() != nil {
			return err
		}
		l.task = pageTask
	}

	// Start a new walk. When a page is full, the walk pauses, and later offers the same result to the next
	// page.
	w := &listWalk{key: key, task: pageTask, progress: &l.progress}
	w.resume, w.stop = iter.Pull(func(pause func(struct{}) bool) {
		var cost graph.Cost
		cost, w.err = l.walk(w, l.position, func(listed Listed) bool {
			for !w.take(listed) {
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

// runWalk resumes w to fill the current page. If w pauses again, it is saved for the next page.
func (l *List) runWalk(ctx context.Context, w *listWalk, take func(Listed) bool) error {
	*w.task = task{scheduler: l.task.scheduler, leased: w.task.leased}
	l.task = w.task
	ctx, cancel := context.WithCancel(ctx)
	w.Context = ctx
	w.take = func(listed Listed) bool { return listed.Position <= l.position || take(listed) }

	_, isPaused := w.resume()
	l.entry.Reads += w.progress.Reads - w.charged
	w.task.release()
	// Cancel the context, so that the walk never waits for a slot if it is stopped later.
	cancel()
	l.task = &task{scheduler: w.task.scheduler}
	if !isPaused {
		return w.err
	}

	w.position = l.position
	w.key.choices = l.choices
	w.charged = w.progress.Reads
	w.owner = work.Of(ctx).Owner()
	l.page.tenant.service.pausedWalks.put(w)
	return nil
}

// pausedWalks holds the walks that wait for their next page.
type pausedWalks struct {
	mu  sync.Mutex
	all []*listWalk // oldest first; guarded by mu
}

// take removes and returns the best paused walk for continuing a list at the given position. That is the walk
// that has advanced furthest without passing the position. It returns nil if there is none.
func (p *pausedWalks) take(key listKey, position uint64) (nearest *listWalk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.all {
		if w.key == key && w.position <= position && (nearest == nil || w.position > nearest.position) {
			nearest = w
		}
	}
	if nearest != nil {
		p.removeLocked(nearest)
	}
	return nearest
}

// put keeps w for up to maxPause. If w's owner then has more than its fair share of paused walks, put stops
// the owner's oldest ones.
func (p *pausedWalks) put(w *listWalk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.expiry = time.AfterFunc(maxPause, func() { p.stopIf(func(other *listWalk) bool { return other == w }) })
	p.all = append(p.all, w)
	own := slices.DeleteFunc(slices.Clone(p.all), func(other *listWalk) bool { return other.owner != w.owner })
	share := int(work.Share(work.OwnerPart, maxPausedWalks, int64(len(p.all)-len(own)), 0))
	for _, old := range own[:max(len(own)-share, 0)] {
		p.removeLocked(old)
		old.stop()
	}
}

// stopAllOf stops the walks of an owner, which frees their memory.
func (p *pausedWalks) stopAllOf(owner work.Owner) {
	p.stopIf(func(w *listWalk) bool { return w.owner == owner })
}

// stopIf stops the paused walks for which isSelected returns true.
func (p *pausedWalks) stopIf(isSelected func(*listWalk) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range slices.Clone(p.all) {
		if isSelected(w) {
			p.removeLocked(w)
			w.stop()
		}
	}
}

// removeLocked removes w, which must be present.
func (p *pausedWalks) removeLocked(w *listWalk) {
	w.expiry.Stop()
	p.all = slices.DeleteFunc(p.all, func(other *listWalk) bool { return other == w })
}
