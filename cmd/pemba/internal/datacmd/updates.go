package datacmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// update is a tuple that a user has given, and what to do with it.
type update struct {
	cli.Input
	op pb.Update_Operation
}

// updateSource visits updates until visit returns an error, which it then returns. Unless its
// constructor says otherwise, it can be called again and then visits the same updates.
type updateSource func(visit func(update) error) error

// updatesOf returns the lines of data as updates. name is that of the file, "" = standard input.
func updatesOf(ctx context.Context, data *io.SectionReader, name string, op pb.Update_Operation) updateSource {
	return func(visit func(update) error) error {
		var failed error
		err := cli.ReadLines(io.NewSectionReader(data, 0, data.Size()), name, func(in cli.Input) bool {
			if failed = ctx.Err(); failed == nil {
				failed = visit(update{in, op})
			}
			return failed == nil
		})
		return cmp.Or(failed, err)
	}
}

// Limits of one atomic write, below the 10,000 updates and 1 MiB that every feature level allows.
const (
	defaultBatch  = 1000
	maxBatch      = 10_000
	maxBatchBytes = 768 << 10
)

func checkBatch(n int) error {
	if n < 1 || n > maxBatch {
		return fmt.Errorf("--batch %d: it must be between 1 and %d", n, maxBatch)
	}
	return nil
}

// updateBatch is updates that are sent together.
type updateBatch struct {
	sequence uint64 // updates of the source up to the end of this batch
	updates  []*pb.Update
	from     []cli.Input // of updates
	bytes    int         // encoded size of updates
}

func (b *updateBatch) add(m *pb.Update, from cli.Input) {
	b.updates, b.from, b.bytes = append(b.updates, m), append(b.from, from), b.bytes+proto.Size(m)
}

// batching says how updates are split into batches.
type batching struct {
	size int    // updates
	skip uint64 // updates at the beginning that are left out
	// splitRepeated makes a tuple that the batch already has begin the next batch, so that the later one
	// counts. Otherwise the server refuses the batch.
	splitRepeated bool
}

// each calls send with each batch of src, as soon as it is full.
func (o batching) each(src updateSource, send func(*updateBatch) error) error {
	b, count, keys := &updateBatch{}, uint64(0), map[tuple.Key]bool{}
	flush := func() error {
		full := b
		b = &updateBatch{}
		clear(keys)
		if len(full.updates) == 0 {
			return nil
		}
		return send(full)
	}
	err := src(func(u update) error {
		if count++; count <= o.skip {
			return nil
		}
		t, err := u.tuple()
		if err != nil {
			return err
		}
		m := &pb.Update{Operation: u.op, Tuple: cli.TupleMessage(t)}
		if keys[t.Key()] || b.bytes+len(u.Text)+updateOverhead > maxBatchBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		if o.splitRepeated {
			keys[t.Key()] = true
		}
		b.add(m, u.Input)
		if b.sequence = count; len(b.updates) == o.size {
			return flush()
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case count < o.skip:
		return fmt.Errorf("the import has reached tuple %d, but this input has only %d; is it another file?", o.skip, count)
	}
	return flush()
}

// updateOverhead is by how many bytes an encoded update usually exceeds its text, at most.
const updateOverhead = 64

// tupleFromJSON parses u. The error names its line.
func (u update) tuple() (tuple.Tuple, error) {
	t, err := cli.ParseTupleLine(u.Text)
	return t, u.WrapError(err)
}
