package openfga

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

var (
	errName     = errors.New("invalid name; use letters, digits, '_', '-', '.' and '/'")
	errReserved = errors.New("self and this are reserved keywords")
)

// An objectType is a type definition with resolved references.
type objectType struct {
	name      string
	relations map[string]*relation
	sorted    []*relation // the relations in alphabetical order
	// visit identifies the entrySearch's current visit to this type. It is 0 if the type is not being
	// visited.
	visit int
}

// A relation is a relation of a model with resolved references.
type relation struct {
	name string
	// owner is the type that declares the relation.
	owner   *objectType
	rewrite *openfgav1.Userset
	// restrictions lists the subject types that the relation accepts, without duplicates.
	restrictions []schema.TypeRestriction
	// subjects has the resolved form of each element of restrictions.
	subjects []subject
	// references lists the relations of the same object that the rewrite refers to.
	references []*relation
	// hasThis is set if the rewrite includes the relation's own tuples.
	hasThis bool

	// These flags are used by findCycle. isOnPath is true while the relation is on the search stack, and
	// isAcyclic is true once no cycle was found below it.
	isOnPath, isAcyclic bool

	// visit records when the entrySearch last reached this relation, as a value of objectType.visit.
	visit int
	// hasEntry is true if the relation directly accepts a plain object or a wildcard. It is set by the
	// entrySearch, and is valid only during the current visit.
	hasEntry bool
	// isStraight is true if the relation is known to have an entry point that does not depend on the search
	// path. See entrySearch.
	isStraight bool
}

// A subject is a resolved type restriction. For a restriction such as group#member, the userset field points
// to the relation. It is nil for plain objects and wildcards.
type subject struct {
	typ     *objectType
	userset *relation
}

// isDirect reports whether r is granted only by its own tuples, without any computed part.
func (r *relation) isDirect() bool {
	_, ok := r.rewrite.GetUserset().(*openfgav1.Userset_This)
	return ok
}

// wrap adds the names of r and of its type to an error about r's definition.
func (r *relation) wrap(err error) error {
	return fmt.Errorf("the definition of relation %s in object type %s is invalid: %w", schema.QuoteWord(r.name), schema.QuoteWord(r.owner.name), err)
}

// A validator holds the state of validating one model.
type validator struct {
	pacer *pace.Pacer
	model *openfgav1.AuthorizationModel
	types map[string]*objectType
	// steps counts the work so far. See maxSteps.
	steps int
}

// maxSteps limits the work of validating one model to a fraction of a second. Without a limit, some
// rules could take quadratic time, and the search for entry points exponential time.
const maxSteps = 2_000_000

var errTooComplex = fmt.Errorf("validating it takes more than %d steps; use shorter chains of relations", maxSteps)

// spend adds n to the steps taken, and returns errTooComplex once they exceed maxSteps.
func (v *validator) spend(n int) error {
	v.pacer.Step(n)
	v.steps += n
	if v.steps > maxSteps {
		return errTooComplex
	}
	return nil
}

// validate checks the type definitions of m and returns them, resolved, in their original order.
func validate(pacer *pace.Pacer, m *openfgav1.AuthorizationModel) ([]*objectType, error) {
	v := &validator{pacer: pacer, model: m, types: map[string]*objectType{}}
	var types []*objectType
	for _, d := range m.GetTypeDefinitions() {
		t, err := v.declare(d)
		if err != nil {
			return nil, err
		}
		types = append(types, t)
	}

	search := &entrySearch{validator: v}
	metadata := map[*objectType]*openfgav1.Metadata{}
	for i, t := range types {
		metadata[t] = m.GetTypeDefinitions()[i].GetMetadata()
	}

	// Each pass runs over all relations, and relies on the results of the passes before it.
	for _, check := range []func(*relation) error{
		func(r *relation) error {
			return v.restrict(r, metadata[r.owner].GetRelations()[r.name].GetDirectlyRelatedUserTypes())
		},
		v.resolve,
		func(r *relation) error { return findCycle(r, 0) },
		search.check,
	} {
		for _, t := range types {
			for _, r := range t.sorted {
				pacer.Step(1)
				if err := check(r); err != nil {
					return nil, r.wrap(err)
				}
			}
		}
	}
	return types, nil
}

// declare checks the names of a type and of its relations, and adds the type to v.types.
func (v *validator) declare(d *openfgav1.TypeDefinition) (*objectType, error) {
	t := &objectType{name: d.GetType(), relations: map[string]*relation{}}
	err := checkName(t.name, tuple.ValidType)
	if v.types[t.name] != nil {
		err = errors.New("an authorization model cannot contain duplicate types")
	}
	if err != nil {
		return nil, fmt.Errorf("the definition of type %s is invalid: %w", schema.QuoteWord(t.name), err)
	}
	v.types[t.name] = t
	for _, name := range slices.Sorted(maps.Keys(d.GetRelations())) {
		r := &relation{name: name, owner: t, rewrite: d.GetRelations()[name]}
		if err := checkName(name, tuple.ValidName); err != nil {
			return nil, r.wrap(err)
		}
		t.relations[name] = r
		t.sorted = append(t.sorted, r)
	}
	return t, nil
}

