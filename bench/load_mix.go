package bench

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// Mix defines the shares of the operations in a mixed load. Shares are relative: 95
// and 5 mean the same as 19 and 1.
type Mix []Share

// Share is one operation of a Mix, with its relative weight.
type Share struct {
	Op     Op
	Weight float64
}

// DefaultMix returns the mix of a typical service: many checks, some lists and few writes.
func DefaultMix() Mix {
	return Mix{{Check, 95}, {ListObjects, 2}, {ListSubjects, 2}, {Write, 1}}
}

// ParseMix parses a text such as "check=95,list=4,write=1". The name "list" stands for ListObjects
// and ListSubjects in equal parts. Streams, Merged and Mixed cannot be part of a mix. Shares of zero are
// dropped.
func ParseMix(text string) (Mix, error) {
	var m Mix
	for part := range strings.SplitSeq(text, ",") {
		name, value, ok := strings.Cut(strings.TrimSpace(part), "=")
		weight, err := strconv.ParseFloat(value, 64)
		if !ok || err != nil || !(weight >= 0 && weight <= 1e9) {
			return nil, fmt.Errorf("%q: write a share as OP=SHARE, for example check=95", part)
		}
		switch op := Op(name); {
		case name == "list":
			m = append(m, Share{ListObjects, weight / 2}, Share{ListSubjects, weight / 2})
		case op.Valid() && op != Mixed && op != Merged && !op.streams():
			m = append(m, Share{op, weight})
		default:
			return nil, fmt.Errorf("%q cannot be mixed", name)
		}
	}
	if err := m.validate(); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(m, func(s Share) bool { return s.Weight == 0 }), nil
}

func (m Mix) validate() error {
	seen := make(map[Op]bool)
	for _, s := range m {
		if seen[s.Op] {
			return fmt.Errorf("%s has two shares", s.Op)
		}
		seen[s.Op] = true
	}
	if m.total() <= 0 {
		return fmt.Errorf("a mix needs a share that is larger than 0")
	}
	return nil
}

// Has reports whether op is a part of m.
func (m Mix) Has(op Op) bool {
	return slices.ContainsFunc(m, func(s Share) bool { return s.Op == op })
}

func (m Mix) total() float64 {
	sum := 0.0
	for _, s := range m {
		sum += s.Weight
	}
	return sum
}

// String returns m in the form that ParseMix accepts.
func (m Mix) String() string {
	var parts []string
	for _, s := range m {
		parts = append(parts, string(s.Op)+"="+strconv.FormatFloat(s.Weight, 'g', -1, 64))
	}
	return strings.Join(parts, ",")
}

// draw picks a random entry of m, weighted by its share, and returns its index. total must be the sum of the
// weights.
func (m Mix) draw(r *rand.Rand, total float64) int {
	x := r.Float64() * total
	for i, s := range m {
		x -= s.Weight
		if x < 0 {
			return i
		}
	}
	return len(m) - 1
}
