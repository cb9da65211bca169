package graph

import (
	"github.com/pemba-authz/pemba/tuple"
)

// ExtendedLevel is the feature level of what package schema calls extended.
const ExtendedLevel = 6

// FeatureLevel returns the feature level that a cluster needs for the schema: 1 or ExtendedLevel.
func (g *Graph) FeatureLevel() int {
	isExtended := g.schema.IsExtended()
	for _, c := range g.caveats {
		isExtended = isExtended || c.IsExtended()
	}
	if isExtended {
		return ExtendedLevel
	}
	return 1
}

// HasExtendedContext reports whether t stores a value that members below ExtendedLevel cannot
// evaluate.
func (g *Graph) HasExtendedContext(t tuple.Tuple) bool {
	c := g.caveats[t.Caveat]
	if c == nil || t.Context == "" {
		return false
	}
	values, _ := tuple.DecodeContext([]byte(t.Context))
	for name, v := range values {
		if c.Check(name, v) == nil && c.IsExtendedArg(name, v) {
			return true
		}
	}
	return false
}
