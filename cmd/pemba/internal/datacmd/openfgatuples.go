package datacmd

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"hash/maphash"
	"io"
	"maps"
	"slices"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// openFGATuples are the tuples of a store at one position of its change log. OpenFGA has no snapshots,
// so they are what a read has returned, corrected by the changes that were made during it.
type openFGATuples struct {
	client *openFGAClient
	store  string
	token  string // the position; "" = the beginning

	read      *io.SectionReader         // a stream of package gob
	release   func()                    // frees read; nil = nothing
	corrected map[tuple.Key]tuple.Tuple // the zero tuple = deleted
	written   []tuple.Tuple             // the others of corrected
}

// load reads the tuples, and moves the position to the end of the change log.
func (o *openFGATuples) load(ctx context.Context, progress *cli.Progress) (err error) {
	if o.token, err = o.client.changes(ctx, o.store, o.token, func([]*fga.TupleChange) error { return nil }); err != nil {
		return err
	}
	if err := o.spool(ctx, progress); err != nil {
		return err
	}
	o.corrected = map[tuple.Key]tuple.Tuple{}
	mayLack, err := o.applyChanges(ctx)
	for mayLack && err == nil {
		mayLack, err = o.addSkipped(ctx)
	}
	o.written = slices.DeleteFunc(slices.Collect(maps.Values(o.corrected)), func(t tuple.Tuple) bool { return t == tuple.Tuple{} })
	return err
}

func (o *openFGATuples) spool(ctx context.Context, progress *cli.Progress) (err error) {
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		buffer := bufio.NewWriter(w)
		out, count := gob.NewEncoder(buffer), int64(0)
		err := o.client.read(ctx, o.store, func(t tuple.Tuple) error {
			count++
			progress.Show(count)
			return out.Encode(t)
		})
		progress.Done(count)
		w.CloseWithError(errors.Join(err, buffer.Flush()))
	}()
	o.read, o.release, err = system.Spool(ctx, r)
	return err
}

// applyChanges moves the position to the end of the change log, and reports whether it has passed a deletion.
func (o *openFGATuples) applyChanges(ctx context.Context) (hasDeleted bool, err error) {
	o.token, err = o.client.changes(ctx, o.store, o.token, func(page []*fga.TupleChange) error {
		return eachChange(page, func(t tuple.Tuple, op pb.Update_Operation) {
			if o.corrected[t.Key()] = t; op == pb.Update_OPERATION_DELETE {
				o.corrected[t.Key()], hasDeleted = tuple.Tuple{}, true
			}
		})
	})
	return hasDeleted, err
}

// addSkipped reads again and adds what is missing: the datastore "memory" finds pages by their offset, so
// a deletion makes a read skip other tuples. It reports whether there may be more of them.
func (o *openFGATuples) addSkipped(ctx context.Context) (mayLack bool, err error) {
	known := map[uint64]bool{}
	err = o.each(func(t tuple.Tuple) error {
		known[maphash.Comparable(hashSeed, t.Key())] = true
		return nil
	})
	var unknown []tuple.Tuple
	if err == nil {
		err = o.client.read(ctx, o.store, func(t tuple.Tuple) error {
			if !known[maphash.Comparable(hashSeed, t.Key())] {
				unknown = append(unknown, t)
			}
			return nil
		})
	}
	if err != nil {
		return false, err
	}
	hasDeleted, err := o.applyChanges(ctx)
	for _, t := range unknown {
		if _, ok := o.corrected[t.Key()]; !ok {
			o.corrected[t.Key()], mayLack = t, hasDeleted
		}
	}
	return mayLack, err
}

// each visits the tuples, always in the same order.
func (o *openFGATuples) each(visit func(tuple.Tuple) error) (err error) {
	for in := gob.NewDecoder(io.NewSectionReader(o.read, 0, o.read.Size())); err == nil; {
		var t tuple.Tuple
		if err := in.Decode(&t); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		if _, ok := o.corrected[t.Key()]; !ok {
			err = visit(t)
		}
	}
	for i := 0; err == nil && i < len(o.written); i++ {
		err = visit(o.written[i])
	}
	return err
}
