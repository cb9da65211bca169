package schema

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func joined(text, separator string, n int) string {
	return strings.TrimSuffix(strings.Repeat(text+separator, n), separator)
}

// hostileExprs are expressions that take CEL from seconds to years to compile.
var hostileExprs = map[string]string{
	"types that double":  "[a]" + strings.Repeat(".map(x,{x:x})", 30) + ".size() > 0",
	"deep types":         "[a]" + strings.Repeat(".map(x,"+strings.Repeat("[", 18)+"x"+strings.Repeat("]", 18)+")", 20) + ".size() > 0",
	"many macros":        joined("[a].all(x,x>a)", "||", 800),
	"ranges to fold":     `"".matches("(?i)` + strings.Repeat(`[\\x{80}-\\x{1e900}]`, 700) + `")`,
	"a converted string": `"".matches(string("(?i)` + strings.Repeat(`[\\x{80}-\\x{1e900}]`, 700) + `"))`,
}

func validateCaveats(bodies ...string) error {
	var source strings.Builder
	for i, body := range bodies {
		fmt.Fprintf(&source, "caveat c%d(a int, s string, l list<string>) { %s }\n", i, body)
	}
	s, err := Parse(source.String())
	if err == nil {
		_, err = Validate(s)
	}
	return err
}

func TestValidate_RejectsCaveatsThatTakeLongToCompile(t *testing.T) {
	for name, body := range hostileExprs {
		if err := validateCaveats(body); err == nil || !strings.Contains(err.Error(), "too complex") {
			t.Errorf("%s: %v", name, err)
		}
	}
	small := "[a]" + strings.Repeat(".map(x,{x:x})", 6) + ".size() > 0"
	if err := validateCaveats(small); err != nil {
		t.Error(err)
	}
	if err := validateCaveats(strings.Split(joined(small, "\n", 200), "\n")...); err == nil {
		t.Error("the work of several caveats is not added up")
	}
}

func TestValidate_AcceptsLargeOrdinaryCaveats(t *testing.T) {
	const ordinary = `a in [1, 2, 3] && l.exists(x, x.matches("(?i)^[a-z0-9._-]{1,64}@example\\.com$")) && {"read": a}.isSubtreeOf({"read": 1})`
	if err := validateCaveats(append(strings.Split(joined(ordinary, "\n", 100), "\n"), "a in ["+joined("1", ",", 7000)+"]")...); err != nil {
		t.Error(err)
	}
}

// A stored schema must stay readable, even if a later version estimates its work differently.
func TestValidateStored_HasNoLimitOfWork(t *testing.T) {
	s, err := Parse("caveat c(a int) { " + joined("{a: a}.size() > 0", "||", 40) + " }")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Validate(s); err == nil {
		t.Error("Validate accepts it")
	}
	if err := ValidateStored(s); err != nil {
		t.Error(err)
	}
}

func TestEval_LimitsPatternsOfRequests(t *testing.T) {
	s, err := Parse("caveat c(s string, l list<string>) { l.exists(p, s.matches(p)) }")
	if err != nil {
		t.Fatal(err)
	}
	c, err := CompileCaveat(s.Caveats[0])
	if err != nil {
		t.Fatal(err)
	}
	const fold = `[\x{80}-\x{1e900}]`
	var many []any
	for range 100 {
		many = append(many, "(?i)x"+fold)
	}
	for want, patterns := range map[string][]any{
		"<nil>":       {"^b", "^a.c$"},
		"too complex": {"(?i)" + strings.Repeat(fold, 700)},
		"cost limit":  many,
		"size":        {"a{990}b{990}"},
	} {
		if value, _, err := c.Eval(map[string]any{"s": "abc", "l": patterns}); !strings.Contains(fmt.Sprint(err), want) || value != (err == nil) {
			t.Errorf("%s: %v, %v", want, value, err)
		}
	}
}

// FuzzValidate_TakesLimitedTime repeats a part of an expression, which is how short texts become
// expensive. The limit is generous, because machines differ: what it must find takes minutes.
func FuzzValidate_TakesLimitedTime(f *testing.F) {
	f.Add("[a]", ".map(x,{x:x})", ".size() > 0", "", uint16(30))
	f.Add("[a]", ".map(x,[[[x]]])", ".size() > 0", "", uint16(5))
	f.Add("true", "||l.all(x,x==s)", "", "", uint16(20))
	f.Add(`s.matches("(?i)`, `[\\x{80}-\\x{1e900}]\\pL`, `")`, "", uint16(300))
	f.Add("", "[[]].all(x,x==[{x:x}]&&", "true", ")", uint16(9))
	f.Fuzz(func(t *testing.T, head, opening, middle, closing string, n uint16) {
		if (len(opening)+len(closing))*int(n) > 2*maxCaveatLen {
			return
		}
		body := head + strings.Repeat(opening, int(n)) + middle + strings.Repeat(closing, int(n))
		limit := time.AfterFunc(30*time.Second, func() { panic("this takes too long to compile: " + body) })
		defer limit.Stop()
		_ = validateCaveats(body)
	})
}
