package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// A Client makes requests with the API of another system, so that a Load can measure that system.
// Each method prepares a request and returns a function that sends it once. Only that function is
// timed. A Client must be safe for concurrent use.
//
// An error with the status RESOURCE_EXHAUSTED means that the server lacked capacity.
type Client interface {
	Check(q Query) func(context.Context) (allowed bool, err error)

	// ListObjects and ListSubjects call yield for each ID in the result.
	ListObjects(q Query) func(ctx context.Context, yield func(id string)) error
	ListSubjects(q Query) func(ctx context.Context, yield func(id string)) error

	Write(touch, remove []tuple.Tuple) func(context.Context) error
}

// clientOps are the operations that a Client supports.
var clientOps = []Op{Check, ListObjects, ListSubjects, Write}

// clientRequest returns a request that performs op through c. op must be one of clientOps.
func (l *Load) clientRequest(op Op, c Client, source *Source, random *rand.Rand) request {
	r := &foreignRequest{client: c, op: op, source: source, queries: make([]Query, l.batchOf(op))}
	switch op {
	case ListObjects, ListSubjects:
		return &foreignList{foreignRequest: r, list: listing{population: source.population, op: op, random: random, allowsDuplicates: l.AllowDuplicates}}
	case Write:
		return &foreignWrite{foreignRequest: r, prefix: strings.TrimSuffix(newPrefix(), "/"), batch: l.batchOf(op)}
	}
	return &foreignCheck{foreignRequest: r}
}

// foreignRequest holds the fields shared by all requests that are sent through a Client.
type foreignRequest struct {
	client  Client
	op      Op
	source  *Source
	queries []Query
}

func (r *foreignRequest) String() string { return r.queries[0].String() }

// foreignCheck sends single checks through a Client.
type foreignCheck struct {
	*foreignRequest
	call func(context.Context) (bool, error)
}

func (c *foreignCheck) prepare() {
	c.queries[0] = c.source.Next()
	c.call = c.client.Check(c.queries[0])
}

func (c *foreignCheck) do(ctx context.Context, due time.Time, tally *stats) error {
	allowed, err := c.call(ctx)
	if err != nil {
		return err
	}
	tally.recordResponse(due, 1)
	tally.countDecision(decisionOf(allowed))
	tally.sample.keep(Observation{c.queries[0], tally.op, decisionOf(allowed)})
	return nil
}

// foreignList lists objects or subjects through a Client.
type foreignList struct {
	*foreignRequest
	call func(context.Context, func(string)) error
	list listing
}

func (l *foreignList) prepare() {
	l.queries[0] = l.source.Next()
	if l.op == ListObjects {
		l.call = l.client.ListObjects(l.queries[0])
	} else {
		l.call = l.client.ListSubjects(l.queries[0])
	}
}

func (l *foreignList) do(ctx context.Context, due time.Time, tally *stats) error {
	slot := l.list.begin(l.queries[0], tally)
	if err := l.call(ctx, l.list.add); err != nil {
		return err
	}
	return l.list.end(due, slot, tally)
}

// foreignWrite writes tuples through a Client and deletes them again in later requests. The tuples do not
// affect the result of any query.
type foreignWrite struct {
	*foreignRequest
	prefix string
	batch  int
	// touched is the number of requests that wrote tuples, and deleted is the number that deleted tuples.
	touched, deleted int
	// removes is true if the prepared request deletes tuples.
	removes bool
	call    func(context.Context) error
}

func (w *foreignWrite) String() string { return fmt.Sprintf("write of %d tuples", w.batch) }

func (w *foreignWrite) prepare() {
	w.removes = w.touched-w.deleted > liveWrites
	if w.removes {
		w.call = w.client.Write(nil, w.tuples(w.deleted))
	} else {
		w.call = w.client.Write(w.tuples(w.touched), nil)
	}
}

// tuples returns the tuples of the n-th request.
func (w *foreignWrite) tuples(n int) []tuple.Tuple {
	tuples := make([]tuple.Tuple, w.batch)
	for i := range tuples {
		number := n*w.batch + i
		tuples[i] = w.source.population.Scratch(w.prefix+"-i"+strconv.Itoa(number), w.prefix+"-u"+strconv.Itoa(number%100))
	}
	return tuples
}

func (w *foreignWrite) do(ctx context.Context, due time.Time, tally *stats) error {
	// Count the request before sending it. Even a failed write may have created tuples, which cleanUp must
	// delete.
	if w.removes {
		w.deleted++
	} else {
		w.touched++
	}
	if err := w.call(ctx); err != nil {
		return err
	}
	tally.recordResponse(due, w.batch)
	return nil
}

func (w *foreignWrite) cleanUp(ctx context.Context) error {
	// Retry the last deletion too, because it may have failed.
	for n := max(0, w.deleted-1); n < w.touched; n++ {
		if err := w.client.Write(nil, w.tuples(n))(ctx); err != nil {
			return err
		}
	}
	return nil
}
