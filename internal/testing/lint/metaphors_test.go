package lint

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"
)

// metaphors maps everyday words that once named technical things to standard terms. They may not be a
// word of an identifier.
var metaphors = map[string]string{
	"most":      "max, limit",
	"least":     "min",
	"place":     "slot, position, storage",
	"places":    "limiter, positions",
	"patience":  "timeout",
	"stranger":  "anonymous",
	"strangers": "anonymous",
	"heir":      "successor",
	"insist":    "retry",
	"reasoned":  "best error",
	"telling":   "rank",
	"tell":      "report, set, print",
	"told":      "reported",
	"needing":   "require",
	"how":       "mode, options",
	"resting":   "releasing",
	"steadily":  "with watchdog",
	"seldom":    "rarely",
	"anew":      "again",
	"mend":      "fix",
	"dear":      "expensive",
}

// idioms contain such a word and are standard terms themselves.
var idioms = regexp.MustCompile(`[aA]t_?(Least|Most)|[iI]nPlace|leastFixpoint`)

var identifierWord = regexp.MustCompile(`[A-Z]?[a-z]+`)

// Tests are left out: their names are sentences, and their variables are often people.
func TestWords_IdentifiersAreNotMetaphors(t *testing.T) {
	for _, f := range goFiles(t) {
		if f.test {
			continue
		}
		seen := map[string]bool{}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			id, ok := n.(*ast.Ident)
			if !ok || seen[id.Name] {
				return true
			}
			seen[id.Name] = true
			for _, word := range identifierWord.FindAllString(idioms.ReplaceAllString(id.Name, "_"), -1) {
				if better, ok := metaphors[strings.ToLower(word)]; ok {
					t.Errorf("%s: %s: say %q instead of %q", f.line(id), id.Name, better, word)
				}
			}
			return true
		})
	}
}
