// Package bench generates large data sets and queries, sends requests to a server
// and measures it.
// This package is not part of the supported API and may change in any version.
package bench

import (
	"iter"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/tuple"
)

// A Population is a generated data set: a schema, tuples, and queries about them. Equal Plans produce equal
// populations. A Population is immutable, and generates its tuples on every iteration instead of storing
// them.
type Population struct {
	plan      workload.Plan // has the defaults filled in
	generator workload.Generator
}

// NewPopulation returns the population that plan describes.
func NewPopulation(plan workload.Plan) (*Population, error) {
	g, plan, err := workload.New(plan)
	if err != nil {
		return nil, err
	}
	return &Population{plan: plan, generator: g}, nil
}

// Plan returns the plan of p, with the defaults filled in.
func (p *Population) Plan() workload.Plan { return p.plan }

// Size returns the number of tuples.
func (p *Population) Size() int { return p.plan.Tuples }

// Organizations returns the number of organizations or companies, or 0 if the workload has neither.
func (p *Population) Organizations() int { return p.plan.Parts }

// Tuples yields the tuples in a fixed order. Their keys are distinct.
func (p *Population) Tuples() iter.Seq[tuple.Tuple] { return p.generator.Tuples }

// Schema returns the schema in the schema language.
func (p *Population) Schema() (string, error) { return p.generator.Schema() }

// Scratch returns a tuple that writers can add without affecting any query. object and subject
// must be IDs that do not occur in the population, such as IDs that begin with "bench-".
func (p *Population) Scratch(object, subject string) tuple.Tuple {
	return p.generator.Scratch(object, subject)
}

// listCandidates describes the IDs that the list operation op could return for q.
func (p *Population) listCandidates(q *Query, op Op) (n int, id func(i int) string) {
	return p.generator.ListCandidates(&workload.Query{Object: q.Object, Permission: q.Permission, Subject: q.Subject, Part: q.part}, op == ListObjects)
}
