package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/bench"
)

// sweep measures checks for several values of one parameter.
type sweep struct {
	Parameter string      `json:"parameter"` // one of parameters
	Rows      []sweepStep `json:"rows"`
	values    []int
}

// sweepStep is the row for one value.
type sweepStep struct {
	Value int `json:"value"`
	row
}

// parameters lists what a sweep can vary. Sweeps over depth or members always use the nested workload.
var parameters = []string{"callers", "tuples", "depth", "members", "writes"}

// parseSweep parses "callers=1,4,16" or "tuples=100k,1M".
func parseSweep(text string) (sweep, error) {
	name, list, ok := strings.Cut(text, "=")
	if !ok || !slices.Contains(parameters, name) {
		return sweep{}, fmt.Errorf("%q: write PARAMETER=VALUE,... with one of %s", text, strings.Join(parameters, ", "))
	}
	s := sweep{Parameter: name}
	for part := range strings.SplitSeq(list, ",") {
		n, err := parseNumber(part)
		minimum := 1
		if name == "writes" {
			// A rate of zero measures checks without background writes.
			minimum = 0
		}
		if err != nil || n < minimum {
			return s, fmt.Errorf("%q is not a number for %s", part, name)
		}
		s.values = append(s.values, n)
	}
	return s, nil
}

// parseNumber parses 1000, 100k or 10M.
func parseNumber(text string) (int, error) {
	factor := 1
	for suffix, f := range map[string]int{"k": 1000, "M": 1_000_000} {
		if short, ok := strings.CutSuffix(text, suffix); ok {
			text, factor = short, f
		}
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > 1<<40 {
		return 0, fmt.Errorf("%q is not a number such as 1000, 100k or 10M", text)
	}
	return n * factor, nil
}

// plan returns the population to use at one value of the parameter. It also reports whether the
// population depends on the value.
func (s *sweep) plan(base bench.Plan, value int) (bench.Plan, bool) {
	nested := bench.Plan{Workload: bench.Nested, Tuples: base.Tuples, Seed: base.Seed, Allowed: base.Allowed}
	if base.Workload == bench.Nested {
		nested = base
	}
	switch s.Parameter {
	case "tuples":
		base.Tuples = value
		base.Parts = 0
		// A tree of groups cannot have more members than there are tuples, so use the default.
		if base.Members > value {
			base.Members = 0
		}
	case "depth":
		nested.Depth = value
		return nested, true
	case "members":
		nested.Members = value
		return nested, true
	}
	return base, s.Parameter == "tuples"
}

// title returns the title of the k-th row.
func (s *sweep) title(k int) string {
	return fmt.Sprintf("%s, %s = %d", s.Rows[k].Op, s.Parameter, s.Rows[k].Value)
}

// pointAt returns the point for a value.
func (s *sweep) pointAt(base point, value int) point {
	switch s.Parameter {
	case "callers":
		base.Callers = value
	case "writes":
		base.WriteRate = float64(value)
	}
	return base
}

// run measures each value of the sweep. It calls prepare whenever it needs another population.
func (s *sweep) run(ctx context.Context, base bench.Plan, basePoint point, prepare func(context.Context, bench.Plan) (*meter, error)) error {
	var m *meter
	for _, value := range s.values {
		plan, isNew := s.plan(base, value)
		if m == nil || isNew {
			var err error
			m, err = prepare(ctx, plan)
			if err != nil {
				return fmt.Errorf("%s = %d: %w", s.Parameter, value, err)
			}
		}
		r, err := m.measure(ctx, s.pointAt(basePoint, value))
		if err != nil {
			return fmt.Errorf("%s = %d: %w", s.Parameter, value, err)
		}
		s.Rows = append(s.Rows, sweepStep{value, r})
	}
	return nil
}
