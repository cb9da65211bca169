package bench

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/pemba-authz/pemba/bench/workload"
)

// Queries is a sequence of queries. It holds either the queries about a population, in random order, or
// recorded queries in their original order (see NewTraffic). If the population has parts, such as
// organizations, the subject and the object of each query belong to the same part.
//
// By default, the distribution is uniform. In the iam workload, no query then repeats before all have been
// sent. The other workloads generate queries at random, so a few repeat. With a skew, queries follow a Zipf
// distribution, in which the first query is the most frequent.
type Queries struct {
	// Exactly one of population and traffic is set.
	population *Population
	traffic    *traffic
	total      uint64
	seed       uint64
	skew       float64 // zero for a uniform distribution
	order      workload.Permutation
	next       atomic.Uint64 // the position of the next query in a uniform distribution
	sources    atomic.Uint64 // the number of sources created so far
	// keep is the function given to Filter, if any.
	keep func(Query) bool
}

// Queries returns the queries about p in an order that depends on seed. skew is the exponent of a
// Zipf distribution and must be greater than 1, or zero for a uniform distribution.
func (p *Population) Queries(seed uint64, skew float64) *Queries {
	q := &Queries{population: p, total: p.generator.Total(), seed: seed, skew: skew}
	q.order = workload.NewPermutation(q.total, seed)
	return q
}

// Limit restricts q to its first n queries, which then repeat. It returns q.
func (q *Queries) Limit(n uint64) *Queries {
	q.total = min(q.total, n)
	return q
}

// Filter makes q skip the queries that keep rejects. keep must accept some of them. Filter returns q.
func (q *Queries) Filter(keep func(Query) bool) *Queries {
	q.keep = keep
	return q
}

// Total returns the number of distinct queries.
func (q *Queries) Total() uint64 { return q.total }

// Source yields the queries of one caller. Different sources can be used
// concurrently.
type Source struct {
	*Queries
	zipf *rand.Zipf // nil for a uniform distribution
}

// Source returns a new source. If the distribution is uniform, all sources consume one shared sequence. If it
// is skewed, each source draws independently.
func (q *Queries) Source() *Source {
	s := &Source{Queries: q}
	if n := q.sources.Add(1); q.skew != 0 {
		s.zipf = rand.NewZipf(rand.New(rand.NewPCG(q.seed, n)), q.skew, 1, q.total-1)
	}
	return s
}

// Next returns the next query.
func (s *Source) Next() Query {
	for {
		if q := s.draw(); s.keep == nil || s.keep(q) {
			return q
		}
	}
}

func (s *Source) draw() Query {
	var index uint64
	if s.zipf != nil {
		index = s.zipf.Uint64()
	} else {
		index = (s.next.Add(1) - 1) % s.total
	}
	if s.traffic != nil {
		return s.traffic.queries[index]
	}
	q := s.population.generator.Query(s.order.Apply(index))
	return Query{Object: q.Object, Permission: q.Permission, Subject: q.Subject, part: q.Part}
}
