package impact

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxBoundDepth limits the recursion of mayAllow. Deeper expressions are assumed to allow everybody.
	maxBoundDepth = 1000
	// maxBounds is the number of memoized results of mayAllow above which they are discarded.
	maxBounds = 1 << 16
)

// anybody stands for all subjects of all types, as a wildcard does for one type.
var anybody = tuple.Subject{ID: tuple.Wildcard}

// An objectRemoval decides whether deleting the tuples of an object may raise an atom for any subject.
//
// It uses upper bounds instead of checks. They ignore caveats, future expiries and all other exclusions, so they hold in
// every context, at every later time, and after any other deletion. For example, if two groups ban the same viewer and
// are deleted concurrently, neither deletion relies on the other group's ban.
type objectRemoval struct {
	*removal
	isDeleted map[tuple.Key]bool
	// deletedSubjects holds the subjects of the deleted tuples, by tupleKey.
	deletedSubjects map[atomKey][]tuple.Subject
	// members memoizes membersOf.
	members map[tuple.Subject][]tuple.Subject
	// allowsAnybody memoizes mayAllow for anybody, and allowsSubject for the subject that is being examined.
	allowsAnybody, allowsSubject map[atomKey]bool
	// grantsAnybody memoizes mayGrant for anybody during one call of mayRise, so that empty branches are not
	// examined again for each subject.
	grantsAnybody map[branch]bool
}

// A branch is a part of an atom's expression.
type branch struct {
	atom atomKey
	expr schema.Expr
}

func newObjectRemoval(r *removal) *objectRemoval {
	o := &objectRemoval{
		removal: r, isDeleted: map[tuple.Key]bool{}, deletedSubjects: map[atomKey][]tuple.Subject{},
		members: map[tuple.Subject][]tuple.Subject{}, allowsAnybody: map[atomKey]bool{},
	}
	for i := 0; i < len(r.hidden) && r.spend(1); i++ {
		t := r.hidden[i].Tuple
		o.isDeleted[t.Key()] = true
		o.deletedSubjects[tupleKey(t)] = append(o.deletedSubjects[tupleKey(t)], t.Subject)
	}
	return o
}

// mayRise reports whether the deleted tuples may exclude a subject from an atom that the remaining tuples grant to it.
func (o *objectRemoval) mayRise(key atomKey) bool {
	isGranted := func(subject tuple.Subject) bool {
		if subject.Relation != "" && subject.Object() == o.object {
			// The usersets of the deleted object cease to exist. Their members are examined individually.
			return false
		}
		o.allowsSubject = map[atomKey]bool{}
		return o.mayAllow(key, subject, 0)
	}
	if len(o.allowsAnybody) > maxBounds {
		clear(o.allowsAnybody)
	}
	if !o.mayAllow(key, anybody, 0) {
		return false
	}
	o.grantsAnybody = map[branch]bool{}
	return slices.ContainsFunc(o.excludedFrom(key), func(source tuple.Subject) bool {
		return slices.ContainsFunc(o.membersOf(source), isGranted)
	})
}

// excludedFrom returns the subjects and usersets that the deleted tuples connect to a negation in an atom.
func (o *objectRemoval) excludedFrom(key atomKey) (sources []tuple.Subject) {
	var work []atomKey
	isQueued := map[atomKey]bool{}
	visit := func(atom atomKey, inputs []atomKey, isNegated bool) {
		for _, input := range inputs {
			if !isQueued[input] {
				isQueued[input] = true
				work = append(work, input)
			}
			for _, reader := range o.model.readers[Member{input.object.Type, relationOfTupleKey(input)}] {
				switch {
				case reader.member != atom.member():
					// The reader belongs to another atom.
				case reader.isAll:
					// A tuple of .all() excludes every subject that it does not lead to.
					sources = append(sources, anybody)
				case reader.isNegated == isNegated && o.spend(len(o.deletedSubjects[input])):
					for _, subject := range o.deletedSubjects[input] {
						subject.Relation = cmp.Or(reader.target, subject.Relation)
						sources = append(sources, subject)
					}
				}
			}
		}
	}
	visit(key, o.negated[key], true)
	for i := 0; i < len(work) && o.spend(1); i++ {
		visit(work[i], o.below[work[i]], false)
	}
	return sources
}

// membersOf returns source and all subjects that it may contain before the deletion.
func (o *objectRemoval) membersOf(source tuple.Subject) []tuple.Subject {
	if members, ok := o.members[source]; ok {
		return members
	}
	members := []tuple.Subject{source}
	if source.Relation == "" {
		return members
	}
	isMember := map[tuple.Subject]bool{source: true}
	add := func(subject tuple.Subject) {
		if !isMember[subject] && o.grow(subjectSize) {
			isMember[subject] = true
			members = append(members, subject)
		}
	}
	for i := 0; i < len(members) && o.spend(1); i++ {
		if key := (atomKey{members[i].Object(), members[i].Relation}); key.name != "" {
			o.addMembers(key, o.model.sides[0].body(key.member()), add)
		}
	}
	o.members[source] = members
	return members
}

