package schema

import (
	"maps"
	"slices"

	"cel.dev/cel-go/common/types/ref"
)

// Programs that predate the APIs of SpiceDB and OpenFGA know a smaller language. What they would
// refuse is called extended, and a cluster accepts it only once all members know it.

// maxPlainName is the maximum length of a name that is not extended.
const maxPlainName = 64

// IsExtended reports whether the syntax or the names of a valid schema are extended. For the
// expressions of caveats, see CompiledCaveat.IsExtended.
func (s *Schema) IsExtended() bool {
	return s.IsOpenFGA() || s.Joined != Pos{} || slices.ContainsFunc(declarations(s), func(d Decl) bool {
		return len(d.declName()) > maxPlainName || !isLanguagePath(d.declName())
	})
}

// IsExtended reports whether the expression is extended.
func (c *CompiledCaveat) IsExtended() bool { return c.dialect != plainCEL }

// IsExtendedArg reports whether v, which Check accepts for the parameter name, is extended: it has
// a number as text that is not a plain integer.
func (c *CompiledCaveat) IsExtendedArg(name string, v any) bool {
	t := c.params[name]
	_, err := plainScalars.convert(&t, v)
	return err != nil
}

// plainScalars accept no extended arguments.
var plainScalars = func() scalarTypes {
	out := maps.Clone(scalars)
	for _, name := range []string{"int", "uint", "double"} {
		s := scalars[name]
		s.convert = func(v any) (ref.Val, bool) {
			text, isText := v.(string)
			if isText && (name == "double" || !isInteger(text)) {
				return nil, false
			}
			return scalars[name].convert(v)
		}
		out[name] = s
	}
	return out
}()
