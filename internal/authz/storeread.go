package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// storePageBytes ends a page of tuples early: gRPC clients refuse messages over 4 MiB, and a context
// can be several times as long in protobuf as in JSON.
const storePageBytes = 512 << 10

// TimedTuple is a tuple of a store, or a change of one.
type TimedTuple struct {
	Tuple   tuple.Tuple
	Time    time.Time // to the second within the history retention, to the hour before it
	Deleted bool      // only in changes
}

// timedPage collects the results of one call.
type timedPage struct {
	tuples []TimedTuple
	limit  int
	bytes  int // of contexts
}

func (p *timedPage) add(t TimedTuple) {
	p.tuples, p.bytes = append(p.tuples, t), p.bytes+len(t.Tuple.Context)
}

func (p *timedPage) isFull() bool { return len(p.tuples) >= p.limit || p.bytes >= storePageBytes }

// StoreRead asks for a page of the tuples of a store.
type StoreRead struct {
	Store  string
	Filter tuple.Filter    // zero = all
	Level  ConsistencyMode // Any or Latest; of the first page, at whose view the others are read
	Token  string          // next of an earlier call
	Limit  int             // at least 1
}

// ReadStore returns stored tuples, whether a model allows them or not. next is "" at the end.
func (s *Service) ReadStore(ctx context.Context, r StoreRead) (tuples []TimedTuple, next string, err error) {
	if r.Filter != (tuple.Filter{}) {
		if err := r.Filter.Validate(); err != nil {
			return nil, "", questionError(err)
		}
	}
	v, err := s.storeView(ctx, r.Store, r.Level)
	if err != nil {
		return nil, "", err
	}
	d := newDigest("store")
	d.add(r.Store)
	d.addFilter(r.Filter)
	p := &page{service: s, view: v, query: d.sum()}
	if r.Token != "" {
		if err := s.resume(ctx, r.Store, r.Token, p); err != nil {
			return nil, "", err
		}
	}
	out := timedPage{limit: r.Limit}
	position, err := s.readPage(ctx, p, r.Filter, &out)
	if err != nil || position == nil {
		return out.tuples, "", err
	}
	return out.tuples, p.cursor(position), nil
}

// readPage fills out, which is empty, with the tuples that f selects from p's position on. It returns
// the position after them, nil if there are no more.
func (s *Service) readPage(ctx context.Context, p *page, f tuple.Filter, out *timedPage) (position []byte, err error) {
	reading, err := s.readingOf(p, f, 0)
	if err != nil {
		return nil, err
	}
	err = reading.Each(ctx, func(t tuple.Tuple) bool {
		if out.isFull() {
			position = []byte(out.tuples[len(out.tuples)-1].Tuple.Key().String())
			return false
		}
		out.add(TimedTuple{Tuple: t, Time: p.view.CreatedAt(t.Key())})
		return true
	})
	if err != nil {
		out.tuples = nil
	}
	return position, err
}
