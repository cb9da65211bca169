// Package pace helps long work to ask "may I continue?".
//
// The work asks by calling a pause function, a func() error, at least once a millisecond. The function may
// block. If it returns an error, the work stops and returns that error, so that no caller can mistake a part
// of a result for the whole. A Pacer does this for a computation that has no error result in each of its functions.
package pace

// stepsPerPause is the number of steps between two pauses. A step should take less than a microsecond.
const stepsPerPause = 1024

// A Pacer calls a pause function while a computation runs. Only the goroutine of Run may use it, and
// only until Run returns.
type Pacer struct {
	pause func() error
	// steps counts the steps since the last pause.
	steps int
}

// stop is the value of the panic that unwinds a computation.
type stop struct{ err error }

// Never is a pause function that neither waits nor stops the computation.
func Never() error { return nil }

// Run calls compute and returns its error. If pause returns an error, compute is unwound as by a panic,
// and Run returns that error instead. So compute must release its resources with defer, and must not
// leave shared data half changed at a step.
func Run(pause func() error, compute func(*Pacer) error) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case stop:
			err = p.err
		default:
			panic(p)
		}
	}()
	return compute(&Pacer{pause: pause})
}

// Step counts n steps of work, and pauses if enough of them have been done.
func (p *Pacer) Step(n int) {
	p.steps += n
	if p.steps >= stepsPerPause {
		p.Pause()
	}
}

// Pause pauses now. Call it before a part that may take long and has no steps.
func (p *Pacer) Pause() {
	p.steps = 0
	if err := p.pause(); err != nil {
		panic(stop{err})
	}
}

// Unpaced returns a Pacer that never pauses. It needs no call of Run.
func Unpaced() *Pacer { return &Pacer{pause: Never} }
