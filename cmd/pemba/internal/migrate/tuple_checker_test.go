package migrate

import (
	"fmt"
	"strings"
	"testing"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestTupleChecker_ReportsWhatTheSourceEvaluatesDifferently(t *testing.T) {
	spiceDB := func(restrictions, params, body string) []string {
		return []string{fmt.Sprintf("caveat c(%s) { %s }\ndefinition user { relation friend: user }\ndefinition doc { relation banned: %s }",
			params, body, restrictions)}
	}
	openFGA := func(restrictions, params, body string) []string {
		return []string{"use openfga\n" + spiceDB(restrictions, params, body)[0]}
	}
	const with, passes = "user with c", "<nil>"
	ints, doubles, wildcard := openFGA(with, "p int", "p > 0"), openFGA(with, "p double", "p > 0.0"), openFGA("user | user:* with c", "p int", "p > 0")

	for _, c := range []struct {
		models        []string
		subject, want string
	}{
		{nil, `a`, passes},
		{ints, `a`, passes},
		{ints, `a[c]`, passes},
		{ints, `a[c:{"p":"9223372036854775807"}]`, passes},
		{ints, `a[c:{"p":9.3e18}]`, "beyond 2^53 as a string"},
		{ints, `a[c:{"p":9.3e18,"renamed":1}]`, passes},
		{doubles, `a[c:{"p":"Inf"}]`, "must be a double"},
		{doubles, `a[c:{"p":"0.1"}]`, passes},
		{append(ints, doubles...), `a[c:{"p":1e30}]`, "in the older model 0"},
		{wildcard, `a[c]`, "before 1.18.2"},
		{wildcard, `*`, "before 1.18.2"},
		{wildcard, `a#friend[c]`, passes},
		{append(wildcard, ints...), `a[c]`, passes},
		{openFGA("user | user#friend with c", "p int", "p > 0"), `a#friend`, "before 1.18.2"},
		{openFGA("user:* | user with c", "p int", "p > 0"), `a`, passes},
		{openFGA(with, "p any", "p == p"), `a[c:{"p":{"a":["x\n"]}}]`, "control characters"},
		{openFGA(with, "p string", `ipaddress(p).in_cidr("::/0")`), `a[c:{"p":"fe80::1%eth0"}]`, "remove the zone"},
		{spiceDB(with, "p int", "p > 0"), `a`, "only with a caveat"},
		{spiceDB(with, "p int", "p > 0"), `a[c:{"renamed":1}]`, "no such parameter"},
		{spiceDB(with, "p uint, q uint", "p > q"), `a[c:{"p":"9223372036854775807"}]`, passes},
		{spiceDB(with, "p uint, q uint", "p > q"), `a[c:{"p":"9223372036854775808"}]`, "replaces a uint"},
		{spiceDB(with, "p double", "p > 0.0"), `a[c:{"p":"0.1"}]`, passes},
		{spiceDB(with, "p double", "p > 0.0"), `a[c:{"p":"9007199254740993.0000001"}]`, "different doubles"},
		{spiceDB(with, "p ipaddress", `p.in_cidr("::ffff:10.0.0.0/104")`), `a[c]`, "IPv4-mapped"},
		{spiceDB(with, "p string, q ipaddress", `q.in_cidr(p)`), `a[c:{"p":"::ffff:10.0.0.0/104"}]`, "IPv4-mapped"},
		{spiceDB(with, "p map<any>, q map<any>", "p.isSubtreeOf(q)"), `a[c]`, passes},
		{spiceDB(with, "p map<int>, q map<any>", "p.isSubtreeOf(q)"), `a[c]`, "number types"},
		{spiceDB(with, "p list<int>", "p.all(a, p == p)"), `a[c:{"p":[` + strings.Repeat("1,", 500) + `1]}]`, "evaluation limits"},
	} {
		var models []*internalpb.StoreModel
		for i, text := range c.models {
			harness.NoError(t, schema.ValidateStored(harness.Must(schema.Parse(text))))
			models = append(models, &internalpb.StoreModel{Id: fmt.Sprint(i), Schema: text})
		}

		err := newTupleChecker(models...).check(harness.Must(tuple.ParseTuple("doc:a#banned@user:" + c.subject)))
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q, %.60s: got %v, want %q", c.models, c.subject, err, c.want)
		}
	}
}
