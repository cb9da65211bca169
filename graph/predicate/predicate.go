// Package predicate represents and simplifies the conditions that row filters consist of. A predicate combines
// IN and NOT IN tests of columns with AND and OR.
// This package is not part of the supported API and may change in any version.
package predicate

import (
	"maps"
	"slices"
	"strings"
)

// A Predicate is a condition on a row of an application's table. Predicates share their slices, so do not modify them.
type Predicate struct {
	Op Op
	// Operands is set for Or and And.
	Operands []Predicate
	// Column and IDs are set for In and NotIn. IDs is sorted and has no duplicates.
	Column string
	IDs    []string
}

// Op is the operator of a Predicate.
type Op uint8

const (
	// Or matches if any operand matches.
	Or Op = iota
	// And matches if all operands match.
	And
	// In matches if any of the row's values in the column is listed.
	In
	// NotIn is the negation of In, so it matches a row without a value.
	NotIn
)

// IDColumn is the column that holds the ID of a row's object.
const IDColumn = "id"

// Constant returns a predicate with a constant value. True is represented as an empty AND, and false
// as an empty OR. Join folds constants away, and a finished row filter never contains one.
func Constant(value bool) Predicate {
	if value {
		return Predicate{Op: And}
	}
	return Predicate{Op: Or}
}

// IsLeaf reports whether p is an IN or NOT IN test.
func (p Predicate) IsLeaf() bool { return p.Op == In || p.Op == NotIn }

// IsFalse reports whether p is the constant false.
func (p Predicate) IsFalse() bool { return p.Op == Or && len(p.Operands) == 0 }

// IsTrue reports whether p is the constant true.
func (p Predicate) IsTrue() bool { return p.Op == And && len(p.Operands) == 0 }

// Leaf returns an IN or NOT IN test of a column. The IDs must be sorted. If there are none, the
// result is a constant.
func Leaf(op Op, column string, ids []string) Predicate {
	if len(ids) == 0 {
		return Constant(op == NotIn)
	}
	return Predicate{Op: op, Column: column, IDs: ids}
}

// Join combines parts with Or or And. It folds constants, flattens nested operators, and
// merges tests of the same column.
func Join(op Op, parts ...Predicate) Predicate {
	joined := Predicate{Op: op}
	for _, part := range parts {
		switch {
		case part.Op == op:
			for _, operand := range part.Operands {
				joined.addOperand(operand)
			}
		case !part.IsLeaf() && len(part.Operands) == 0:
			return part
		default:
			joined.addOperand(part)
		}
	}
	if len(joined.Operands) == 1 {
		return joined.Operands[0]
	}
	return joined
}

// addOperand adds an operand to p, which must not be shared yet, and merges tests of the same column. The
// merges are valid even if a row has several values in a column.
func (p *Predicate) addOperand(added Predicate) {
	for i, old := range p.Operands {
		switch {
		case !added.IsLeaf() || old.Op != added.Op || old.Column != added.Column:
			continue
		case (p.Op == Or) == (added.Op == In):
			p.Operands[i].IDs = SortedSet(slices.Concat(old.IDs, added.IDs))
			return
		case isSubset(old.IDs, added.IDs):
			return
		case isSubset(added.IDs, old.IDs):
			p.Operands[i] = added
			return
		}
	}
	p.Operands = append(p.Operands, added)
}

// Leaves returns the IN and NOT IN tests of p, and the height of its tree.
func (p Predicate) Leaves() (leaves []Predicate, height int) {
	for level := []Predicate{p}; len(level) > 0; height++ {
		var next []Predicate
		for _, part := range level {
			next = append(next, part.Operands...)
			if part.IsLeaf() {
				leaves = append(leaves, part)
			}
		}
		level = next
	}
	return leaves, height
}

// Size returns the number of values in p.
func (p Predicate) Size() (n int) {
	leaves, _ := p.Leaves()
	for _, leaf := range leaves {
		n += len(leaf.IDs)
	}
	return n
}

// LargestColumn returns the column with the most values in p.
func (p Predicate) LargestColumn() string {
	largest := IDColumn
	sizes := map[string]int{}
	leaves, _ := p.Leaves()
	for _, leaf := range leaves {
		sizes[leaf.Column] += len(leaf.IDs)
		if sizes[leaf.Column] > sizes[largest] {
			largest = leaf.Column
		}
	}
	return largest
}

// Evaluate returns the value of p. It calls the test function to evaluate each IN or NOT IN leaf.
func (p Predicate) Evaluate(test func(leaf Predicate) bool) bool {
	if p.IsLeaf() {
		return test(p)
	}
	decisive := p.Op == Or
	for _, operand := range p.Operands {
		if operand.Evaluate(test) == decisive {
			return decisive
		}
	}
	return !decisive
}

