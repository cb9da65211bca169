package store

import "context"

// stepsPerYield is the number of steps between two pauses of a pacer. They take at most about 0.2 ms.
const stepsPerYield = 256

// A pacer interrupts long work regularly, to let other goroutines run and to notice the end of a
// context. It is not safe for concurrent use.
type pacer struct {
	ctx context.Context
	// yield is called in each pause, unless it is nil.
	yield func()
	steps int
	// err is the cause of ctx, once a pause has found that it has ended.
	err error
}

// unpaced returns a pacer that never pauses or stops.
func unpaced() *pacer { return &pacer{ctx: context.Background()} }

// step counts one element of work, and reports whether the work should continue.
func (p *pacer) step() bool {
	p.steps++
	if p.steps%stepsPerYield == 0 && p.err == nil {
		if p.yield != nil {
			p.yield()
		}
		p.err = context.Cause(p.ctx)
	}
	return p.err == nil
}
