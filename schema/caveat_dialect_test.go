package schema

import (
	"errors"
	"strings"
	"testing"
)

func TestCaveat_Dialects(t *testing.T) {
	for _, c := range []struct{ use, params, body, args, want string }{
		{"", "a ipaddress", `a.in_cidr("::ffff:10.0.0.0/104")`, `{"a": "10.1.2.3"}`, `write it as "10.0.0.0/8"`},
		{"", "n int", `n == 1`, `{"n": "1.0000000000000001"}`, "must be an int"},
		{"", "n uint", `n < 100u`, `{"n": "18446744073709551615"}`, "false"},
		{"", "n uint", `type(n) == uint`, `{"n": 1}`, "true"}, // compiles in both
		{"", "n uint", `n - 10 < 0`, `{"n": 5}`, "true"},
		{"", "n list<uint>", `n.all(x, x < 100)`, `{"n": [5, 500]}`, "false"},
		{"", "n uint", `n < 100`, `{"n": -1}`, "must be a uint"},
		{"", "n uint", `n < 100`, `{"n": "18446744073709551615"}`, "must be a uint below 2^63"},
		{"", "m map<string>", `m.?site.orValue("none") == "none"`, `{"m": {}}`, "true"},
		{"", "m map<uint>", `m[?"n"].orValue(0) < 100`, `{"m": {"n": 500}}`, "false"},
		{"", "m map<string>", `m.?site.orValue("none") == "none"`, `{}`, "missing m"},
		{"", "l list<int>", `l.all(x, optional.of(l) == optional.of(l))`, `{"l": [` + strings.Repeat("0,", 999) + `0]}`, "cost limit"},
		{"", "x int, y int", `x < 100 || y < 50`, `{"x": 10}`, "true"},
		{"use openfga", "x int, y int, unused int", `x < 100 || y < 50`, `{"x": 10}`, "missing unused, y"},
		{"use openfga", "x int, y int", `x < 100 || y < 50`, `{"x": "a"}`, "must be an int"},
		{"use openfga", "x any", `x == null`, `{"x": null}`, "true"},
		{"use openfga", "x any", `x.a[0] > 1.0 && x.b + "!" == "hi!" && size(x) == 2`, `{"x": {"a": [2], "b": "hi"}}`, "true"},
		{"use openfga", "ip ipaddress", `ip == ipaddress("10.0.0.1")`, `{"ip": "10.0.0.1"}`, "true"},
		{"use openfga", "s string", `!ipaddress(s).in_cidr("10.0.0.0/8")`, `{"s": "ten"}`, "not an IP address"},
	} {
		caveat, err := CompileCaveat(parseValid(t, c.use+"\ncaveat c("+c.params+") {"+c.body+"}").Caveats[0])
		if err != nil {
			t.Errorf("%s: %v", c.body, err)
		} else if got := evaluated(caveat, caveatArgs(t, c.args)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s with %.50s is %s, want %s", c.use, c.body, c.args, got, c.want)
		}
	}
}

func TestError_TellsSyntaxFromTypes(t *testing.T) {
	for source, want := range map[string]bool{
		"definition {}":                  true,
		"\xff":                           true,
		"caveat c(n int) { n < }":        true,
		"caveat c(n int) { n < true }":   false,
		"definition a { relation b: c }": false,
	} {
		s, err := Parse(source)
		if err == nil {
			_, err = Validate(s)
		}
		if e := new(Error); !errors.As(err, &e) || e.Syntax != want {
			t.Errorf("%q: %#v", source, e)
		}
	}
}

func TestValidate_AcceptsTheSyntaxOfSpiceDBAndOpenFGA(t *testing.T) {
	for _, source := range []string{
		"use expiration definition user {}",
		"use openfga",
		"caveat office.openHours/c(n uint) { n < 100u }",
		"caveat officeHours(n int) { n < 100 }",
		"caveat c(n int) { optional.of(n).hasValue() }",
		"definition " + strings.Repeat("a", 65) + " {}",
	} {
		if _, err := Validate(parseValid(t, source)); err != nil {
			t.Errorf("%s: got %v, want no error", source, err)
		}
	}
}
