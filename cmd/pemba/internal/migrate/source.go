package migrate

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"io"
	"iter"
	"time"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/internal/system"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A source reads the data for one tenant from a SpiceDB server or from one OpenFGA store. It never writes,
// and is not safe for concurrent use.
type source interface {
	// mark records the current position in the source's change history. It must be called before the other
	// methods.
	mark(ctx context.Context) error

	// snapshot reads the source's state at or after the mark. The caller must close the result.
	snapshot(ctx context.Context) (*snapshot, error)

	// watch calls visit for each change after the snapshot, in order, until ctx is done or a permanent error
	// occurs. It reconnects after a lost connection, and may then deliver the last changes again.
	watch(ctx context.Context, visit func(change) error) error

	// hasChanged reports whether the source has changed since mark was called. The iterator yields the
	// snapshot's tuples, for comparison.
	hasChanged(ctx context.Context, copied iter.Seq2[tuple.Tuple, error]) (bool, error)
}

// A change is a batch of tuple updates or new models that source.watch delivers.
type change struct {
	updates []bulk.Update

	// models is nil unless the OpenFGA store has a new model. It then holds all models, oldest first.
	models []*internalpb.StoreModel
}

// A snapshot is the state of a source at one moment.
type snapshot struct {
	// schema is empty for a store without a model.
	schema string

	// tuples may be iterated any number of times until the snapshot is closed.
	tuples iter.Seq2[tuple.Tuple, error]
	close  func()

	// unstorable describes the source's tuples that pemba cannot represent. The tuples field omits them.
	unstorable []string

	// readTime estimates how long the final comparison will take to read this source.
	readTime time.Duration

	// The remaining fields are set only for an OpenFGA store. The models are sorted oldest first. Models that
	// pemba cannot convert are left out, and are described in the unconvertible field.
	store         *internalpb.Store
	models        []*internalpb.StoreModel
	unconvertible []string
}

// An unstorableError describes a tuple of the source that pemba cannot represent. Unlike other errors from an
// iterator of tuples, it does not end the iteration.
type unstorableError struct{ error }

func isUnstorable(err error) bool { return errors.As(err, new(unstorableError)) }

// spool reads all tuples into a snapshot, which stores them in memory or in a temporary file.
func spool(ctx context.Context, tuples iter.Seq2[tuple.Tuple, error]) (*snapshot, error) {
	s := &snapshot{}
	start := time.Now()
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(s.encode(w, tuples))
	}()

	data, release, err := system.Spool(ctx, r)
	r.Close()
	<-done
	if err != nil {
		return nil, err
	}

	s.close = release
	s.readTime = time.Since(start)
	s.tuples = func(yield func(tuple.Tuple, error) bool) {
		decoder := gob.NewDecoder(io.NewSectionReader(data, 0, data.Size()))
		for {
			var t tuple.Tuple
			err := decoder.Decode(&t)
			if err == nil {
				err = ctx.Err()
			}
			if errors.Is(err, io.EOF) || !yield(t, err) || err != nil {
				return
			}
		}
	}
	return s, nil
}

// encode writes the tuples to w with gob. It records the tuples that pemba cannot represent in s.unstorable.
func (s *snapshot) encode(w io.Writer, tuples iter.Seq2[tuple.Tuple, error]) error {
	buffer := bufio.NewWriter(w)
	encoder := gob.NewEncoder(buffer)
	for t, err := range tuples {
		if err == nil {
			err = encoder.Encode(t)
		} else if isUnstorable(err) {
			s.unstorable = append(s.unstorable, err.Error())
			continue
		}
		if err != nil {
			return err
		}
	}
	return buffer.Flush()
}
