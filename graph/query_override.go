package graph

import "github.com/pemba-authz/pemba/tuple"

// An Override changes one tuple for the duration of a query, in order to ask "what if?". Like a
// contextual tuple, it takes the place of the stored tuple with the same key.
//
// Overrides come from the server's own code, never from a client. They do not count against
// Limits.Contextual.
type Override struct {
	tuple.Tuple
	Effect Effect
}

// Effect specifies what an Override does with its tuple.
type Effect uint8

const (
	// EffectWrite treats the tuple as if it had been written. The schema must allow the tuple,
	// including its caveat and expiry.
	EffectWrite Effect = iota
	// EffectHide hides the stored tuple, as if it had been deleted. Only the key of the tuple is
	// used. An explanation shows a hidden tuple as a contextual tuple that has expired.
	EffectHide
	// EffectAssume assumes that the tuple exists and grants access, even if the schema requires a
	// caveat or an expiry. Only the key of the tuple is used.
	EffectAssume
)

// Hide returns an override that hides the stored tuple with the key k.
func Hide(k tuple.Key) Override { return overrideOf(k, EffectHide) }

// Assume returns an override that lets the tuple with the key k grant access unconditionally.
func Assume(k tuple.Key) Override { return overrideOf(k, EffectAssume) }

func overrideOf(k tuple.Key, effect Effect) Override {
	return Override{Tuple: tuple.Tuple{Object: k.Object, Relation: k.Relation, Subject: k.Subject}, Effect: effect}
}

// Writes returns one override with EffectWrite for each of the tuples.
func Writes(tuples ...tuple.Tuple) []Override {
	overrides := make([]Override, len(tuples))
	for i, t := range tuples {
		overrides[i] = Override{Tuple: t, Effect: EffectWrite}
	}
	return overrides
}

// HasShape reports whether the schema allows a tuple with key k, ignoring caveats and expiries. If it does
// not, the tuple has no effect on queries, and an Override cannot hide it.
func (g *Graph) HasShape(k tuple.Key) bool {
	return g.shapeOf(k.Object.Type, k.Relation, k.Subject) != nil
}
