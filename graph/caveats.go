package graph

import (
	"slices"
	"time"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// caveatResults are the caveats that a question has evaluated.
type caveatResults struct {
	context map[string]any // of the question
	values  map[store.CaveatRef]value
	missing []string // parameters, by bit
	used    bool     // some caveat was evaluated
	time    time.Duration
	maxTime time.Duration
}

// caveatReads is what an evaluation of a caveat counts against the limit of reads.
const caveatReads = 50

// unfitContext is the value of a stored context that does not fit its caveat under "use openfga". Models
// change without regard to tuples, so such a tuple is invisible, like others that a model does not allow.
var unfitContext = value{truth: denied, missing: 1}

// evalCaveat evaluates a caveat. The tuple's stored context wins over the question's.
func (w *walk) evalCaveat(t *trait, stored string, sh *shape, object, subject store.ObjectID) value {
	w.caveats.used = true
	// A caveat costs as much as many reads, and may cost far more.
	w.reads += caveatReads - 1
	if !w.chargeRead() {
		return value{truth: aborted}
	}
	// An evaluation may take long and cannot pause, so pause before it.
	w.letOthersRun()
	if !w.hasEnded() {
		w.err = w.checkCaveatTime()
	}
	if w.hasEnded() {
		return value{truth: aborted}
	}
	begun := time.Now()
	holds, missing, err := w.evaluate(t, stored)
	w.caveats.time += time.Since(begun)
	switch {
	case w.err != nil:
		return value{truth: aborted}
	case err != nil:
		if values, _ := tuple.DecodeContext([]byte(stored)); values != nil {
			if mismatch := checkStored(t.caveat, values); mismatch != nil && w.g.Schema().IsOpenFGA() {
				return unfitContext
			} else if mismatch != nil {
				err = mismatch // not the question's mistake
			}
		}
		return w.fail(&CaveatError{t.name, w.tupleOf(object, sh, &rowTuple{subject: subject}).String(), err})
	case len(missing) > 0:
		return value{truth: conditional, missing: w.missingBits(missing)}
	case holds:
		return value{truth: allowed}
	}
	return value{truth: denied}
}

// evaluate is t.caveat.Eval, but waits for the scheduler if that takes long.
func (w *walk) evaluate(t *trait, stored string) (holds bool, missing []string, err error) {
	args := w.caveats.context
	if stored != "" {
		if args, err = tuple.DecodeContext([]byte(stored)); err != nil {
			return false, nil, err
		}
		for name := range args {
			if !t.caveat.HasParam(name) { // if it was renamed, the question could supply its own value
				return false, nil, checkStored(t.caveat, args)
			}
		}
		for _, name := range t.caveat.Params() { // the question may have far more values
			arg, isGiven := w.caveats.context[name]
			if _, own := args[name]; isGiven && !own {
				args[name] = arg
			}
		}
	}
	if holds, missing, err = t.caveat.EvalQuick(args); err != schema.ErrQuickLimit {
		return holds, missing, err
	}
	if w.scheduler != nil {
		begun := time.Now()
		w.err = w.scheduler.Acquire(w.ctx)
		if w.caveats.time -= time.Since(begun); w.err != nil {
			return false, nil, w.err
		}
	}
	return t.caveat.Eval(args)
}

// maxCaveatTime bounds the time that a question spends on caveats. It is for
// questions without a deadline: an expression may cost thousands of times what
// a read does.
const maxCaveatTime = 5 * time.Second

// maxListCaveatTime is maxCaveatTime for a whole list, with all that it decides.
// It is a variable so that tests can lower it.
var maxListCaveatTime = defaultListCaveatTime

const defaultListCaveatTime = 30 * time.Second

func (w *walk) checkCaveatTime() error {
	if w.caveats.time > w.caveats.maxTime {
		return &LimitError{LimitTime, int(w.caveats.maxTime.Milliseconds()), int(w.caveats.time.Milliseconds())}
	}
	return nil
}

// missingBits returns the bits of names. Names past the 63rd share one bit.
func (w *walk) missingBits(names []string) uint64 {
	var bits uint64
	for _, name := range names {
		i := slices.Index(w.caveats.missing, name)
		if i < 0 {
			i = len(w.caveats.missing)
			w.caveats.missing = append(w.caveats.missing, name)
		}
		bits |= 1 << min(i, 63)
	}
	return bits
}

// missing returns the names that bits stand for, sorted.
func (w *walk) missing(bits uint64) []string {
	var names []string
	for i, name := range w.caveats.missing {
		if bits&(1<<min(i, 63)) != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
