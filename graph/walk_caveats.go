package graph

import (
	"slices"
	"time"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// caveatResults is the part of a walk that keeps track of caveats.
type caveatResults struct {
	// context holds the parameter values that the query supplies.
	context map[string]any
	// values caches the result of each combination of a caveat and a stored context.
	values map[store.CaveatRef]value
	// missing[i] is the parameter name for bit i of value.missing.
	missing []string
	// time is the time spent on caveats so far. The query fails when it exceeds maxTime.
	time    time.Duration
	maxTime time.Duration
}

// caveatReads is the cost of evaluating one caveat, measured in reads.
const caveatReads = 50

// unfitContext is the value of a tuple whose stored context has the wrong types for its caveat. It is used
// only in schemas with "use openfga". OpenFGA allows a model change to invalidate stored tuples, and then
// ignores them, so the value counts as denied.
var unfitContext = value{truth: denied, missing: 1}

// evalCaveat returns the value of the caveat t for a tuple, and charges the query for the work.
// The argument stored is the tuple's context as JSON. The remaining arguments identify the tuple in
// an error.
func (w *walk) evalCaveat(t *trait, stored string, sh *shape, object, subject store.ObjectID) value {
	// Charge a flat price for the caveat. A separate time limit guards against caveats that cost far more.
	w.reads += caveatReads - 1
	if !w.chargeRead() {
		return value{truth: aborted}
	}

	// A caveat may take a long time and cannot be interrupted, so yield before evaluating it.
	w.err = w.pause()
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
			mismatch := checkStored(t.caveat, values)
			if mismatch != nil && w.g.Schema().IsOpenFGA() && t.caveat.IsMistyped(values) {
				return unfitContext
			}
			if mismatch != nil {
				// Report the invalid stored context, because the query did not cause this error.
				err = mismatch
			}
		}
		failed := w.tupleOf(object, sh, &inspectedTuple{subject: subject})
		return w.fail(&CaveatError{Caveat: t.name, Tuple: failed.String(), HasContext: stored != "", Err: err})
	case len(missing) > 0:
		return value{truth: conditional, missing: w.missingBits(missing)}
	case holds:
		return value{truth: allowed}
	}
	return value{truth: denied}
}

// evaluate runs the expression of a caveat. Values in the tuple's stored context take precedence over values
// in the query's context. If the expression turns out to be expensive, evaluate waits for Scheduler.Acquire
// before running it in full.
func (w *walk) evaluate(t *trait, stored string) (holds bool, missing []string, err error) {
	args := w.caveats.context
	if stored != "" {
		args, err = w.contextual.decode(stored)
		if err != nil {
			return false, nil, err
		}
		for name := range args {
			// Reject a stored value for an unknown parameter. The parameter may have been renamed, and
			// ignoring the value would let the query supply its own.
			if !t.caveat.HasParam(name) {
				return false, nil, checkStored(t.caveat, args)
			}
		}

		// Loop over the caveat's parameters rather than the query's context, which may be far larger.
		for _, name := range t.caveat.Params() {
			arg, isGiven := w.caveats.context[name]
			if _, isStored := args[name]; isGiven && !isStored {
				args[name] = arg
			}
		}
	}

	holds, missing, err = t.caveat.EvalQuick(args)
	if err != schema.ErrQuickLimit { //nolint:errorlint // a hot path, and EvalQuick does not wrap this error
		return holds, missing, err
	}

	if w.scheduler != nil {
		begun := time.Now()
		if cache := w.subchecks.cache; cache != nil {
			w.err = cache.Coalesce(true)
		}
		if w.err == nil {
			w.err = w.scheduler.Acquire(w.ctx)
		}
		// Time spent waiting does not count as time spent on caveats.
		w.caveats.time -= time.Since(begun)
		if w.err != nil {
			return false, nil, w.err
		}
	}
	return t.caveat.Eval(args)
}

// maxCaveatTime limits the time that a query spends on caveats. The read limit alone cannot bound a query
// that has no deadline, because one expression may cost as much as thousands of reads.
const maxCaveatTime = 5 * time.Second

// maxListCaveatTime limits the time that a whole list spends on caveats. It is a variable so that
// tests can lower it.
var maxListCaveatTime = defaultListCaveatTime

const defaultListCaveatTime = 30 * time.Second

func (w *walk) checkCaveatTime() error {
	if w.caveats.time > w.caveats.maxTime {
		return &LimitError{Limit: LimitTime, Max: int(w.caveats.maxTime.Milliseconds()), Used: int(w.caveats.time.Milliseconds())}
	}
	return nil
}

// sharedMissingBit is the last bit of value.missing. Each of the first 63 missing parameters has its own bit,
// and all later parameters share this last bit.
const sharedMissingBit = 63

// missingBits converts parameter names to bits of value.missing, and assigns bits to new names.
func (w *walk) missingBits(names []string) uint64 {
	var bits uint64
	for _, name := range names {
		i := slices.Index(w.caveats.missing, name)
		if i < 0 {
			i = len(w.caveats.missing)
			w.caveats.missing = append(w.caveats.missing, name)
		}
		bits |= 1 << min(i, sharedMissingBit)
	}
	return bits
}

// missing converts a value.missing bit set to a sorted list of parameter names.
func (w *walk) missing(bits uint64) []string {
	var names []string
	for i, name := range w.caveats.missing {
		if bits&(1<<min(i, sharedMissingBit)) != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
