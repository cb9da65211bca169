package workload

import (
	"fmt"
	"slices"
	"strings"
)

// These are the names of the workloads.
const (
	// IAM is the cloud example, with inherited roles and nested groups.
	IAM = "iam"
	// Docs has shared documents in nested folders, and banned users.
	Docs = "docs"
	// Social has posts and profiles with followers. A few profiles have very many followers.
	Social = "social"
	// Nested has documents that are shared with large, deeply nested groups.
	Nested = "nested"
	// Fanout has a permission that intersects a relation with an arrow. The arrow reaches up to 100,000 child
	// objects.
	Fanout = "fanout"
	// Teams has people who are in up to 1,000 groups, with memberships that expire.
	Teams = "teams"
)

// Names lists all workloads.
var Names = []string{IAM, Docs, Social, Nested, Fanout, Teams}

// A Plan describes a population. A zero field selects the workload's default. It is an error to set a
// field that does not apply to the workload.
type Plan struct {
	// Workload is one of Names. The default is IAM.
	Workload string `json:"workload"`
	// Tuples is the size of the population. It must be at least MinTuples.
	Tuples int `json:"tuples"`
	// Seed determines all random choices.
	Seed uint64 `json:"seed"`
	// Parts is the number of organizations in IAM or of companies in Docs. The default is one for
	// every 10,000 tuples.
	Parts int `json:"parts,omitempty"`
	// Depth is the number of levels of groups, where 1 means no nesting. The default is 4 for Docs
	// and 10 for Nested.
	Depth int `json:"depth,omitempty"`
	// Width is the number of subgroups of each group. The default is 3 for Docs and 2 for Nested.
	Width int `json:"width,omitempty"`
	// Members is the number of users per group tree in the Nested workload. The default is 100,000. It is
	// capped at a fifth of Tuples.
	Members int `json:"members,omitempty"`
	// Skew controls how unevenly followers are distributed in Social. The i-th profile gets a share that is
	// proportional to i^-Skew. It must be between 0 and 1, and the default is 0.8.
	Skew float64 `json:"skew,omitempty"`
	// Allowed is the share of queries that are allowed. It must be between 0 and 1, and the default
	// is 0.3. It cannot be set for IAM, where the share is about 0.4.
	Allowed float64 `json:"allowed_ratio,omitempty"`
}

// String describes p, omitting the fields that are zero.
func (p Plan) String() string {
	details := fmt.Sprint("seed ", p.Seed)
	for _, f := range []struct {
		name  string
		value float64
	}{
		{"organizations", float64(p.Parts)}, {"depth", float64(p.Depth)}, {"width", float64(p.Width)}, {"members", float64(p.Members)},
		{"skew", p.Skew}, {"allowed", p.Allowed},
	} {
		if f.value != 0 {
			details += fmt.Sprintf(", %s %g", f.name, f.value)
		}
	}
	return fmt.Sprintf("workload %s with %d tuples (%s)", p.Workload, p.Tuples, details)
}

// New returns the generator for p, and p with its defaults filled in. It reduces parameters that are too large for
// the number of tuples, so that small populations are possible.
func New(p Plan) (Generator, Plan, error) {
	p, err := p.complete()
	if err != nil {
		return nil, p, err
	}
	var g Generator
	switch p.Workload {
	case IAM:
		g = newIAM(p)
	case Docs:
		g = newDocs(p)
	case Social:
		g = newSocial(p)
	case Nested:
		g = newNested(p)
	case Fanout:
		g = newFanout(p)
	case Teams:
		g = newTeams(p)
	}
	return g, p, nil
}

// complete validates p and returns it with the defaults filled in.
func (p Plan) complete() (Plan, error) {
	if p.Workload == "" {
		p.Workload = IAM
	}
	if !slices.Contains(Names, p.Workload) {
		return p, fmt.Errorf("%q is not a workload; use one of %s", p.Workload, strings.Join(Names, ", "))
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

// completeShape validates the workload-specific fields and fills in their defaults.
func (p *Plan) completeShape() error {
	for _, f := range []struct {
		name     string
		value    *int
		limit    int
		defaults map[string]int // has an entry for each workload that has this field
	}{
		{"parts", &p.Parts, p.Tuples, map[string]int{IAM: max(1, p.Tuples/partTuples), Docs: max(1, p.Tuples/partTuples)}},
		{"depth", &p.Depth, 30, map[string]int{Docs: 4, Nested: 10}},
		{"width", &p.Width, 1000, map[string]int{Docs: 3, Nested: 2}},
		{"members", &p.Members, p.Tuples, map[string]int{Nested: 100_000}},
	} {
		defaultValue, applies := f.defaults[p.Workload]
		switch {
		case *f.value == 0:
			*f.value = defaultValue
		case !applies:
			return fmt.Errorf("the workload %s has no %s", p.Workload, f.name)
		case *f.value < 0 || *f.value > f.limit:
			return fmt.Errorf("%s: %d is not between 1 and %d", f.name, *f.value, f.limit)
		}
	}
	if err := p.completeRatio("skew", &p.Skew, 0.8, p.Workload == Social); err != nil {
		return err
	}
	return p.completeRatio("share of allowed queries", &p.Allowed, 0.3, p.Workload != IAM)
}

// completeRatio validates a ratio field, which must be between 0 and 1, and replaces zero with defaultValue.
// If the workload does not use the field (applies is false), the field must be zero and gets no default.
func (p *Plan) completeRatio(name string, value *float64, defaultValue float64, applies bool) error {
	switch {
	case *value == 0 && applies:
		*value = defaultValue
	case *value == 0:
		// The field does not apply and is unset.
	case !applies:
		return fmt.Errorf("the workload %s has no %s to choose", p.Workload, name)
	case !(*value > 0 && *value < 1):
		return fmt.Errorf("%s: %v is not between 0 and 1", name, *value)
	}
	return nil
}
