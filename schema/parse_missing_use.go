package schema

import (
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// failWithoutFlag reports that the token t requires a missing "use" directive, and fails the parse. The last
// argument begins the error message, as in "partials need".
func (p *parser) failWithoutFlag(t token, flag, what string) {
	if p.err == nil {
		p.missingFlag = flag
	}
	p.fail(ErrorAt(t.pos, t.text, `%s "use %s" at the top of the schema`, what, flag))
}

// otherUsesHint is called when a schema lacks one "use" directive. It returns a hint that lists any other
// missing directives, or "" if there are none. It finds them by reparsing the source once per missing flag,
// and stops at any other syntax error.
func otherUsesHint(pacer *pace.Pacer, source, first string) string {
	missing := map[string]bool{}
	var p *parser
	for flag := first; flag != ""; flag = p.missingFlag {
		missing[flag] = true
		p = &parser{pacer: pacer, lex: newLexer(source), schema: &Schema{}, flags: maps.Clone(missing)}
		p.advance()
		p.file()
	}
	delete(missing, first)

	// Without their use directives, "self" and "expiration" are ordinary names. They are not errors if the
	// schema declares them.
	isExpiration := func(c *Caveat) bool { return c.Name == "expiration" }
	hasExpirationCaveat := slices.ContainsFunc(p.schema.Caveats, isExpiration)
	missing["self"] = p.refersToSelf
	for _, m := range unexpandedMembers(p.schema) {
		if m.Relation == nil {
			continue
		}
		if m.Relation.Name == "self" {
			missing["self"] = false
		}
		for _, t := range m.Relation.Types {
			if t.Expiration || (t.Caveat == "expiration" && !hasExpirationCaveat) {
				missing["expiration"] = !p.flags["expiration"]
			}
		}
	}

	var directives []string
	for _, flag := range slices.Sorted(maps.Keys(missing)) {
		if missing[flag] {
			directives = append(directives, `"use `+flag+`"`)
		}
	}
	if len(directives) == 0 {
		return ""
	}
	return "also add " + strings.Join(directives, " and ")
}

// unexpandedMembers returns the members of all definitions and partials. The partials of s must not be expanded yet.
func unexpandedMembers(s *Schema) (members []Member) {
	for _, d := range s.Definitions {
		members = append(members, d.Members...)
	}
	for _, p := range s.Partials {
		members = append(members, p.Members...)
	}
	return members
}
