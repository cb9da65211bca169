package prove

import (
	"slices"
	"strconv"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// maxTuples limits the size of a counterexample before it is minimized.
const maxTuples = 500

// A Counterexample disproves an invariant. If its Tuples are stored, the invariant's expression grants its
// Subject access to its Object. All IDs are generated numbers.
type Counterexample struct {
	Object, Subject tuple.Object
	Tuples          []Tuple
}

// A Tuple is one tuple in a counterexample. It is as simple as possible:
//
//   - It has a caveat only if the schema requires one or the counterexample needs a false caveat.
//   - It never has a context.
//   - It has an expiry, in the year 9999, only if the schema requires one.
type Tuple struct {
	tuple.Tuple
	// IsCaveatFalse is true if the counterexample needs the tuple's caveat to be false. Otherwise the caveat
	// must be true.
	IsCaveatFalse bool
}

// newCounterexample converts root and its descendants to a list of tuples. It merges all objects that stand
// for the subject into one.
func newCounterexample(b *budget, root *object, subjectType string) *Counterexample {
	c := &Counterexample{Subject: tuple.Object{Type: subjectType, ID: "0"}}
	names := map[*object]tuple.Object{}
	var queue []*object
	nameOf := func(o *object) tuple.Object {
		if _, isKnown := names[o]; !isKnown {
			queue = append(queue, o)
			names[o] = tuple.Object{Type: o.typ, ID: strconv.Itoa(len(queue))}
		}
		if o.isSubject {
			return c.Subject
		}
		return names[o]
	}

	c.Object = nameOf(root)
	isListed := map[tuple.Key]bool{}
	for i := 0; i < len(queue); i++ {
		for _, l := range queue[i].links {
			b.spend(allocationSteps + len(l.slot.relation.Types))
			t := l.tuple()
			t.Object = nameOf(queue[i])
			if l.kind != hasWildcard {
				t.Subject.ID = nameOf(l.child).ID
			}
			if !isListed[t.Key()] {
				isListed[t.Key()] = true
				c.Tuples = append(c.Tuples, t)
			}
		}
	}

	if len(c.Tuples) > maxTuples {
		b.giveUp("a possible counterexample has more than %d tuples", maxTuples)
	}
	return c
}

// Doubled returns the relations in which some object in c has more than one tuple. Limiting any of these
// relations to one tuple per object would rule out the counterexample.
func (c *Counterexample) Doubled() (relations []schema.RelationName) {
	isTaken := map[tuple.Key]bool{}
	for _, t := range c.Tuples {
		tupleSet := tuple.Key{Object: t.Object, Relation: t.Relation}
		name := schema.RelationName{Type: t.Object.Type, Name: t.Relation}
		if isTaken[tupleSet] && !slices.Contains(relations, name) {
			relations = append(relations, name)
		}
		isTaken[tupleSet] = true
	}
	return relations
}

// tuple returns the simplest tuple that the schema allows for l. The caller must fill in the object and,
// unless l is a wildcard, the subject's ID.
func (l link) tuple() Tuple {
	cost := func(r schema.TypeRestriction) int {
		n := 0
		if r.Caveat != "" {
			n += 2
		}
		if r.Expiration {
			n++
		}
		return n
	}
	allowed := slices.DeleteFunc(slices.Clone(l.slot.relation.Types), func(r schema.TypeRestriction) bool {
		isOtherSlot := r.Type != l.slot.typ || r.Relation != l.slot.userset || r.Wildcard != (l.kind == hasWildcard)
		return isOtherSlot || (l.kind == hasFalseCaveat && r.Caveat == "")
	})
	r := slices.MinFunc(allowed, func(a, b schema.TypeRestriction) int { return cost(a) - cost(b) })
	t := Tuple{IsCaveatFalse: l.kind == hasFalseCaveat}
	t.Relation = l.slot.relation.Name
	t.Subject = tuple.Subject{Type: r.Type, ID: tuple.Wildcard, Relation: r.Relation}
	t.Caveat = r.Caveat
	if r.Expiration {
		t.ExpireTime = unixnano.Expiry(unixnano.Forever)
	}
	return t
}

// minimize removes tuples from the confirmed counterexample c until every remaining tuple is necessary.
func (c *Counterexample) minimize(confirm Confirm) error {
	// Loop until nothing changes. Because of exclusions, removing one tuple can make another tuple
	// unnecessary.
	for before := -1; before != len(c.Tuples); {
		before = len(c.Tuples)
		for i := len(c.Tuples) - 1; i >= 0; i-- {
			smaller := *c
			smaller.Tuples = slices.Delete(slices.Clone(c.Tuples), i, i+1)
			isConfirmed, err := confirm(&smaller)
			if err != nil {
				return err
			}
			if isConfirmed {
				*c = smaller
			}
		}
	}
	return nil
}
