package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// An Op is the operation that an Update applies to its tuple.
type Op uint8

// These operations correspond to the lists of tuples in a client.WriteRequest. The zero value is invalid.
const (
	OpCreate Op = iota + 1
	OpTouch
	OpDelete
	OpReplace
)

// An Update changes one tuple.
type Update struct {
	Op    Op
	Tuple tuple.Tuple

	// IsLast makes the plan write this update after all others, regardless of the safe order. Use it when a
	// tuple would form a forbidden cycle until other tuples are deleted. If the plan takes several writes,
	// setting IsLast causes a MixedRelations hazard.
	IsLast bool

	// Origin optionally identifies where the update comes from, such as a line number or a database row's
	// key. This package does not interpret it, but returns it in a BatchError and in Progress.
	Origin any
}

// A Source yields the updates of a change. An error ends the sequence and fails the change.
//
// A plan does not keep the updates of a large change in memory. It iterates over the Source several
// times instead, so each iteration must yield the same updates in the same order. A plan that
// notices a difference fails with ErrSourceChanged.
type Source iter.Seq2[Update, error]

// Updates returns a Source of the given updates.
func Updates(updates ...Update) Source {
	return func(yield func(Update, error) bool) {
		for _, u := range updates {
			if !yield(u, nil) {
				return
			}
		}
	}
}

// Touch returns a Source that writes the given tuples, whether they exist or not.
func Touch(tuples ...tuple.Tuple) Source {
	return func(yield func(Update, error) bool) {
		for _, t := range tuples {
			if !yield(Update{Op: OpTouch, Tuple: t}, nil) {
				return
			}
		}
	}
}

// The limits of one atomic write.
const (
	// MaxBatchSize is the largest number of updates in one write.
	MaxBatchSize = 10_000

	// MaxBatchBytes limits the estimated size of the updates in one write. It keeps a request below
	// the 1 MiB that proxies commonly allow.
	MaxBatchBytes = 768 << 10
)

// Batches splits the updates into batches of at most size updates and MaxBatchBytes, in their order.
// It yields each batch as soon as the batch is full.
func (s Source) Batches(size int) iter.Seq2[[]Update, error] {
	return s.batches(size, false, standsAlone)
}

func standsAlone(Update) bool { return false }

// batches implements Batches. If splitDuplicates is true, a second update to the same tuple starts a new
// batch, so that the later update wins. Otherwise the server rejects a batch with duplicates.
//
// If needsNext returns true for an update, that update and the next one are kept in the same batch, even if
// the batch then exceeds size.
func (s Source) batches(size int, splitDuplicates bool, needsNext func(Update) bool) iter.Seq2[[]Update, error] {
	return func(yield func([]Update, error) bool) {
		var b batch
		// waiting holds updates that cannot be separated from the next one.
		var waiting []Update
		for u, err := range s {
			if err != nil {
				yield(nil, err)
				return
			}
			if needsNext(u) {
				waiting = append(waiting, u)
				continue
			}

			isFull := !b.fits(u) || (len(b.updates) > 0 && len(b.updates)+len(waiting) >= size)
			if isFull && !yield(b.take(), nil) {
				return
			}

			for _, earlier := range waiting {
				b.add(earlier, splitDuplicates)
			}
			waiting = waiting[:0]
			b.add(u, splitDuplicates)
			if len(b.updates) >= size && !yield(b.take(), nil) {
				return
			}
		}

		if len(b.updates) > 0 {
			yield(b.take(), nil)
		}
	}
}

// A batch collects the updates of one write.
type batch struct {
	updates []Update
	bytes   int

	// keys holds the keys of the tuples that must not occur a second time in this batch.
	keys map[tuple.Key]bool
}

// fits reports whether u can be added to the batch. It cannot if the batch would exceed MaxBatchBytes, or if
// its tuple is already in b.keys. Any update fits in an empty batch.
func (b *batch) fits(u Update) bool {
	return len(b.updates) == 0 || (!b.keys[u.Tuple.Key()] && b.bytes+encodedSize(u.Tuple) <= MaxBatchBytes)
}

// add appends u to the batch. If isUnique is true, the batch accepts no further updates to the same tuple.
func (b *batch) add(u Update, isUnique bool) {
	b.updates = append(b.updates, u)
	b.bytes += encodedSize(u.Tuple)
	if isUnique {
		if b.keys == nil {
			b.keys = map[tuple.Key]bool{}
		}
		b.keys[u.Tuple.Key()] = true
	}
}

// take returns the updates and empties the batch.
func (b *batch) take() []Update {
	updates := b.updates
	clear(b.keys)
	*b = batch{keys: b.keys}
	return updates
}

// encodedSize estimates the bytes that an update of t takes in a request.
func encodedSize(t tuple.Tuple) int {
	// Tuple.Size overestimates a typical tuple, because it assumes a caveat, an expiry and the longest
	// encoding. Subtract the excess, so that 10,000 typical tuples fit in one write.
	const unusedByPlainTuple = 42
	if t.IsConditional() {
		return t.Size() - unusedByPlainTuple/2
	}
	return t.Size() - unusedByPlainTuple
}

// checked wraps s so that iteration fails on a malformed update or when ctx ends. It does not validate
// updates against the schema.
func (s Source) checked(ctx context.Context) Source {
	return func(yield func(Update, error) bool) {
		for u, err := range s {
			if err == nil {
				err = cmp.Or(ctx.Err(), u.validate())
			}
			if !yield(u, err) || err != nil {
				return
			}
		}
	}
}

func (u Update) validate() error {
	err := u.Tuple.Key().Validate()
	if u.Op < OpCreate || u.Op > OpReplace {
		err = errors.New("the update has no valid operation")
	}
	if err != nil {
		return &BatchError{Batch: []Update{u}, Err: fmt.Errorf("tuple %q: %w", u.Tuple.Key(), err)}
	}
	return nil
}

// filter returns a Source of the updates for which keep returns true.
func (s Source) filter(keep func(Update) bool) Source {
	return func(yield func(Update, error) bool) {
		for u, err := range s {
			if (err != nil || keep(u)) && !yield(u, err) {
				return
			}
		}
	}
}

// operations maps each Op to its protobuf value.
var operations = map[Op]pb.Update_Operation{
	OpCreate:  pb.Update_OPERATION_CREATE,
	OpTouch:   pb.Update_OPERATION_TOUCH,
	OpDelete:  pb.Update_OPERATION_DELETE,
	OpReplace: pb.Update_OPERATION_REPLACE,
}

func updateMessages(batch []Update) []*pb.Update {
	updates := make([]*pb.Update, len(batch))
	for i, u := range batch {
		updates[i] = &pb.Update{Operation: operations[u.Op], Tuple: tuplepb.Tuple(u.Tuple)}
	}
	return updates
}
