package lint

import (
	"go/ast"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// drift maps a word that has crept into code bases of this field to the word of
// the glossary. Keys are in lower case and matched inside identifiers.
var drift = map[string]string{
	"zookie":        "token",
	"zedtoken":      "token",
	"snapshottoken": "token",
	"snaptoken":     "token",
	"namespace":     "type or tenant",
	"relationship":  "tuple",
	"reltuple":      "tuple",
	"principal":     "subject",
	"entitytype":    "type",
	"verdict":       "decision",
	"authzmodel":    "schema",
	"datastore":     "store",
	"tupletouser":   "arrow",
	"listresources": "list objects",
}

// foreign speaks other systems' words: adapters, and the reader of validation
// files in their published form.
var foreign = []string{"internal/api/spicedb", "internal/api/openfga", "internal/api/authzen", "internal/api/iam", "internal/iam", "proto/pemba/iam", "examples", "internal/testing/openfgatest", "internal/testing/lint"}

func TestWords_IdentifiersKeepToTheGlossary(t *testing.T) {
	for _, f := range goFiles(t) {
		if within(f.dir, foreign) || strings.Contains(f.path, "validat") || strings.Contains(f.path, "spicedb") || strings.HasPrefix(f.path, "cmd/pemba/internal/iamcmd") {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok {
				if word, better := drifted(id.Name); word != "" {
					t.Errorf("%s: %s: say %q instead of %q", f.line(id), id.Name, better, word)
				}
			}
			return true
		})
	}
}

// protoName finds the names that a line of a .proto file declares.
var protoName = regexp.MustCompile(`^\s*(?:message|enum|service|rpc|oneof|(?:repeated |optional )?[\w.]+)\s+(\w+)`)

func TestWords_ProtoNamesKeepToTheGlossary(t *testing.T) {
	sources(t, func(path string) {
		if !strings.HasSuffix(path, ".proto") || within(path, foreign) {
			return
		}
		for _, line := range strings.Split(read(t, path), "\n") {
			m := protoName.FindStringSubmatch(line)
			if m == nil || strings.HasPrefix(strings.TrimSpace(line), "//") {
				continue
			}
			if word, better := drifted(strings.ReplaceAll(m[1], "_", "")); word != "" {
				t.Errorf("%s: %s: say %q instead of %q", path, m[1], better, word)
			}
		}
	})
}

func drifted(name string) (word, better string) {
	lower := strings.ToLower(name)
	for word, better := range drift {
		if strings.Contains(lower, word) {
			return word, better
		}
	}
	return "", ""
}

// archaic maps words that make comments and pages hard to read to what to say instead.
var archaic = map[string]string{
	"anew":             "again",
	"meanwhile":        "until then",
	"seldom":           "rarely",
	"whoever":          "callers that, subjects that",
	"whatever":         "every, regardless of",
	"dear":             "expensive",
	"mend":             "fix",
	"goes on":          "continues",
	"so many":          "this many, the number of",
	"stands in":        "is in, belongs to",
	"stands for":       "means",
	"comes to nothing": "fails, times out",
	"lets go of":       "releases",
	"be it":            "whether",
	"is well":          "is healthy",
	"he":               "they",
	"him":              "them",
	"his":              "their",
	"himself":          "themselves",
}

// vague are words that hide whether a comment means a subject, a caller, an operator or
// a goroutine. Pages for users may use them.
var vague = map[string]string{
	"nobody":   "no subject, no caller",
	"somebody": "a user, a caller",
}

// anyOf matches the keys of words. A space matches a line break, too.
func anyOf(words map[string]string) *regexp.Regexp {
	keys := slices.Collect(maps.Keys(words))
	return regexp.MustCompile(`(?i)\b(?:` + strings.ReplaceAll(strings.Join(keys, "|"), " ", `\s+`) + `)\b`)
}

func TestWords_CommentsArePlain(t *testing.T) {
	unwanted := maps.Clone(archaic)
	maps.Copy(unwanted, vague)
	pattern := anyOf(unwanted)
	for _, f := range goFiles(t) {
		for _, group := range f.ast.Comments {
			for _, word := range pattern.FindAllString(group.Text(), -1) {
				t.Errorf("%s: say %q instead of %q", f.line(group), plain(unwanted, word), word)
			}
		}
	}
}

// codeText matches code in Markdown: fenced blocks and spans.
var codeText = regexp.MustCompile("(?s)```.*?```|`[^`\n]*`")

func TestWords_PagesArePlain(t *testing.T) {
	pattern := anyOf(archaic)
	sources(t, func(path string) {
		if !strings.HasSuffix(path, ".md") {
			return
		}
		text := codeText.ReplaceAllString(read(t, path), "")
		for _, word := range pattern.FindAllString(text, -1) {
			t.Errorf("%s: say %q instead of %q", path, plain(archaic, word), word)
		}
	})
}

// plain returns what to say instead of a word that anyOf(words) has found.
func plain(words map[string]string, found string) string {
	return words[strings.ToLower(strings.Join(strings.Fields(found), " "))]
}
