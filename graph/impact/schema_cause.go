package impact

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// changedMembers returns a function that reports whether the schema changes may affect a member.
func changedMembers(changes []schema.Change) func(Member) bool {
	isNamed := map[Member]bool{}
	// A truncated change does not list all its effects, so it may affect any member.
	isTruncated := false
	for _, c := range changes {
		// A change without a name concerns the whole type.
		isNamed[Member{c.Type, c.Name}] = true
		for _, e := range c.Effects {
			isNamed[Member{e.Type, e.Name}] = true
		}
		isTruncated = isTruncated || !c.Complete
	}
	return func(m Member) bool { return isTruncated || isNamed[m] || isNamed[Member{Type: m.Type}] }
}

// addSchemaCauses adds the causes of a schema change. There are two kinds: tuples that the new schema accepts
// or evaluates differently, and tuples that a changed subexpression reads.
func (m *model) addSchemaCauses(ctx context.Context, v store.View, q *Query) error {
	if q.Old == q.New {
		return nil
	}

	isChangedCaveat := map[string]bool{}
	for _, c := range q.Changes {
		if c.Decl == schema.DeclCaveat {
			isChangedCaveat[c.Name] = true
		}
	}

	// Count the tuples of each relation, so that exprDiff can choose small causes.
	tuples := map[Member]int64{}
	for traits, n := range v.Shapes() {
		shape := v.Symbols().Shape(traits.Shape)
		tuples[Member{v.Symbols().Name(shape.Type), v.Symbols().Name(shape.Relation)}] += n
	}

	// For every member of either schema, compare which tuples it accepts, and its expression.
	members := maps.Clone(m.sides[0].relations)
	maps.Copy(members, m.sides[1].relations)
	byName := func(a, b Member) int { return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name)) }
	for _, member := range slices.SortedFunc(maps.Keys(members), byName) {
		if err := pause(ctx, q.Scheduler); err != nil {
			return err
		}

		if kinds := m.changedKinds(member, isChangedCaveat); len(kinds) > 0 {
			m.addChangedTuples(member, nil, func(t tuple.Tuple) bool {
				return kinds[kind{
					typ:        t.Subject.Type,
					relation:   t.Subject.Relation,
					caveat:     t.Caveat,
					isWildcard: t.Subject.IsWildcard(),
					isExpiring: !t.ExpireTime.IsZero(),
				}]
			})
		}

		d := &exprDiff{model: m, member: member, tuples: tuples, added: map[causeKey]bool{}, covered: map[sideMember]bool{}}
		d.compare(m.sides[0].body(member), m.sides[1].body(member))
	}
	return nil
}

// A kind is one form of tuple that a relation may accept, such as "user with expiration".
type kind struct {
	typ, relation, caveat  string
	isWildcard, isExpiring bool
}

// changedKinds returns the kinds of tuples that a relation treats differently after the change. A kind has
// changed if only one schema accepts it, or if its caveat has changed.
func (m *model) changedKinds(member Member, isChangedCaveat map[string]bool) map[kind]bool {
	accepting := map[kind][2]bool{}
	for i, s := range m.sides {
		if r := s.relations[member]; r != nil {
			for _, t := range r.Types {
				k := kind{typ: t.Type, relation: t.Relation, caveat: t.Caveat, isWildcard: t.Wildcard, isExpiring: t.Expiration}
				sides := accepting[k]
				sides[i] = true
				accepting[k] = sides
			}
		}
	}

	changed := map[kind]bool{}
	for k, sides := range accepting {
		if sides[0] != sides[1] || isChangedCaveat[k.caveat] {
			changed[k] = true
		}
	}
	return changed
}

// An exprDiff compares the old and the new expression of a relation or permission, and adds causes for the
// parts that differ. For example, if "a - banned" becomes "a", the cause is the set of "banned" tuples.
type exprDiff struct {
	*model
	member Member
	// tuples holds the approximate number of tuples of each relation.
	tuples map[Member]int64
	// added holds the causes that have been added.
	added map[causeKey]bool
	// covered records which members exprDiff.cover has already visited.
	covered map[sideMember]bool
}

// causeKey identifies a cause among the causes of one member.
type causeKey struct{ relation, target string }

// sideMember is a member in either the old or the new schema.
type sideMember struct {
	side   *side
	member Member
}

