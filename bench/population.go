// Package bench generates large data sets and questions, sends requests to a server
// and measures it.
//
// This package is not part of the supported API and may change in any version.
package bench

import (
	"iter"

	"github.com/pemba-authz/pemba/tuple"
)

// MinTuples is the minimum size of a population and of each part of it. Smaller ones
// would have groups and bindings but no resources.
const MinTuples = 1000

// partTuples is the default size of an organization or company.
const partTuples = 10_000

// Population is a set of tuples with questions about them. Equal Plans give equal
// populations. It is immutable. Tuples are generated on every pass and not stored.
type Population struct {
	plan  Plan // with defaults
	shape shape
}

// shape implements a workload. It is immutable and safe for concurrent use.
type shape interface {
	schema() (string, error)

	// tuples yields plan.Tuples tuples with distinct keys in a fixed order, until
	// yield returns false.
	tuples(yield func(tuple.Tuple) bool)

	// total is the number of questions; question returns the n-th, n < total.
	total() uint64
	question(n uint64) Question

	// listed returns the number of possible results of a list for q, and their IDs.
	listed(q *Question, op Op) (n int, id func(i int) string)

	// tupleSource returns a function that returns the tuples of an object in a part, in
	// any order. Callers must not modify them.
	tupleSource(part int) func(tuple.Object) []tuple.Tuple

	// scratch returns a tuple that affects no question. The names of object and
	// subject must not occur elsewhere.
	scratch(object, subject string) tuple.Tuple
}

// NewPopulation returns a population of the cloud example with n tuples, at least
// MinTuples. organizations = 0 means one per 10,000 tuples. With fewer
// organizations, lists are longer.
func NewPopulation(n, organizations int, seed uint64) (*Population, error) {
	return Plan{Workload: IAM, Tuples: n, Parts: max(0, organizations), Seed: seed}.Population()
}

// Plan returns the plan of p with defaults.
func (p *Population) Plan() Plan { return p.plan }

// Size returns the number of tuples.
func (p *Population) Size() int { return p.plan.Tuples }

// Organizations returns the number of organizations or companies, 0 for workloads
// without them.
func (p *Population) Organizations() int { return p.plan.Parts }

// Tuples yields the tuples in a fixed order. Their keys are distinct.
func (p *Population) Tuples() iter.Seq[tuple.Tuple] { return p.shape.tuples }

// Schema returns the schema in the schema language.
func (p *Population) Schema() (string, error) { return p.shape.schema() }

// Scratch returns a tuple for writers that affects no question. Object and subject
// need IDs that the population does not have, for example with the prefix "bench-".
func (p *Population) Scratch(object, subject string) tuple.Tuple {
	return p.shape.scratch(object, subject)
}
