package authz

import (
	"sync"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// checkBatchSize is the maximum number of queries that are passed to the checker in one call.
const checkBatchSize = 16

// A queryBuffer holds queries and their results while the checker evaluates them. Buffers are pooled, so that
// a check allocates nothing.
type queryBuffer struct {
	queries [checkBatchSize]graph.Query
	// subjects is the backing array for the Subjects field of all queries.
	subjects []tuple.Subject
	results  [checkBatchSize]check.BatchItemResult
	// task schedules all queries in the buffer together.
	task task
}

var queryBuffers = sync.Pool{New: func() any { return new(queryBuffer) }}

// newQueryBuffer returns an empty buffer from the pool. The caller must release it.
func newQueryBuffer(ev *Evaluator) *queryBuffer {
	buf := queryBuffers.Get().(*queryBuffer)
	buf.task.scheduler = ev.service.scheduler
	return buf
}

// put stores q at index i as a graph.Query, and returns a pointer to the stored query.
func (buf *queryBuffer) put(i int, ev *Evaluator, q *Query, contextual []tuple.Tuple) *graph.Query {
	first := len(buf.subjects)
	buf.subjects = append(append(buf.subjects, q.Subject), q.Implied...)
	subjects := buf.subjects[first:]
	buf.queries[i] = graph.Query{
		Object:     q.Object,
		Permission: q.Permission,
		Subjects:   subjects,
		Context:    q.Context,
		Contextual: contextual,
		Now:        ev.Time,
		Limits:     ev.service.opts.Limits,
		Scheduler:  ev.taskOr(&buf.task),
	}
	return &buf.queries[i]
}

// release clears the first n queries and returns the buffer to the pool.
func (buf *queryBuffer) release(n int) {
	if buf.task.joined != nil {
		// Only a task that was used needs to be reset.
		buf.task.release()
		buf.task = task{}
	}
	clear(buf.queries[:n])
	clear(buf.subjects[:cap(buf.subjects)])
	buf.subjects = buf.subjects[:0]
	clear(buf.results[:n])
	queryBuffers.Put(buf)
}
