package validationfile

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// Without caveats, reach finds a user if and only if a check allows that user.
func TestReach_AgreesWithChecks(t *testing.T) {
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 1))
		s, data := random.Schema(r, random.Kinds{Negation: true, Dense: seed%2 == 0}), store.New(store.Options{})
		g, err := graph.Compile(s, data.Symbols())
		if err != nil {
			t.Fatal(err)
		}
		tuples := random.Tuples(r, s, 60, false)
		w, err := newEvaluator(data.Symbols(), g, tuples)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range s.Definitions {
			for _, rel := range d.Relations {
				at := atom{random.Objects(d.Name)[0], rel.Name}
				if err := compareWithChecks(t, w, at); err != nil {
					t.Fatalf("seed %d: %v: %v\n%s%v", seed, at, err, schema.Print(s), tuples)
				}
			}
		}
	}
}

func compareWithChecks(t *testing.T, w *evaluator, at atom) error {
	set, err := w.reach(t.Context(), at)
	if err != nil {
		return err
	}
	for _, o := range append(random.Objects("user"), tuple.Object{Type: "user", ID: unnamedID}) {
		user := tuple.Subject{Type: o.Type, ID: o.ID}
		result, err := w.check(t.Context(), tuple.Key{Object: at.object, Relation: at.name, Subject: user}, nil)
		if err != nil {
			return err
		}
		_, isNamed := set[user]
		wildcard, hasWildcard := set[wildcardOf(user)]
		_, isException := wildcard.except[user]
		if (isNamed || (hasWildcard && !isException)) != (result.Decision == graph.Allowed) {
			return errors.New(user.String() + " is " + result.Decision.String())
		}
	}
	return nil
}
