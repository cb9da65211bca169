package migrate

import (
	"context"
	"iter"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/tuple"
)

// maxRereads limits the number of extra passes over an OpenFGA store to find tuples that pagination skipped.
// The final comparison finds any that are still missing.
const maxRereads = 3

// openFGATuples is a snapshot of the tuples of an OpenFGA store. OpenFGA has no snapshot reads, so the
// snapshot is built by reading all tuples and then applying the changes that were made during the read.
type openFGATuples struct {
	// log is the OpenFGA store's change log. Once loaded, the snapshot reflects every change that has been
	// read from the log.
	log *changeLog

	// spooled yields the tuples from the initial read, without the corrections.
	spooled iter.Seq2[tuple.Tuple, error]

	// corrections override the spooled tuples. The zero Tuple marks a deletion.
	corrections map[tuple.Key]tuple.Tuple

	// newest is the write time of the newest tuple.
	newest time.Time
}

// load reads all tuples, and then applies the changes that were logged in the meantime.
func (o *openFGATuples) load(ctx context.Context) (*snapshot, error) {
	state, err := spool(ctx, o.readStore(ctx))
	if err != nil || len(state.unstorable) > 0 {
		return state, err
	}
	o.spooled, state.tuples = state.tuples, o.all
	o.corrections = map[tuple.Key]tuple.Tuple{}
	isIncomplete, err := o.applyChanges(ctx)
	for i := 0; i < maxRereads && isIncomplete && err == nil; i++ {
		isIncomplete, err = o.addSkipped(ctx)
	}
	if err != nil {
		state.close()
		return nil, err
	}
	return state, nil
}

// readStore yields all tuples of the store.
func (o *openFGATuples) readStore(ctx context.Context) iter.Seq2[tuple.Tuple, error] {
	return func(yield func(tuple.Tuple, error) bool) {
		for stored, err := range o.log.client.read(ctx, o.log.store, nil) {
			if err != nil {
				yield(tuple.Tuple{}, err)
				return
			}
			if at := stored.GetTimestamp().AsTime(); at.After(o.newest) {
				o.newest = at
			}
			if !yield(tupleOfKey(stored.GetKey())) {
				return
			}
		}
	}
}

// applyChanges reads the change log up to the present and adds the changes to o.corrections. It reports
// whether any of them was a deletion.
func (o *openFGATuples) applyChanges(ctx context.Context) (hasDeletion bool, err error) {
	err = o.log.catchUp(ctx, func(page []*fga.TupleChange) error {
		updates, err := updatesOfChanges(page)
		for _, u := range updates {
			if u.Op == bulk.OpDelete {
				o.corrections[u.Tuple.Key()] = tuple.Tuple{}
				hasDeletion = true
			} else {
				o.corrections[u.Tuple.Key()] = u.Tuple
			}
		}
		return err
	})
	return hasDeletion, err
}

// addSkipped rereads all tuples and adds any that the snapshot lacks. OpenFGA's "memory" datastore paginates
// by offset, so a concurrent deletion can make a read skip unrelated tuples. The same can happen to this
// read, and addSkipped reports whether another pass is needed.
func (o *openFGATuples) addSkipped(ctx context.Context) (isIncomplete bool, err error) {
	known := map[uint64]bool{}
	for t, err := range o.all {
		if err != nil {
			return false, err
		}
		known[hash(t.Key())] = true
	}
	var unknown []tuple.Tuple
	for t, err := range o.readStore(ctx) {
		if err != nil {
			return false, err
		}
		if !known[hash(t.Key())] {
			unknown = append(unknown, t)
		}
	}
	hasDeletion, err := o.applyChanges(ctx)
	for _, t := range unknown {
		if _, ok := o.corrections[t.Key()]; !ok {
			o.corrections[t.Key()] = t
			isIncomplete = hasDeletion
		}
	}
	return isIncomplete, err
}

// all yields the tuples of the snapshot, with the corrections applied.
func (o *openFGATuples) all(yield func(tuple.Tuple, error) bool) {
	for t, err := range o.spooled {
		if err != nil {
			yield(tuple.Tuple{}, err)
			return
		}
		if _, isCorrected := o.corrections[t.Key()]; !isCorrected && !yield(t, nil) {
			return
		}
	}
	for _, t := range o.corrections {
		if t != (tuple.Tuple{}) && !yield(t, nil) {
			return
		}
	}
}
