package schema

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

// truthTable returns a bit for each combination of the relations a to f, which is set if e grants such a subject.
// The permission h stands for "a + b".
func truthTable(e Expr) (table uint64) {
	masks := map[string]int{"a": 1, "b": 2, "c": 4, "d": 8, "e": 16, "f": 32, "h": 1 | 2}
	for subject := range 64 {
		if grants(e, func(operand Expr) bool { return subject&masks[PrintExpr(operand)] != 0 }) {
			table |= 1 << subject
		}
	}
	return table
}

// editedExpr returns a random expression, and a version of it with random edits at any depth.
func editedExpr(r *rand.Rand, depth int) (old, new string) {
	name := func() string { return string("abcdefh"[r.IntN(7)]) }
	combine := func() string { return "(%s " + string("+&-"[r.IntN(3)]) + " %s)" }
	old = name()
	new = old
	if depth > 0 && r.IntN(4) > 0 {
		oldLeft, newLeft := editedExpr(r, depth-1)
		oldRight, newRight := editedExpr(r, depth-1)
		format := combine()
		old, new = fmt.Sprintf(format, oldLeft, oldRight), fmt.Sprintf(format, newLeft, newRight)
	}
	switch r.IntN(10) {
	case 0:
		old = fmt.Sprintf(combine(), old, name())
	case 1:
		new = fmt.Sprintf(combine(), new, name())
	}
	return old, new
}

func TestDiff_SentencesAreTrue(t *testing.T) {
	parse := func(expr string) (*Schema, uint64) {
		s := parseValid(t, "definition doc { relation a: doc; relation b: doc; relation c: doc; relation d: doc; relation e: doc; relation f: doc\n"+
			"permission h = a + b; permission p = "+expr+" }")
		return s, truthTable(s.Definition("doc").Relation("p").Rewrite)
	}
	// Each claim gets the subjects that its sentence names, and those that have the permission before and after.
	claims := map[*regexp.Regexp]func(named, old, new uint64) bool{
		regexp.MustCompile(`^a subject that (.*) gains it$`):                 func(named, _, new uint64) bool { return named&^new == 0 },
		regexp.MustCompile(`^a subject that (.*) loses it$`):                 func(named, old, new uint64) bool { return named&new == 0 && named&old != 0 },
		regexp.MustCompile(`^a subject keeps it only if it also (.*)$`):      func(named, _, new uint64) bool { return new&^named == 0 },
		regexp.MustCompile(`^it is no longer enough that a subject (.*)$`):   func(named, _, new uint64) bool { return named&^new != 0 },
		regexp.MustCompile(`^it is no longer required that a subject (.*)$`): func(named, _, new uint64) bool { return new&^named != 0 },
		regexp.MustCompile(`^a subject that (.*) is no longer excluded$`):    func(named, old, new uint64) bool { return named&new&^old != 0 },
	}
	toExpr := strings.NewReplacer("is ", "", "has ", "", "matches ", "", " or ", " + ")
	seen := map[*regexp.Regexp]bool{}
	for seed := range uint64(2000) {
		oldText, newText := editedExpr(rand.New(rand.NewPCG(seed, 0)), 2)
		oldSchema, old := parse(oldText)
		newSchema, new := parse(newText)
		for _, change := range diff(t, oldSchema, newSchema) {
			if (change.Kind == Widened && old&^new != 0) || (change.Kind == Narrowed && new&^old != 0) {
				t.Fatalf("seed %d: from %s to %s: got %v, which is false", seed, oldText, newText, change.Kind)
			}
			for sentence := range strings.SplitSeq(strings.TrimPrefix(change.Text, "doc#p: "), "; ") {
				for pattern, holds := range claims {
					match, named := pattern.FindStringSubmatch(sentence), ^uint64(0)
					if len(match) > 1 {
						_, named = parse(toExpr.Replace(match[1]))
					}
					// An expression such as "a - a" has no subject that could confirm a sentence.
					if match == nil || named == 0 || old == 0 || new == 0 {
						continue
					}
					seen[pattern] = true
					if !holds(named, old, new) {
						t.Fatalf("seed %d: from %s to %s: got %q, which is false", seed, oldText, newText, sentence)
					}
				}
			}
		}
	}
	if len(seen) != len(claims) {
		t.Errorf("got only the sentences %v, want all %d", seen, len(claims))
	}
}
