package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// openFGAPageBytes limits the total size of the caveat contexts in a page of tuples. gRPC clients reject
// messages over 4 MiB, and a context can be several times larger in protobuf than in JSON.
const openFGAPageBytes = 512 << 10

// A TimedTuple is a tuple or a tuple change in an OpenFGA store, together with the time at which it was
// written.
type TimedTuple struct {
	Tuple tuple.Tuple
	// Time is accurate to the second within the history retention, and to the hour for older tuples.
	Time time.Time
	// Deleted marks a change that deletes the tuple.
	Deleted bool
}

// A timedPage collects one page of tuples or changes, up to a limit on their number and size.
type timedPage struct {
	tuples []TimedTuple
	limit  int
	// bytes is the total size of the tuples' contexts.
	bytes int
}

func (p *timedPage) add(t TimedTuple) {
	p.tuples = append(p.tuples, t)
	p.bytes += len(t.Tuple.Context)
}

func (p *timedPage) isFull() bool { return len(p.tuples) >= p.limit || p.bytes >= openFGAPageBytes }

// An OpenFGAReadRequest asks for a page of an OpenFGA store's tuples.
type OpenFGAReadRequest struct {
	// Filter selects the tuples. The zero value selects all of them.
	Filter tuple.Filter
	// Mode chooses the view of the first page. Later pages are read from the same view. The mode must not
	// require a token.
	Mode ConsistencyMode
	// Token, if set, continues from an earlier page. It is the token that was returned with that page.
	Token string
	// Limit is the maximum number of tuples. It must be at least 1.
	Limit int
}

// Read returns a page of stored tuples, oldest first, including tuples that no model allows. It also returns
// the token for the following page, or "" after the last page.
func (s *OpenFGAStore) Read(ctx context.Context, r OpenFGAReadRequest) (tuples []TimedTuple, next string, err error) {
	tn := &s.tenant
	if r.Filter != (tuple.Filter{}) {
		if err := r.Filter.Validate(); err != nil {
			return nil, "", queryError(err)
		}
	}
	v, err := tn.openFGAStoreView(ctx, r.Mode)
	if err != nil {
		return nil, "", err
	}

	d := newDigest("store")
	d.add(tn.name.shown)
	d.addFilter(r.Filter)
	p := &page{tenant: tn, view: v, history: historyOf(tn.log.Source), query: d.sum()}
	if r.Token != "" {
		if err := tn.resumePage(ctx, r.Token, p); err != nil {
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

// readPage reads one page of the tuples that match f, starting at p's position. It stores them in *out, which
// must be empty. It returns the position of the next page, or nil if there are no more tuples.
func (s *OpenFGAStore) readPage(ctx context.Context, p *page, f tuple.Filter, out *timedPage) (position []byte, err error) {
	reading, err := s.tenant.readingOf(p, f, 0)
	if err != nil {
		return nil, err
	}
	reading.isByAge = true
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