// addMembers calls add for the subjects and usersets that e, a part of an atom's expression, grants directly.
func (o *objectRemoval) addMembers(key atomKey, e schema.Expr, add func(tuple.Subject)) {
	switch e := e.(type) {
	case *schema.Self:
		add(subjectOf(key.object, ""))
	case *schema.Ref:
		add(subjectOf(key.object, e.Name))
	case *schema.This:
		o.scan(rowFilter(key.object, key.name), func(t tuple.Tuple) { add(t.Subject) })
	case *schema.Arrow:
		o.scan(rowFilter(key.object, e.Tupleset), func(t tuple.Tuple) {
			if e.All {
				// A cycle through .all() makes checks fail even for subjects that no tuple names.
				add(anybody)
			}
			add(subjectOf(t.Subject.Object(), e.Target))
		})
	case *schema.Exclusion:
		o.addMembers(key, e.Base, add)
	default:
		for _, child := range schema.Children(e) {
			o.addMembers(key, child, add)
		}
	}
}

// mayAllow reports whether an atom may allow subject after the deletion. A wildcard asks about any subject that it stands for.
func (o *objectRemoval) mayAllow(key atomKey, subject tuple.Subject, depth int) bool {
	if !o.spend(1) || subject == subjectOf(key.object, key.name) {
		return true
	}
	memo := o.allowsAnybody
	if subject != anybody {
		memo = o.allowsSubject
	}
	result, isKnown := memo[key]
	if !isKnown {
		// An atom on a cycle is assumed to allow the subject.
		memo[key] = true
		result = o.mayGrant(key, o.model.sides[0].body(key.member()), subject, depth)
		memo[key] = result
	}
	return result
}

// mayGrant implements mayAllow for e, a part of the atom's expression.
func (o *objectRemoval) mayGrant(key atomKey, e schema.Expr, subject tuple.Subject, depth int) bool {
	if depth > maxBoundDepth {
		return true
	}
	grants := func(child schema.Expr) bool {
		if subject != anybody && o.isEmpty(branch{key, child}, depth+1) {
			return false
		}
		return o.mayGrant(key, child, subject, depth+1)
	}
	switch e := e.(type) {
	case *schema.Nil:
		return false
	case *schema.Self:
		return subject == anybody || subject == subjectOf(key.object, "") || subject.IsWildcard() && subject.Type == key.object.Type
	case *schema.Ref:
		return o.mayAllow(atomKey{key.object, e.Name}, subject, depth+1)
	case *schema.This:
		return slices.ContainsFunc(o.model.sides[0].relations[key.member()].Types, func(kind schema.TypeRestriction) bool {
			return o.mayGrantDirectly(key, kind, subject, depth)
		})
	case *schema.Arrow:
		return o.remains(rowFilter(key.object, e.Tupleset), func(parent tuple.Subject) bool {
			return o.mayAllow(atomKey{parent.Object(), e.Target}, subject, depth+1)
		})
	case *schema.Exclusion:
		return grants(e.Base)
	case *schema.Union:
		return slices.ContainsFunc(e.Children, grants)
	case *schema.Intersection:
		return !slices.ContainsFunc(e.Children, func(child schema.Expr) bool { return !grants(child) })
	}
	return true
}

// isEmpty reports whether a branch grants nobody anything after the deletion.
func (o *objectRemoval) isEmpty(b branch, depth int) bool {
	grants, isKnown := o.grantsAnybody[b]
	if !isKnown {
		grants = o.mayGrant(b.atom, b.expr, anybody, depth)
		o.grantsAnybody[b] = grants
	}
	return !grants
}

// mayGrantDirectly implements mayAllow for the atom's own tuples with one kind of subject.
func (o *objectRemoval) mayGrantDirectly(key atomKey, kind schema.TypeRestriction, subject tuple.Subject, depth int) bool {
	f := rowFilter(key.object, key.name)
	f.SubjectType, f.SubjectRelation = kind.Type, cmp.Or(kind.Relation, tuple.Plain)
	switch {
	case subject == anybody, kind.Relation == "" && subject.IsWildcard() && subject.Type == kind.Type:
		return o.remains(f, func(tuple.Subject) bool { return true })
	case kind.Relation != "":
		return o.remains(f, func(userset tuple.Subject) bool {
			return o.mayAllow(atomKey{userset.Object(), userset.Relation}, subject, depth+1)
		})
	case subject.Type != kind.Type || subject.Relation != "":
		return false
	case kind.Wildcard:
		subject.ID = tuple.Wildcard
	}
	t, isStored := o.view.Stored(tuple.Key{Object: key.object, Relation: key.name, Subject: subject})
	return isStored && o.isRemaining(t)
}

// remains reports whether the deletion leaves a tuple that matches f and whose subject satisfies accepts.
func (o *objectRemoval) remains(f tuple.Filter, accepts func(tuple.Subject) bool) (found bool) {
	o.spend(perDecision)
	err := o.view.Scan(f, nil, o.pauseScan, func(t tuple.Tuple) bool {
		found = o.isRemaining(t) && accepts(t.Subject)
		return !found && o.spend(1)
	})
	o.err = cmp.Or(o.err, err)
	return found
}

func (o *objectRemoval) isRemaining(t tuple.Tuple) bool {
	return !o.isDeleted[t.Key()] && !hasExpired(t, o.Now) && o.Old.HasShape(t.Key())
}

func rowFilter(object tuple.Object, relation string) tuple.Filter {
	return tuple.Filter{Type: object.Type, ID: object.ID, Relation: relation}
}

func subjectOf(object tuple.Object, relation string) tuple.Subject {
	return tuple.Subject{Type: object.Type, ID: object.ID, Relation: relation}
}
