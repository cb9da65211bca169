package bench

import (
	"math/rand/v2"
	"sync/atomic"
)

// Questions yields the questions about a population in random order. If the
// population has parts, subject and object of a question belong to the same part.
//
// With a uniform distribution, no question repeats before all have been asked; for
// workloads other than iam, questions are generated randomly, so a few repeat. With
// a skew, questions are drawn from a Zipf distribution in which the first question
// of the order is the most frequent.
type Questions struct {
	population *Population // nil = traffic
	traffic    *traffic
	total      uint64
	seed       uint64
	skew       float64 // 0 = uniform
	order      permutation
	next       atomic.Uint64 // uniform: position of the next question
	sources    atomic.Uint64 // number of sources so far
}

// Questions returns the questions about p in an order that depends on seed. skew is
// the exponent of a Zipf distribution, greater than 1; 0 = uniform.
func (p *Population) Questions(seed uint64, skew float64) *Questions {
	q := &Questions{population: p, total: p.shape.total(), seed: seed, skew: skew}
	q.order = newPermutation(q.total, seed)
	return q
}

// Repeat limits q to its first n questions, and returns it.
func (q *Questions) Repeat(n uint64) *Questions {
	q.total = min(q.total, n)
	return q
}

// Total returns the number of different questions.
func (q *Questions) Total() uint64 { return q.total }

// Source yields the questions of one caller. Different sources can be used
// concurrently.
type Source struct {
	*Questions
	zipf *rand.Zipf // nil = uniform
}

// Source returns a new source. Uniform sources share one order; those with a skew
// have their own seeds.
func (q *Questions) Source() *Source {
	s := &Source{Questions: q}
	if n := q.sources.Add(1); q.skew != 0 {
		s.zipf = rand.NewZipf(rand.New(rand.NewPCG(q.seed, n)), q.skew, 1, q.total-1)
	}
	return s
}

// Next returns the next question.
func (s *Source) Next() Question {
	var index uint64
	if s.zipf != nil {
		index = s.zipf.Uint64()
	} else {
		index = (s.next.Add(1) - 1) % s.total
	}
	if s.traffic != nil {
		return s.traffic.questions[index]
	}
	return s.population.shape.question(s.order.at(index))
}
