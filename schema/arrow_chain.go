package schema

import (
	"math"
	"slices"
	"strings"
)

// A chain of arrows such as a->b->c is shorthand for a helper permission at each level. The parser represents
// it as one Arrow whose Target is "b->c". Lower then adds a helper permission named "b->c", with the
// expression b->c, to each subject type of a that has the relation b. That is not a valid name, so no schema
// can declare it and no query can refer to it.

const (
	// flagChains is the "use" flag that enables chains of arrows.
	flagChains = "chained_arrows"

	// maxChain is the maximum number of arrows in a chain.
	maxChain = 10
	// These limits bound the work of lowering a schema. maxHelpers limits the number of helper permissions
	// added, and maxChainSteps the number of subject types visited.
	maxHelpers    = 10_000
	maxChainSteps = 200_000
	// helperBytes estimates the memory that Lower needs for a helper.
	helperBytes = 600
)

// Names returns the names of the arrow from left to right. There are more than two if it is a chain.
func (a *Arrow) Names() []string {
	return append([]string{a.Tupleset}, strings.Split(a.Target, "->")...)
}

// NewArrow returns the arrow names[0]->names[1], or a chain of arrows if there are more names. It requires at
// least two names.
func NewArrow(names ...string) *Arrow {
	return &Arrow{Tupleset: names[0], Target: strings.Join(names[1:], "->")}
}

// Rest returns the chain without its first relation. For example, the rest of x->y->z is y->z. It returns nil
// if the arrow is not a chain.
func (a *Arrow) Rest() *Arrow {
	tupleset, target, isChain := strings.Cut(a.Target, "->")
	if !isChain {
		return nil
	}
	rest := &Arrow{Tupleset: tupleset, Target: target, Pos: a.TargetPos, TargetPos: a.TargetPos}
	if len(a.ChainPos) > 0 {
		rest.TargetPos, rest.ChainPos = a.ChainPos[0], a.ChainPos[1:]
	}
	return rest
}

// next returns the second name in the arrow, such as y in x->y or x->y->z. Types that do not declare this
// name are ignored by the arrow.
func (a *Arrow) next() string {
	name, _, _ := strings.Cut(a.Target, "->")
	return name
}

// IsHelper reports whether r is a helper permission that [Lower] has added for a chain of arrows. Helpers are
// never shown to users.
func (r *Relation) IsHelper() bool { return strings.Contains(r.Name, "->") }

// Lower replaces chains of arrows with helper permissions. For x->y->z, it adds a permission named "y->z" to
// each subject type of x, so that the arrow's Target names an ordinary permission. Code that follows arrows
// should work on a lowered schema.
//
// The schema must be valid, and is not modified. The helpers come last in their definitions, and everything
// else is shared with s. If no new helpers are needed, Lower returns s.
func Lower(s *Schema) *Schema { return newLowering(s, math.MaxInt, math.MaxInt).schema() }

// WithPermission returns a copy of s in which the type typ also has the permission r. The copy shares
// everything else with s.
func (s *Schema) WithPermission(typ string, r *Relation) *Schema {
	return s.extended(func(d *Definition) []*Relation {
		if d.Name != typ {
			return nil
		}
		return []*Relation{r}
	})
}

// extended returns a copy of s with extra relations. It calls the given function for each definition, and
// appends the results to that definition.
func (s *Schema) extended(added func(*Definition) []*Relation) *Schema {
	out := *s
	out.Definitions = slices.Clone(s.Definitions)
	out.Order = slices.Clone(s.Order)
	copies := map[Decl]Decl{}
	for i, d := range s.Definitions {
		relations := added(d)
		if len(relations) == 0 {
			continue
		}
		longer := *d
		longer.Relations = slices.Concat(d.Relations, relations)
		if d.Members != nil {
			longer.Members = slices.Concat(d.Members, (&Definition{Relations: relations}).sourceMembers())
		}
		out.Definitions[i] = &longer
		copies[d] = &longer
	}
	for i, d := range out.Order {
		if longer := copies[d]; longer != nil {
			out.Order[i] = longer
		}
	}
	return &out
}

// A lowering holds the state of Lower: the helper permissions that a schema needs for its chains of arrows.
type lowering struct {
	source *Schema
	// relations holds the relations, permissions and helpers of all types. It is nil until the first chain.
	relations map[member]*Relation
	// helpers holds the new helpers of each type.
	helpers map[string][]*Relation
	// origins maps each new helper to the first permission whose chain needs it.
	origins map[*Relation]member
	// isDone is the set of chains that have been lowered. The key is the starting type and the chain's text.
	isDone map[member]bool

	helpersLeft, stepsLeft int
	// err is set if a limit has been exceeded. The set of helpers is then incomplete.
	err *Error
}

// limitedLowering lowers a schema within the limits maxHelpers and maxChainSteps, so it is safe for a schema
// that has not been validated.
func limitedLowering(s *Schema) *lowering { return newLowering(s, maxHelpers, maxChainSteps) }

func newLowering(s *Schema, helpers, steps int) *lowering {
	l := &lowering{source: s, helpersLeft: helpers, stepsLeft: steps}
	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			l.lowerExpr(member{d.Name, r.Name}, r.Rewrite)
		}
	}
	return l
}

func (l *lowering) schema() *Schema {
	if len(l.helpers) == 0 {
		return l.source
	}
	return l.source.extended(func(d *Definition) []*Relation { return l.helpers[d.Name] })
}

// lowerExpr adds the helpers that e needs. The origin is the permission that contains e.
func (l *lowering) lowerExpr(origin member, e Expr) {
	if a, isArrow := e.(*Arrow); isArrow {
		l.lowerArrow(origin, origin.typ, a)
	}
	for _, child := range Children(e) {
		l.lowerExpr(origin, child)
	}
}

// lowerArrow adds the helpers that an arrow needs when it is evaluated on the given type.
func (l *lowering) lowerArrow(origin member, typ string, a *Arrow) {
	rest := a.Rest()
	if rest == nil || l.err != nil {
		return
	}
	if l.relations == nil {
		l.index()
	}

	key := member{typ, a.Tupleset + "->" + a.Target}
	tupleset := l.relations[member{typ, a.Tupleset}]
	if tupleset == nil || l.isDone[key] {
		return
	}
	l.isDone[key] = true

	for _, t := range tupleset.Types {
		l.stepsLeft--
		if name := (member{t.Type, a.Target}); l.relations[name] == nil && l.relations[member{t.Type, rest.Tupleset}] != nil {
			helper := &Relation{Name: a.Target, Rewrite: rest, Pos: rest.Pos}
			l.relations[name] = helper
			l.origins[helper] = origin
			l.helpers[t.Type] = append(l.helpers[t.Type], helper)
			l.helpersLeft--
			l.lowerArrow(origin, t.Type, rest)
		}

		if l.stepsLeft < 0 || l.helpersLeft < 0 {
			l.err = ErrorAt(a.Pos, a.Tupleset, "the chains of arrows up to this one lead to too many types; replace some chains by permissions")
			return
		}
	}
}

func (l *lowering) index() {
	l.relations = map[member]*Relation{}
	l.helpers = map[string][]*Relation{}
	l.origins = map[*Relation]member{}
	l.isDone = map[member]bool{}
	for _, d := range l.source.Definitions {
		for _, r := range d.Relations {
			l.relations[member{d.Name, r.Name}] = r
		}
	}
}
