package graph

import (
	"errors"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/store"
)

// OpenFGA ignores a ban whose stored value has the wrong type. It evaluates every other ban, so no other ban
// may be ignored.
func TestStoredContext_OnlyAMistypedBanIsIgnored(t *testing.T) {
	for _, c := range []struct {
		typ, value string
		isIgnored  bool
	}{
		{"int", `9223372036854776000`, false},
		{"int", `"1e30"`, false},
		{"uint", `1e30`, false},
		{"double", `"Inf"`, false},
		{"any", `{"a":1e30}`, false},
		{"ipaddress", `"fe80::1%eth0"`, false},
		{"list<int>", `[1,1e30]`, false},
		{"map<double>", `{"a":"-inf"}`, false},
		{"uint", `"9223372036854775808"`, false},
		{"double", `"0.1"`, true},
		{"double", `"1e400"`, true},
		{"int", `"1.0000000000000001"`, true},
		{"int", `1.5`, true},
		{"int", `"soon"`, true},
		{"uint", `-1`, true},
		{"string", `1`, true},
		{"list<int>", `1`, true},
		{"list<int>", `[1e30,true]`, true},
	} {
		w := newWorld(t, fmt.Sprintf(`use openfga
			caveat active(p %s) { p == p }
			definition user {}
			definition doc {
				relation viewer: user
				relation banned: user with active
				permission view = viewer - banned
			}`, c.typ), "doc:a#viewer@user:eve")
		ban := parseTuples(t, `doc:a#banned@user:eve[active:{"p":`+c.value+`}]`)[0]
		w.apply(store.Command{Kind: store.KindWrite, Tenant: "default", Updates: []store.Update{{Op: store.OpTouch, Tuple: ban}}})
		a, err := w.runQuery(w.query("doc:a#view@user:eve"))
		if c.isIgnored && (err != nil || a.Decision != Allowed) {
			t.Errorf("%s %s: got %v and %v, want allowed", c.typ, c.value, a.Decision, err)
		}
		if !c.isIgnored && !errors.As(err, new(*CaveatError)) {
			t.Errorf("%s %s: got %v and %v, want a CaveatError", c.typ, c.value, a.Decision, err)
		}
	}
}