func checkName(name string, isValid func(string) bool) error {
	switch {
	case name == "self" || name == "this":
		return errReserved
	case !isValid(name):
		return errName
	}
	return nil
}

// restrict resolves the subject types that r accepts, and stores them in r.restrictions and r.subjects.
func (v *validator) restrict(r *relation, references []*openfgav1.RelationReference) error {
	seen := map[schema.TypeRestriction]bool{}
	for _, ref := range references {
		t := schema.TypeRestriction{Type: ref.GetType(), Relation: ref.GetRelation(), Wildcard: ref.GetWildcard() != nil, Caveat: ref.GetCondition()}
		s := subject{typ: v.types[t.Type]}
		if s.typ == nil {
			return fmt.Errorf("the type %s is undefined", schema.QuoteWord(t.Type))
		}
		if ref.GetRelationOrWildcard() != nil && !t.Wildcard {
			s.userset = s.typ.relations[t.Relation]
			if s.userset == nil {
				return undefinedError(s.typ, t.Relation)
			}
		}
		if _, ok := v.model.GetConditions()[t.Caveat]; !ok && t.Caveat != "" {
			return fmt.Errorf("the condition %s is undefined", schema.QuoteWord(t.Caveat))
		}
		if !seen[t] {
			seen[t] = true
			r.restrictions = append(r.restrictions, t)
			r.subjects = append(r.subjects, s)
		}
	}
	return nil
}

func undefinedError(t *objectType, relation string) error {
	return fmt.Errorf("the relation %s is undefined", schema.QuoteWord(t.name+"#"+relation))
}

// resolve checks that r's rewrite refers only to existing relations. It also checks that r has type
// restrictions if and only if it accepts tuples of its own.
func (v *validator) resolve(r *relation) error {
	switch err := v.resolvePart(r, r.rewrite, 1); {
	case err != nil:
		return err
	case r.hasThis && len(r.subjects) == 0:
		return errors.New("an assignable relation must have at least one type restriction")
	case !r.hasThis && len(r.subjects) > 0:
		return errors.New("a relation that is not assignable cannot have type restrictions")
	}
	return nil
}

// maxDepth limits the nesting of rewrites. The schema parser has the same limit.
const maxDepth = 100

// resolvePart checks u, which is r's rewrite or a part of it at the given depth of nesting. It sets
// r.hasThis and adds to r.references.
func (v *validator) resolvePart(r *relation, u *openfgav1.Userset, depth int) error {
	switch u.GetUserset().(type) {
	case *openfgav1.Userset_This:
		r.hasThis = true
		return nil
	case *openfgav1.Userset_ComputedUserset:
		name := u.GetComputedUserset().GetRelation()
		if r.owner.relations[name] == nil {
			return undefinedError(r.owner, name)
		}
		r.references = append(r.references, r.owner.relations[name])
		return nil
	case *openfgav1.Userset_TupleToUserset:
		return v.resolveArrow(r.owner, u)
	}
	if len(operands(u)) == 0 {
		return errors.New("invalid userset rewrite: it is empty")
	}
	if depth > maxDepth {
		return fmt.Errorf("the rewrite has more than %d levels of nesting", maxDepth)
	}
	for _, child := range operands(u) {
		if err := v.resolvePart(r, child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// resolveArrow checks a rewrite "target from tupleset" in type t. The tupleset must be a direct relation
// that accepts only plain objects, and at least one of their types must have the target.
func (v *validator) resolveArrow(t *objectType, u *openfgav1.Userset) error {
	name, target := arrow(u)
	tupleset := t.relations[name]
	if tupleset == nil {
		return undefinedError(t, name)
	}
	if !tupleset.isDirect() {
		return fmt.Errorf("%s is used as a tupleset and thus must be a direct relation", schema.QuoteWord(name))
	}
	hasTarget := false
	for i, s := range tupleset.subjects {
		if s.userset != nil || tupleset.restrictions[i].Wildcard {
			return fmt.Errorf("%s is used as a tupleset and thus cannot accept %s", schema.QuoteWord(name), tupleset.restrictions[i])
		}
		hasTarget = hasTarget || s.typ.relations[target] != nil
	}
	if !hasTarget {
		return fmt.Errorf("no type of the tupleset %s has the relation %s", schema.QuoteWord(name), schema.QuoteWord(target))
	}
	return v.spend(len(tupleset.subjects))
}

// maxPath limits the recursion depth of a search, to bound the stack. Both relations and operators count.
const maxPath = 10_000

var errPathTooLong = fmt.Errorf("it depends on a chain of more than %d relations and operators; shorten the chain", maxPath)

// findCycle returns an error if r leads to a cycle of references on the same object. The depth is the number
// of references followed so far.
func findCycle(r *relation, depth int) error {
	if depth == maxPath {
		return errPathTooLong
	}
	if r.isOnPath {
		return fmt.Errorf("an authorization model cannot contain a cycle: %s depends on itself", schema.QuoteWord(r.name))
	}
	if r.isAcyclic {
		return nil
	}
	r.isOnPath = true
	for _, next := range r.references {
		if err := findCycle(next, depth+1); err != nil {
			return err
		}
	}
	r.isOnPath = false
	r.isAcyclic = true
	return nil
}