// mapLeaves returns a simplified copy of p with replace(leaf) substituted for each leaf.
func (p Predicate) mapLeaves(replace func(leaf Predicate) Predicate) Predicate {
	if p.IsLeaf() {
		return replace(p)
	}
	parts := make([]Predicate, len(p.Operands))
	for i, operand := range p.Operands {
		parts[i] = operand.mapLeaves(replace)
	}
	return Join(p.Op, parts...)
}

// requires reports whether every row that matches p must pass an IN test on the given relation.
func (p Predicate) requires(relation string) bool {
	return !p.Evaluate(func(leaf Predicate) bool {
		return leaf.Op == NotIn || RelationOf(leaf.Column) != relation
	})
}

// RelationOf returns "parent" for "parent@folder", and "" for IDColumn.
func RelationOf(column string) string { return column[:max(strings.IndexByte(column, '@'), 0)] }

// Domains records which values a set of rows can have in its "single" relations. Domains[relation][column] is
// the sorted list of possible IDs. For each relation in the map, every row has exactly one of the listed
// values.
type Domains map[string]map[string][]string

// Simplify returns a predicate that is equivalent to p, assuming that all rows have values within d.
func (d Domains) Simplify(p Predicate) Predicate {
	return p.mapLeaves(func(leaf Predicate) Predicate {
		columns, isKnown := d[RelationOf(leaf.Column)]
		if !isKnown {
			return leaf
		}
		possible := columns[leaf.Column]
		ids := selectIDs(leaf.IDs, func(id string) bool { return hasID(possible, id) })
		if len(columns) == 1 && len(ids) > 0 && len(ids) == len(possible) {
			return Constant(leaf.Op == In)
		}
		return Leaf(leaf.Op, leaf.Column, ids)
	})
}

// SingleRelations lists the relations in which a row has at most one value.
type SingleRelations []string

// Narrow restricts the outer domains to the rows that match p, and returns the result.
func (s SingleRelations) Narrow(outer Domains, p Predicate) Domains {
	inner := Domains{}
	maps.Copy(inner, outer)
	leaves, _ := p.Leaves()
	for _, relation := range s {
		if !p.requires(relation) {
			continue
		}
		columns := map[string][]string{}
		for _, leaf := range leaves {
			if leaf.Op == In && RelationOf(leaf.Column) == relation {
				columns[leaf.Column] = SortedSet(slices.Concat(columns[leaf.Column], leaf.IDs))
			}
		}
		inner[relation] = columns
	}
	return inner
}

// Conjoin returns a predicate that is equivalent to "a and b".
func (s SingleRelations) Conjoin(a, b Predicate) Predicate {
	if merged, ok := s.absorb(a, b); ok {
		return merged
	}
	if merged, ok := s.absorb(b, a); ok {
		return merged
	}
	return Join(And, s.Narrow(nil, b).Simplify(a), b)
}

// absorb tries to fold the condition into p, by removing values from p's IN tests. For example, "project in
// [a b] and project not in [b c]" becomes "project in [a]". This works only if the condition tests exactly
// one relation, the relation is declared "single", and p requires a value in it.
func (s SingleRelations) absorb(p, condition Predicate) (_ Predicate, ok bool) {
	tests, _ := condition.Leaves()
	if len(tests) == 0 {
		return Predicate{}, false
	}

	relation := RelationOf(tests[0].Column)
	isOther := func(leaf Predicate) bool { return RelationOf(leaf.Column) != relation }
	if !slices.Contains(s, relation) || slices.ContainsFunc(tests, isOther) || !p.requires(relation) {
		return Predicate{}, false
	}

	return p.mapLeaves(func(leaf Predicate) Predicate {
		if leaf.Op != In || isOther(leaf) {
			return leaf
		}
		return Leaf(In, leaf.Column, selectIDs(leaf.IDs, func(id string) bool {
			return condition.Evaluate(func(test Predicate) bool {
				return (test.Column == leaf.Column && hasID(test.IDs, id)) == (test.Op == In)
			})
		}))
	}), true
}

// SortedSet sorts ids in place and removes duplicates.
func SortedSet(ids []string) []string {
	slices.Sort(ids)
	return slices.Compact(ids)
}

func hasID(sorted []string, id string) bool {
	_, found := slices.BinarySearch(sorted, id)
	return found
}

func isSubset(part, whole []string) bool {
	return !slices.ContainsFunc(part, func(id string) bool { return !hasID(whole, id) })
}

// selectIDs returns a new slice containing the IDs for which keep(id) is true.
func selectIDs(ids []string, keep func(id string) bool) (kept []string) {
	for _, id := range ids {
		if keep(id) {
			kept = append(kept, id)
		}
	}
	return kept
}
