package oracle_test

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
)

// textEdits are changes that oracletest.Mutant does not make. Each replaces matches of a pattern in the
// text of a random schema.
var textEdits = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	// Change the bodies and the parameters of caveats.
	{regexp.MustCompile(`age >= limit`), "age > limit"},
	{regexp.MustCompile(`used / seats < 2`), "used < 2 * seats"},
	{regexp.MustCompile(`"yes"`), `"yes "`},
	{regexp.MustCompile(`\blimit\b`), "least"},
	{regexp.MustCompile(`(\w+) int\b`), "$1 string"},
	{regexp.MustCompile(`caveat (\w+)\(`), "caveat $1(${1}_unused int, "},
	{regexp.MustCompile(`use openfga\n`), ""},
	// Change the caveats, expiries and wildcards of subject types.
	{regexp.MustCompile(` (with|and) expiration`), ""},
	{regexp.MustCompile(` with \w+( and expiration)?`), ""},
	{regexp.MustCompile(`with \w+`), "with expiration"},
	{regexp.MustCompile(`:\*`), ""},
	{regexp.MustCompile(`(relation \w+: \w+)`), "$1:*"},
	{regexp.MustCompile(`(relation \w+: \w+)#\w+`), "$1"},
	{regexp.MustCompile(`(relation \w+: )[^|\n]+\| `), "$1"},
	// Rename things, and change arrows.
	{regexp.MustCompile(`\bviewer\b`), "reader"},
	{regexp.MustCompile(`\bbanned\b`), "blocked"},
	{regexp.MustCompile(`\bview\b`), "read"},
	{regexp.MustCompile(`\bgroup\b`), "team"},
	{regexp.MustCompile(`\b(old_enough|in_region)\b`), "${1}_2"},
	{regexp.MustCompile(`(\w+)->(\w+)`), "$1.all($2)"},
}

// editedText returns a valid schema that results from applying one of textEdits to s, either everywhere
// or in one definition.
func editedText(r *rand.Rand, s *schema.Schema) *schema.Schema {
	parts := strings.SplitAfter(schema.Print(s), "\n}\n")
	for range 100 {
		edit := textEdits[r.IntN(len(textEdits))]
		only, isEverywhere := r.IntN(len(parts)), r.IntN(2) == 0
		edited := slices.Clone(parts)
		for i, part := range parts {
			if isEverywhere || i == only {
				edited[i] = edit.pattern.ReplaceAllString(part, edit.replacement)
			}
		}
		next, err := schema.Parse(strings.Join(edited, ""))
		if err == nil {
			_, err = schema.Validate(next)
		}
		if err == nil && !slices.Equal(parts, edited) {
			return next
		}
	}
	return oracletest.Mutant(r, s)
}
