// Package workload generates the schemas, tuples and queries of the benchmarks. It needs no server.
// This package is not part of the supported API and may change in any version.
package workload

import "github.com/pemba-authz/pemba/tuple"

// MinTuples is the minimum size of a population, and of each organization or company in it. With fewer
// tuples, there would be groups and role bindings but no resources.
const MinTuples = 1000

// partTuples is the default number of tuples in an organization or company.
const partTuples = 10_000

// A Generator generates the data of one workload. It is immutable and safe for concurrent use.
type Generator interface {
	// Schema returns the source text of the workload's schema.
	Schema() (string, error)

	// Tuples yields Plan.Tuples tuples with distinct keys in a fixed order, until
	// yield returns false.
	Tuples(yield func(tuple.Tuple) bool)

	// Total returns the number of queries.
	Total() uint64

	// Query returns the n-th query. n must be less than Total().
	Query(n uint64) Query

	// ListCandidates describes the IDs that a list could return for q: object IDs if ofObjects is true, and subject IDs otherwise.
	// There are n of them, and id(i) returns the i-th.
	ListCandidates(q *Query, ofObjects bool) (n int, id func(i int) string)

	// TupleSource returns a function that looks up the tuples of any object in the given part of the
	// population, such as an organization. The tuples are in no particular order, and callers must not modify
	// them.
	TupleSource(part int) func(tuple.Object) []tuple.Tuple

	// Scratch returns a tuple that affects no query. object and subject are IDs that must not
	// occur in the population.
	Scratch(object, subject string) tuple.Tuple
}

// A Query asks whether Subject has Permission on Object.
type Query struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	// Part identifies the organization or company of the object and the subject, if the workload has any.
	Part int
}
