package authz

import (
	"sync"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// checkBatchSize is the number of questions that go to the checker in one call.
const checkBatchSize = 16

// A questionBuffer holds questions while the checker answers them. Buffers are pooled, so that a
// check allocates nothing.
type questionBuffer struct {
	questions [checkBatchSize]graph.Question
	// subjects is the memory behind the Subjects of all questions.
	subjects []tuple.Subject
	results  [checkBatchSize]check.Result
	// task schedules all questions in the buffer as one.
	task task
}

var questionBuffers = sync.Pool{New: func() any { return new(questionBuffer) }}

// newQuestionBuffer returns an empty buffer for questions at ev. The caller must release it.
func newQuestionBuffer(ev *Evaluator) *questionBuffer {
	buf := questionBuffers.Get().(*questionBuffer)
	buf.task.scheduler = ev.service.scheduler
	return buf
}

// put converts q to a question for the graph, stores that at index i, and returns it.
func (buf *questionBuffer) put(i int, ev *Evaluator, q *Question, contextual []tuple.Tuple) *graph.Question {
	first := len(buf.subjects)
	buf.subjects = append(append(buf.subjects, q.Subject), q.Implied...)
	subjects := buf.subjects[first:]
	buf.questions[i] = graph.Question{
		Object: q.Object, Permission: q.Permission, Subjects: subjects,
		Context: q.Context, Contextual: contextual, Now: ev.Time, Limits: ev.service.opts.Limits, Scheduler: ev.taskOr(&buf.task),
	}
	return &buf.questions[i]
}

// release clears the first n questions and returns the buffer to the pool.
func (buf *questionBuffer) release(n int) {
	if buf.task.joined != nil {
		// The task has been used. Otherwise it is still zero, apart from its scheduler.
		buf.task.release()
		buf.task = task{}
	}
	clear(buf.questions[:n])
	clear(buf.subjects[:cap(buf.subjects)])
	buf.subjects = buf.subjects[:0]
	clear(buf.results[:n])
	questionBuffers.Put(buf)
}
