package graph

import "context"

// budget bounds the work of one question, and lets other questions run.
type budget struct {
	ctx       context.Context
	scheduler Scheduler // nil = the question never waits for others
	limits    Limits

	steps     int   // programs entered on an object
	reads     int   // lookups and tuples read
	skipped   int   // versions that are invisible to the view
	nextPause int   // spend pauses when reads exceed it
	err       error // why the question is given up
}

// pauseEvery is the number of reads between two pauses.
const pauseEvery = 256

// chargeRead accounts for one read. It reports whether the question may continue.
func (b *budget) chargeRead() bool { return b.chargeReads(1) }

// chargeReads accounts for n reads.
func (b *budget) chargeReads(n int) bool {
	if b.reads += n; b.reads <= b.nextPause {
		return b.err == nil
	}
	return b.checkLimits()
}

// pause lets other questions run. It returns why the question must end, if it must.
func (b *budget) pause() error {
	if b.scheduler == nil {
		return b.ctx.Err()
	}
	return b.scheduler.Pause(b.ctx)
}

// checkLimits looks at the limit and pauses.
func (b *budget) checkLimits() bool {
	if reads := b.reads + b.skipped/skippedPerRead; reads > b.limits.Reads && b.err == nil {
		b.err = &LimitError{LimitReads, b.limits.Reads, reads}
	} else if b.err == nil {
		b.err = b.pause()
	}
	b.schedulePause()
	return b.err == nil
}

// schedulePause sets the next pause: where the limit is reached, and every pauseEvery reads.
func (b *budget) schedulePause() {
	b.nextPause = min(b.limits.Reads-b.skipped/skippedPerRead, b.reads|(pauseEvery-1))
}

const (
	// skippedPerRead is the number of versions invisible to the view that count as one read
	// against the limit. They cost less than a read, and a row that is written often has many.
	skippedPerRead = 16
	// maxSkippedPerPause is the maximum number of them between two pauses.
	maxSkippedPerPause = 4096
)

// skip accounts for versions that are invisible to the view. It reports whether the question may
// continue. The cost of the answer does not include them, because it must not depend on other
// writers.
func (b *budget) skip(n int) bool {
	if n == 0 {
		return b.err == nil
	}
	before := b.skipped / maxSkippedPerPause
	if b.skipped += n; b.skipped/maxSkippedPerPause != before {
		return b.checkLimits()
	}
	b.schedulePause()
	return b.chargeReads(0)
}
