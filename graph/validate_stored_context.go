package graph

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// StoredContextError means that a tuple stores a value that does not fit the tuple's caveat.
type StoredContextError struct {
	Param string
	// Problem is a clause such as "which is not a parameter of the caveat".
	Problem string
	// IsUnused is true if the value has the right type, but the caveat's new expression would ignore it.
	IsUnused bool
}

func (e *StoredContextError) Error() string {
	return fmt.Sprintf("the tuple stores a value for %q, %s", e.Param, e.Problem)
}

// checkStored returns an error if the caveat rejects any of the stored values. It checks the values in order
// of parameter name, and reports the first problem.
func checkStored(c *schema.CompiledCaveat, stored map[string]any) *StoredContextError {
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if !c.HasParam(name) {
			return &StoredContextError{Param: name, Problem: "which is not a parameter of the caveat"}
		}
		if c.ValidateArg(name, stored[name]) == nil {
			continue
		}
		if c.IsMistyped(map[string]any{name: stored[name]}) {
			return &StoredContextError{Param: name, Problem: "which does not have the type " + c.ParamType(name)}
		}
		return &StoredContextError{Param: name, Problem: "which is outside the supported range of the type " + c.ParamType(name)}
	}
	return nil
}

// CaveatChange describes a change of a caveat that may invalidate the contexts that tuples have stored.
type CaveatChange struct {
	Caveat string
	// Params lists the affected parameters. A context that has none of them stays valid.
	Params []string
	// Shapes lists the shapes for which both schemas allow this caveat.
	Shapes []store.EmptyShape

	next *schema.CompiledCaveat
	// dropped lists the parameters that the old expression uses but the new one does not.
	dropped []string
}

// changedCaveats returns the caveat changes from the old schema g to the new schema that could invalidate
// stored contexts. The result is sorted by name. If allowUnused is true, it does not count as a change when
// an expression stops using a parameter.
func (g *Graph) changedCaveats(pacer *pace.Pacer, next *Graph, allowUnused bool) []*CaveatChange {
	changes := map[string]*CaveatChange{}
	for name, old := range g.caveats {
		if changed := next.caveats[name]; changed != nil {
			pacer.Pause()
			changes[name] = changeOf(old, changed, allowUnused)
		}
	}

	for names, sh := range g.allShapes {
		kept := next.shapeLike(names)
		pacer.Step(next.stepsToCompare(names, sh, kept))
		for _, t := range sh.caveats {
			if kept != nil && kept.hasTrait(t) {
				names.Caveat, names.Expiring = t.name, t.expiring
				changes[t.name].Shapes = append(changes[t.name].Shapes, names)
			}
		}
	}

	var out []*CaveatChange
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if c := changes[name]; len(c.Params) > 0 && len(c.Shapes) > 0 {
			out = append(out, c)
		}
	}
	return out
}

// changeOf compares two versions of a caveat. The result has no Shapes yet.
func changeOf(old, next *schema.CompiledCaveat, allowUnused bool) *CaveatChange {
	c := &CaveatChange{Caveat: old.Name(), next: next}
	for _, name := range old.Params() {
		isDropped := old.UsesParam(name) && !next.UsesParam(name) && !allowUnused
		if isDropped {
			c.dropped = append(c.dropped, name)
		}
		if old.ParamType(name) != next.ParamType(name) || isDropped {
			c.Params = append(c.Params, name)
		}
	}
	return c
}

// Check returns an error if the change would invalidate the given stored context. A stored value becomes
// invalid in three cases:
//
//   - Its parameter no longer exists.
//   - It has the wrong type.
//   - The expression no longer uses it. The tuple would silently lose the restriction that the value stands
//     for.
func (c *CaveatChange) Check(context string) *StoredContextError {
	// Avoid decoding a context that cannot contain an affected parameter.
	if !slices.ContainsFunc(c.Params, func(name string) bool { return strings.Contains(context, name) }) {
		return nil
	}

	// The context was validated when the tuple was written.
	stored, _ := tuple.DecodeContext([]byte(context))
	isStored := func(name string) bool {
		_, ok := stored[name]
		return ok
	}
	if !slices.ContainsFunc(c.Params, isStored) {
		return nil
	}

	if err := checkStored(c.next, stored); err != nil {
		return err
	}
	if i := slices.IndexFunc(c.dropped, isStored); i >= 0 {
		return &StoredContextError{Param: c.dropped[i], Problem: "which the new expression does not use", IsUnused: true}
	}
	return nil
}
