package migrate

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"io"
	"maps"
	"slices"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/tuple"
)

// openFGATuples holds the tuples of a store at one position of its change log. OpenFGA has no
// snapshots, so these are the tuples that a read has returned, corrected by the changes that were made
// during the read.
type openFGATuples struct {
	client *openFGAClient
	store  string

	// log is the store's change log. After load, the tuples include all changes that it has read.
	log *changeLog

	// spooled holds the tuples that the read has returned, encoded by package gob. release frees it,
	// and is nil until spooled is set.
	spooled *io.SectionReader
	release func()

	// corrections override the spooled tuples. The zero Tuple marks a deletion.
	corrections map[tuple.Key]tuple.Tuple

	// written lists the corrections that are not deletions, in a fixed order.
	written []tuple.Tuple
}

// load reads the tuples, and reads to the end of the change log.
func (o *openFGATuples) load(ctx context.Context, counter Counter) (err error) {
	// Skip to the end of the change log, so that only the changes during the read become corrections.
	if err := o.log.read(ctx, func([]*fga.TupleChange) error { return nil }); err != nil {
		return err
	}
	if err := o.spool(ctx, counter); err != nil {
		return err
	}
	o.corrections = map[tuple.Key]tuple.Tuple{}
	isIncomplete, err := o.applyChanges(ctx)
	for isIncomplete && err == nil {
		isIncomplete, err = o.addSkipped(ctx)
	}
	o.written = slices.DeleteFunc(slices.Collect(maps.Values(o.corrections)), func(t tuple.Tuple) bool { return t == tuple.Tuple{} })
	return err
}

// spool reads all tuples of the store into o.spooled.
func (o *openFGATuples) spool(ctx context.Context, counter Counter) (err error) {
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		buffer := bufio.NewWriter(w)
		encoder := gob.NewEncoder(buffer)
		var count int64
		err := o.client.read(ctx, o.store, nil, func(t tuple.Tuple) error {
			count++
			counter.Show(count)
			return encoder.Encode(t)
		})
		counter.Done(count)
		w.CloseWithError(errors.Join(err, buffer.Flush()))
	}()
	o.spooled, o.release, err = system.Spool(ctx, r)
	return err
}

// applyChanges adds the changes up to the end of the change log to the corrections, and reports whether
// one of them was a deletion.
func (o *openFGATuples) applyChanges(ctx context.Context) (hasDeletion bool, err error) {
	err = o.log.read(ctx, func(page []*fga.TupleChange) error {
		updates, err := updatesOfChanges(page)
		for _, u := range updates {
			if u.Op == client.Delete {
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

// addSkipped reads the store again and adds the tuples that are missing. OpenFGA's datastore "memory"
// finds a page by its offset, so a deletion during a read makes the read skip other tuples. addSkipped
// reports whether its own read may have skipped tuples that are still missing.
func (o *openFGATuples) addSkipped(ctx context.Context) (isIncomplete bool, err error) {
	known := map[uint64]bool{}
	for t, err := range o.all {
		if err != nil {
			return false, err
		}
		known[hash(t.Key())] = true
	}
	var unknown []tuple.Tuple
	err = o.client.read(ctx, o.store, nil, func(t tuple.Tuple) error {
		if !known[hash(t.Key())] {
			unknown = append(unknown, t)
		}
		return nil
	})
	if err != nil {
		return false, err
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

// all yields the tuples, always in the same order.
func (o *openFGATuples) all(yield func(tuple.Tuple, error) bool) {
	decoder := gob.NewDecoder(io.NewSectionReader(o.spooled, 0, o.spooled.Size()))
	for {
		var t tuple.Tuple
		err := decoder.Decode(&t)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			yield(tuple.Tuple{}, err)
			return
		}
		if _, isCorrected := o.corrections[t.Key()]; !isCorrected && !yield(t, nil) {
			return
		}
	}
	for _, t := range o.written {
		if !yield(t, nil) {
			return
		}
	}
}