// compare pairs up the operands of the old and the new expression as far as possible, and adds causes for the
// operands that differ.
func (d *exprDiff) compare(old, next schema.Expr) {
	if schema.PrintExpr(old) == schema.PrintExpr(next) {
		return
	}

	switch {
	case is[*schema.Exclusion](old) || is[*schema.Exclusion](next):
		a, b := asExclusion(old), asExclusion(next)
		d.compare(a.Base, b.Base)
		d.compare(a.Subtract, b.Subtract)
		return
	case is[*schema.Union](old) || is[*schema.Union](next):
		a, b := withoutCommon(operands[*schema.Union](old), operands[*schema.Union](next))
		for i := range max(len(a), len(b)) {
			d.compare(elementOrNil(a, i), elementOrNil(b, i))
		}
		return
	case is[*schema.Intersection](old) && is[*schema.Intersection](next):
		if a, b := withoutCommon(operands[*schema.Intersection](old), operands[*schema.Intersection](next)); len(a) == len(b) {
			for i := range a {
				d.compare(a[i], b[i])
			}
			return
		}
	}

	d.cover(d.sides[0], d.member, old)
	d.cover(d.sides[1], d.member, next)
}

// cover adds enough causes to reach every access that e might allow. e is part of the member's expression in
// schema s.
func (d *exprDiff) cover(s *side, member Member, e schema.Expr) {
	var queue []Member
	d.coverExpr(s, member, e, &queue)
	for i := 0; i < len(queue); i++ {
		d.coverExpr(s, queue[i], s.body(queue[i]), &queue)
	}
}

// coverExpr is the non-recursive step of exprDiff.cover. It queues references to other members instead of
// following them.
func (d *exprDiff) coverExpr(s *side, member Member, e schema.Expr, queue *[]Member) {
	switch e := e.(type) {
	case *schema.Self:
		d.add("", "")
	case *schema.This:
		d.add(member.Name, "")
	case *schema.Arrow:
		d.add(e.Tupleset, e.Target)
	case *schema.Ref:
		to := Member{member.Type, e.Name}
		if key := (sideMember{s, to}); !d.covered[key] {
			d.covered[key] = true
			*queue = append(*queue, to)
		}
	case *schema.Exclusion:
		d.coverExpr(s, member, e.Base, queue)
	case *schema.Intersection:
		// An intersection allows no more than any of its operands, so covering one is enough.
		d.coverExpr(s, member, d.smallest(s, e.Children), queue)
	default:
		for _, c := range schema.Children(e) {
			d.coverExpr(s, member, c, queue)
		}
	}
}

// smallest picks the expression that refers to the stored relation with the fewest tuples. If none refers to
// a stored relation, it returns the first expression.
func (d *exprDiff) smallest(s *side, exprs []schema.Expr) schema.Expr {
	best := exprs[0]
	fewest := int64(-1)
	for _, e := range exprs {
		ref, ok := e.(*schema.Ref)
		if !ok {
			continue
		}
		m := Member{d.member.Type, ref.Name}
		isStored := is[*schema.This](s.body(m))
		if isStored && (fewest < 0 || d.tuples[m] < fewest) {
			best = e
			fewest = d.tuples[m]
		}
	}
	return best
}

// add records the tuples of a relation as a cause for d.member, unless the cause already exists. If an arrow
// reads the relation, target is the arrow's right side. Otherwise it is empty.
func (d *exprDiff) add(relation, target string) {
	if key := (causeKey{relation, target}); !d.added[key] {
		d.added[key] = true
		d.causes[d.member] = append(d.causes[d.member], cause{reader: reader{member: d.member, target: target}, relation: relation})
	}
}

func is[T schema.Expr](e schema.Expr) bool {
	_, ok := e.(T)
	return ok
}

// asExclusion returns e if it is an exclusion, and otherwise the equivalent "e - nil".
func asExclusion(e schema.Expr) *schema.Exclusion {
	if x, ok := e.(*schema.Exclusion); ok {
		return x
	}
	return &schema.Exclusion{Base: e, Subtract: &schema.Nil{}}
}

// operands flattens nested operators of type T and returns their operands. If e is not a T, it is the only
// operand.
func operands[T schema.Expr](e schema.Expr) []schema.Expr {
	if !is[T](e) {
		return []schema.Expr{e}
	}
	var all []schema.Expr
	for _, c := range schema.Children(e) {
		all = append(all, operands[T](c)...)
	}
	return all
}

// withoutCommon returns a and b without the expressions that occur in both.
func withoutCommon(a, b []schema.Expr) (onlyA, onlyB []schema.Expr) {
	without := func(all, others []schema.Expr) []schema.Expr {
		isOther := map[string]bool{}
		for _, e := range others {
			isOther[schema.PrintExpr(e)] = true
		}
		return slices.DeleteFunc(slices.Clone(all), func(e schema.Expr) bool { return isOther[schema.PrintExpr(e)] })
	}
	return without(a, b), without(b, a)
}

func elementOrNil(exprs []schema.Expr, i int) schema.Expr {
	if i < len(exprs) {
		return exprs[i]
	}
	return &schema.Nil{}
}
