package model

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"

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
	sorted    []*relation // by name
	visit     int         // see entrySearch; 0 = the search is not inside this type
}

// A relation is a relation of a model with resolved references.
type relation struct {
	name         string
	of           *objectType
	rewrite      *openfgav1.Userset
	restrictions []schema.TypeRestriction // without duplicates
	subjects     []subject                // of restrictions
	references   []*relation              // of the same object, in the rewrite
	hasThis      bool

	isOnPath, isAcyclic bool // see findCycle
	visit               int  // see entrySearch
	hasEntry            bool // found in this visit
	isStraight          bool // see entrySearch
}

// A subject is a type that a relation accepts, with the relation of a userset or nil.
type subject struct {
	of      *objectType
	userset *relation
}

// isDirect reports whether r consists of its tuples only.
func (r *relation) isDirect() bool {
	_, ok := r.rewrite.GetUserset().(*openfgav1.Userset_This)
	return ok
}

func (r *relation) wrap(err error) error {
	return fmt.Errorf("the definition of relation %s in object type %s is invalid: %w", schema.QuoteWord(r.name), schema.QuoteWord(r.of.name), err)
}

type validator struct {
	model *openfgav1.AuthorizationModel
	types map[string]*objectType
	steps int
}

// maxSteps limits the work for a model to a fraction of a second. Some rules take quadratic time,
// and the search for entry points exponential time.
const maxSteps = 2_000_000

var errTooComplex = fmt.Errorf("validating it takes more than %d steps; use shorter chains of relations", maxSteps)

// spend counts n steps.
func (v *validator) spend(n int) error {
	if v.steps += n; v.steps > maxSteps {
		return errTooComplex
	}
	return nil
}

// validate checks the type definitions of m and returns them in its order.
func validate(m *openfgav1.AuthorizationModel) ([]*objectType, error) {
	v := &validator{model: m, types: map[string]*objectType{}}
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
	for _, check := range []func(*relation) error{ // each relies on the ones before it
		func(r *relation) error {
			return v.restrict(r, metadata[r.of].GetRelations()[r.name].GetDirectlyRelatedUserTypes())
		},
		v.resolve, findCycle, search.check,
	} {
		for _, t := range types {
			for _, r := range t.sorted {
				if err := check(r); err != nil {
					return nil, r.wrap(err)
				}
			}
		}
	}
	return types, nil
}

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
		r := &relation{name: name, of: t, rewrite: d.GetRelations()[name]}
		if err := checkName(name, tuple.ValidName); err != nil {
			return nil, r.wrap(err)
		}
		t.relations[name], t.sorted = r, append(t.sorted, r)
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

// restrict resolves the subject types of r.
func (v *validator) restrict(r *relation, all []*openfgav1.RelationReference) error {
	seen := map[schema.TypeRestriction]bool{}
	for _, ref := range all {
		t := schema.TypeRestriction{Type: ref.GetType(), Relation: ref.GetRelation(), Wildcard: ref.GetWildcard() != nil, Caveat: ref.GetCondition()}
		s := subject{of: v.types[t.Type]}
		if s.of == nil {
			return fmt.Errorf("the type %s is undefined", schema.QuoteWord(t.Type))
		}
		if ref.GetRelationOrWildcard() != nil && !t.Wildcard {
			if s.userset = s.of.relations[t.Relation]; s.userset == nil {
				return undefined(s.of, t.Relation)
			}
		}
		if _, ok := v.model.GetConditions()[t.Caveat]; !ok && t.Caveat != "" {
			return fmt.Errorf("the condition %s is undefined", schema.QuoteWord(t.Caveat))
		}
		if !seen[t] {
			seen[t] = true
			r.restrictions, r.subjects = append(r.restrictions, t), append(r.subjects, s)
		}
	}
	return nil
}

func undefined(t *objectType, relation string) error {
	return fmt.Errorf("the relation %s is undefined", schema.QuoteWord(t.name+"#"+relation))
}

// resolve checks the rewrite of r.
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

// maxDepth limits the nesting of rewrites, like the parser of schemas.
const maxDepth = 100

func (v *validator) resolvePart(r *relation, u *openfgav1.Userset, depth int) error {
	switch u.GetUserset().(type) {
	case *openfgav1.Userset_This:
		r.hasThis = true
		return nil
	case *openfgav1.Userset_ComputedUserset:
		name := u.GetComputedUserset().GetRelation()
		if r.of.relations[name] == nil {
			return undefined(r.of, name)
		}
		r.references = append(r.references, r.of.relations[name])
		return nil
	case *openfgav1.Userset_TupleToUserset:
		return v.resolveArrow(r.of, u)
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

func (v *validator) resolveArrow(t *objectType, u *openfgav1.Userset) error {
	name, target := arrow(u)
	tupleset := t.relations[name]
	if tupleset == nil {
		return undefined(t, name)
	}
	if !tupleset.isDirect() {
		return fmt.Errorf("%s is used as a tupleset and thus must be a direct relation", schema.QuoteWord(name))
	}
	hasTarget := false
	for i, s := range tupleset.subjects {
		if s.userset != nil || tupleset.restrictions[i].Wildcard {
			return fmt.Errorf("%s is used as a tupleset and thus cannot accept %s", schema.QuoteWord(name), tupleset.restrictions[i])
		}
		hasTarget = hasTarget || s.of.relations[target] != nil
	}
	if !hasTarget {
		return fmt.Errorf("no type of the tupleset %s has the relation %s", schema.QuoteWord(name), schema.QuoteWord(target))
	}
	return v.spend(len(tupleset.subjects))
}

// findCycle fails if r leads to a relation that refers to itself on the same object.
func findCycle(r *relation) error {
	if r.isOnPath {
		return fmt.Errorf("an authorization model cannot contain a cycle: %s depends on itself", schema.QuoteWord(r.name))
	}
	if r.isAcyclic {
		return nil
	}
	r.isOnPath = true
	for _, next := range r.references {
		if err := findCycle(next); err != nil {
			return err
		}
	}
	r.isOnPath, r.isAcyclic = false, true
	return nil
}
