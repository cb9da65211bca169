package graph

import "context"

// budget is the part of a walk that limits the work of one query and regularly yields to other queries.
type budget struct {
	ctx context.Context
	// scheduler is called at every pause. If it is nil, the query never waits for other queries.
	scheduler Scheduler
	limits    Limits

	// steps counts the evaluations of a program on an object, including unfinished ones.
	steps int
	// reads counts the lookups in the store and the tuples that were read.
	reads int
	// searchReads counts the reads of reverse searches and size estimates. They are reported as part of the
	// query's cost, but do not count against its read limit.
	searchReads int
	// skipped counts the tuple versions that were passed over because they are not visible at the view's
	// revision.
	skipped int
	// nextPause schedules the next pause. Once the read count exceeds it, the walk checks its read limit and
	// yields to the scheduler.
	nextPause int
	// err is set when the whole query fails, because it has reached a limit or ctx is done. It is errDecided
	// if the root search has ended the walk early with a decision.
	err error
}

const (
	// pauseEvery is the number of reads between two pauses.
	pauseEvery = 256
	// skippedPerRead discounts skipped tuple versions: this many of them are charged as a single read.
	// Skipping is cheaper than reading, and a frequently written tuple set has many old versions.
	skippedPerRead = 16
)

// hasEnded reports whether the walk must stop. From then on, its evaluation methods return aborted values.
func (w *walk) hasEnded() bool { return w.err != nil }

// totalReads returns the reads that count as the cost of the query.
func (b *budget) totalReads() int { return b.reads + b.searchReads }

// chargeRead accounts for one read. It reports whether the walk may continue.
func (w *walk) chargeRead() bool { return w.chargeReads(1) }

// chargeReads accounts for n reads. It reports whether the walk may continue.
func (w *walk) chargeReads(n int) bool {
	w.reads += n
	if w.reads <= w.nextPause {
		return !w.hasEnded()
	}
	return w.checkLimits()
}

// skip accounts for n tuple versions that are invisible in the view, and reports whether the walk may
// continue. Skipped versions count against the read limit. They are left out of the reported cost, which must
// not depend on concurrent writes.
func (w *walk) skip(n int) bool {
	if n == 0 {
		return !w.hasEnded()
	}
	before := w.skipped / w.g.thresholds.MaxSkippedPerPause
	w.skipped += n
	if w.skipped/w.g.thresholds.MaxSkippedPerPause != before {
		return w.checkLimits()
	}
	w.schedulePause()
	// The skipped versions may have used up the read limit. Charging zero reads checks for that.
	return w.chargeReads(0)
}

// checkLimits fails the query if it has exceeded its read limit, and otherwise yields to other queries. It
// reports whether the walk may continue.
func (w *walk) checkLimits() bool {
	switch reads := w.reads + w.skipped/skippedPerRead; {
	case w.hasEnded():
		// Keep the result or the error that ended the walk.
	case reads > w.limits.Reads:
		w.err = &LimitError{Limit: LimitReads, Max: w.limits.Reads, Used: reads}
	default:
		w.err = w.pause()
	}
	w.schedulePause()
	return !w.hasEnded()
}

// pause yields to the scheduler, so that other queries can run. It returns an error if this query must stop.
func (w *walk) pause() error {
	if w.scheduler == nil {
		return w.ctx.Err()
	}
	if cache := w.subchecks.cache; cache != nil {
		if err := cache.Coalesce(w.work() > w.g.thresholds.ExpensiveWalk); err != nil {
			return err
		}
	}
	if err := w.leaseMemory(); err != nil {
		return err
	}
	return w.scheduler.Pause(w.ctx)
}

// schedulePause sets nextPause so that the walk pauses at the next multiple of pauseEvery reads, or at the
// read limit if that comes first.
func (b *budget) schedulePause() {
	b.nextPause = min(b.limits.Reads-b.skipped/skippedPerRead, b.reads|(pauseEvery-1))
}
