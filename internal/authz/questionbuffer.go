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

// newQuestionBuffer returns an empty buffer for questions at p. The caller must release it.
func newQuestionBuffer(p *Evaluator) *questionBuffer {
	a := questionBuffers.Get().(*questionBuffer)
	a.task.scheduler = p.service.scheduler
	return a
}

// put converts q to a question for the graph, stores that at index i, and returns it.
func (a *questionBuffer) put(i int, p *Evaluator, q *Question, contextual []tuple.Tuple) *graph.Question {
	first := len(a.subjects)
	a.subjects = append(append(a.subjects, q.Subject), q.Implied...)
	subjects := a.subjects[first:]
	a.questions[i] = graph.Question{
		Object: q.Object, Permission: q.Permission, Subjects: subjects,
		Context: q.Context, Contextual: contextual, Now: p.Time, Limits: p.service.opts.Limits, Scheduler: p.taskOr(&a.task),
	}
	return &a.questions[i]
}

// release clears the first n questions and returns the buffer to the pool.
func (a *questionBuffer) release(n int) {
	if a.task.firstPause != 0 {
		a.task.release()
		a.task = task{}
	}
	clear(a.questions[:n])
	clear(a.subjects[:cap(a.subjects)])
	a.subjects = a.subjects[:0]
	clear(a.results[:n])
	questionBuffers.Put(a)
}
