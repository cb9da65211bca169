package graph

import "context"

// budget is the part of a walk that limits the work of one question, and lets other questions run.
type budget struct {
	ctx context.Context
	// scheduler is asked at every pause. If it is nil, the question never waits for others.
	scheduler Scheduler
	limits    Limits

	// steps counts how often the walk has begun to evaluate a program on an object.
	steps int
	// reads counts the lookups in the store and the tuples that were read.
	reads int
	// searchReads counts the same for the searches from the subjects and for estimates. They are part of the
	// cost, but have limits of their own.
	searchReads int
	// skipped counts the tuple versions that were passed over because the view does not show them.
	skipped int
	// nextPause is the number of reads beyond which the walk checks its limit and pauses.
	nextPause int
	// err is set when the question fails as a whole: a limit was reached, or ctx has ended. It may also be errDecided.
	err error
}

const (
	// pauseEvery is the number of reads between two pauses.
	pauseEvery = 256
	// skippedPerRead is the number of skipped versions that count as one read against the limit.
	// Skipping is cheaper than reading, and a row that is written often has many old versions.
	skippedPerRead = 16
)

// hasEnded reports whether the walk must stop. The functions of the walk then return the value aborted.
func (w *walk) hasEnded() bool { return w.err != nil }

// totalReads returns the reads that count as the cost of the question.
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

// skip accounts for n tuple versions that the view does not show. It reports whether the walk may
// continue. Skipped versions count against the limit of reads, but they are not part of the cost
// in the answer, which must not depend on concurrent writes.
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
	// Nothing was read, but the skipped versions may have moved nextPause below w.reads.
	return w.chargeReads(0)
}

// checkLimits fails the question if it has exceeded its limit of reads, and otherwise lets other
// questions run. It reports whether the walk may continue.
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

// pause lets other questions run. It returns an error if this question must end.
func (w *walk) pause() error {
	if w.scheduler == nil {
		return w.ctx.Err()
	}
	if err := w.leaseMemory(); err != nil {
		return err
	}
	return w.scheduler.Pause(w.ctx)
}

// schedulePause sets nextPause to the end of the current run of pauseEvery reads, or to the limit of
// reads if that comes first.
func (b *budget) schedulePause() {
	b.nextPause = min(b.limits.Reads-b.skipped/skippedPerRead, b.reads|(pauseEvery-1))
}
