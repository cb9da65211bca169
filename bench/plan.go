package bench

import (
	"fmt"
	"slices"
	"strings"
)

// The workloads.
const (
	IAM    = "iam"    // the cloud example: inherited roles, nested groups
	Docs   = "docs"   // shared documents in nested folders, with banned users
	Social = "social" // profiles with followers, a few of them with very many, and posts
	Nested = "nested" // documents that are shared with large, deeply nested groups
)

// Workloads lists all workloads.
var Workloads = []string{IAM, Docs, Social, Nested}

// Plan describes a population. Zero fields mean the workload's default. Setting a
// field that the workload does not have is an error.
type Plan struct {
	Workload string  `json:"workload"`          // "" = IAM
	Tuples   int     `json:"tuples"`            // at least MinTuples
	Seed     uint64  `json:"seed"`              // of all random numbers
	Parts    int     `json:"parts,omitempty"`   // iam: organizations, docs: companies; default one per 10,000 tuples
	Depth    int     `json:"depth,omitempty"`   // docs, nested: levels of groups, 1 = flat; default 4 and 10
	Width    int     `json:"width,omitempty"`   // docs, nested: groups per group; default 3 and 2
	Members  int     `json:"members,omitempty"` // nested: users below an outermost group; default 100,000, at most a quarter of the tuples
	Skew     float64 `json:"skew,omitempty"`    // social: skew of the numbers of followers, 0 < Skew < 1: the i-th profile has a share proportional to i^-Skew; default 0.8
	Allowed  float64 `json:"allowed,omitempty"` // all but iam: share of allowed questions, 0 < Allowed < 1; default 0.3. iam: about 0.4
}

// Population returns the population. Parameters that are too large for the number of
// tuples are reduced, so that small populations are possible.
func (p Plan) Population() (*Population, error) {
	p, err := p.complete()
	if err != nil {
		return nil, err
	}
	population := &Population{plan: p}
	switch p.Workload {
	case IAM:
		population.shape = newIAM(p)
	case Docs:
		population.shape = newDocs(p)
	case Social:
		population.shape = newSocial(p)
	case Nested:
		population.shape = newNested(p)
	}
	return population, nil
}

// complete returns p with defaults.
func (p Plan) complete() (Plan, error) {
	if p.Workload == "" {
		p.Workload = IAM
	}
	if !slices.Contains(Workloads, p.Workload) {
		return p, fmt.Errorf("%q is not a workload; use one of %s", p.Workload, strings.Join(Workloads, ", "))
	}
	if p.Tuples < MinTuples {
		return p, fmt.Errorf("a population needs at least %d tuples, not %d", MinTuples, p.Tuples)
	}
	if err := p.completeShape(); err != nil {
		return p, err
	}
	return p, p.validateParts()
}

func (p *Plan) validateParts() error {
	if p.Parts > 0 && p.Tuples/p.Parts < MinTuples {
		return fmt.Errorf("each part of a population (an organization, a company) has at least %d tuples, not %d", MinTuples, p.Tuples/p.Parts)
	}
	return nil
}

// completeShape sets the defaults of fields that only some workloads have, and
// validates them.
func (p *Plan) completeShape() error {
	for _, f := range []struct {
		name  string
		value *int
		limit int
		of    map[string]int // default for each workload with this field
	}{
		{"parts", &p.Parts, p.Tuples, map[string]int{IAM: max(1, p.Tuples/partTuples), Docs: max(1, p.Tuples/partTuples)}},
		{"depth", &p.Depth, 30, map[string]int{Docs: 4, Nested: 10}},
		{"width", &p.Width, 1000, map[string]int{Docs: 3, Nested: 2}},
		{"members", &p.Members, p.Tuples, map[string]int{Nested: 100_000}},
	} {
		standard, has := f.of[p.Workload]
		switch {
		case *f.value == 0:
			*f.value = standard
		case !has:
			return fmt.Errorf("the workload %s has no %s", p.Workload, f.name)
		case *f.value < 0 || *f.value > f.limit:
			return fmt.Errorf("%s: %d is not between 1 and %d", f.name, *f.value, f.limit)
		}
	}
	if err := p.completeRatio("skew", &p.Skew, 0.8, p.Workload == Social); err != nil {
		return err
	}
	return p.completeRatio("share of allowed questions", &p.Allowed, 0.3, p.Workload != IAM)
}

// completeRatio sets and validates a field between 0 and 1.
func (p *Plan) completeRatio(name string, value *float64, standard float64, has bool) error {
	switch {
	case *value == 0 && has:
		*value = standard
	case *value == 0:
	case !has:
		return fmt.Errorf("the workload %s has no %s to choose", p.Workload, name)
	case !(*value > 0 && *value < 1):
		return fmt.Errorf("%s: %v is not between 0 and 1", name, *value)
	}
	return nil
}
