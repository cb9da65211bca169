package server

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestKeysFile_ABrokenLineIsNamed(t *testing.T) {
	good := nameAndHash("app", "k")
	for text, want := range map[string]string{
		"":                                     "has no keys",
		"# nothing\n\n":                        "has no keys",
		good + "\nother":                       "keys:2: 1 word",
		"app pk1_abc":                          "keys:1: the second word is not a SHA-256",
		"app " + strings.Repeat("a", 62):       "keys:1: the second word is not a SHA-256",
		strings.Replace(good, "app", "a/b", 1): `keys:1: "a/b" is not a valid name for a key`,
		strings.Replace(good, "app", "anonymous", 1): `keys:1: "anonymous" is not a valid name for a key`,
		good + "\n" + nameAndHash("again", "k"):      "keys:2: duplicate key",

		good + " pk1_x":                                    `keys:1: a word has no "="; expected scopes=`, // it may be a key
		good + " scopes=check tenant=shop":                 `"tenant=shop": unknown restriction`,
		good + " MAY=check":                                `"MAY=check": unknown restriction`,
		good + " scopes=":                                  `unknown scope ""`,
		good + " scopes=check,":                            `unknown scope ""`,
		good + " scopes=check,admin":                       `unknown scope "admin"`,
		good + " scopes=all,check":                         `unknown scope "all"`,
		good + " scopes=check scopes=all":                  "scopes= occurs twice",
		good + " tenants=":                                 `"" is neither the name of a tenant`,
		good + " tenants=shop,,a":                          `"" is neither the name of a tenant`,
		good + " tenants=*-shop":                           `"*-shop" is neither`,
		good + " tenants=shop,!a":                          `"!a" is neither`,
		good + " scopes=check,backup tenants=shop":         "scopes=backup concerns all tenants",
		good + " expires-at=31.1.2027":                     "expected a date",
		good + " expires-at=":                              "expected a date",
		good + " rate-limit=0":                             "expected a number per second",
		good + " rate-limit=-1":                            "expected a number per second",
		good + " rate-limit=1e6":                           "expected a number per second",
		good + " rate-limit=10000000000":                   "expected a number per second",
		"cert:billing":                                     `"scopes=" is missing`,
		"cert:billing rate-limit=5":                        `"scopes=" is missing`,
		"cert: scopes=all":                                 "expected cert:NAME",
		"cert:a scopes=check\ncert:a scopes=read":          `keys:2: duplicate certificate "a"`,
		"oidc:groups=platform":                             `"scopes=" is missing`,
		"oidc:groups scopes=all":                           "expected oidc:CLAIM=VALUE",
		"oidc:groups= scopes=all":                          "expected oidc:CLAIM=VALUE",
		"oidc:sub=a scopes=check\n\noidc:sub=a scopes=all": "keys:3: duplicate oidc:sub=a",
		"ldap:admins scopes=all":                           `"ldap:admins": expected NAME HASH, cert:NAME or`,
		strings.Replace(good, "app", "app:", 1):            `"scopes=" is missing`,
		strings.Replace(good, "app ", "cert:a scopes=", 1): "unknown scope",
	} {
		if _, err := (&keysFile{name: "keys", hasClientCA: true, hasIssuer: true}).parse([]byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}

	for text, want := range map[string]string{"cert:a scopes=all": "keys:1: cert: requires --tls-client-ca",
		"oidc:a=b scopes=all": "keys:1: oidc: requires --oidc-issuer"} {
		if _, err := (&keysFile{name: "keys"}).parse([]byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

// Company groups and old certificates often have names that need escaping.
func TestKeysFile_NamesCanHaveSpaces(t *testing.T) {
	const certificate, group = "Billing Service #1 (100%)", "Platform Team"
	text := fmt.Sprintf("cert:%s scopes=check\noidc:groups=%s scopes=read", escapeName(certificate), escapeName(group))
	table, err := (&keysFile{name: "keys", hasClientCA: true, hasIssuer: true}).parse([]byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	if table.certificates[certificate] == nil || table.claims[0].value != group {
		t.Errorf("%q is read as %v, %v", text, table.certificates, table.claims)
	}
}

// Operators copy the line from the error.
func TestCallers_ErrorShowsTheMissingLineInKeysFileSyntax(t *testing.T) {
	c, err := openCallers(slog.New(slog.DiscardHandler), &Config{KeysFile: writeFile(t, "cert:a scopes=check"), TLSClientCA: "ca"})
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.find(t.Context(), "", "Billing Service")
	if e, ok := errors.AsType[*authz.Error](err); !ok || !strings.Contains(e.Fix, `"cert:Billing%20Service scopes=..."`) {
		t.Errorf("got %v", err)
	}
}

// The name of a certificate, such as a URI, may contain "%".
func TestKeysFile_KeepsOtherUsesOfPercent(t *testing.T) {
	for _, name := range []string{"100%", "https://example.com/caf%C3%A9"} {
		table, err := (&keysFile{name: "keys", hasClientCA: true}).parse([]byte("cert:"+name+" scopes=check"), nil)
		if err != nil || table.certificates[name] == nil {
			t.Errorf("%s is read as %v, %v", name, table, err)
		}
	}
}

// The file may be read while it is being written. A truncated line allows more than the whole line.
func TestKeysFile_HalfALineGivesNoPrivileges(t *testing.T) {
	line := nameAndHash("app", "k")
	file := writeFile(t, line+" scopes=check")
	table, err := loadKeys(slog.New(slog.DiscardHandler), &Config{KeysFile: file})
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ text, want string }{
		{line, "check"},
		{line + " scopes=check,read tenants=shop\n", "check read"},
		{line + " scopes=check,r", "check read"},
		{line + " scopes=watch", "check read"},
		{line + " scopes=watch", "watch"}, // nothing has followed
	} {
		harness.WriteFile(t, file, step.text)
		table.check(true)
		client, ok := table.current().verify("k")
		if !ok || client.Privileges == nil || strings.Join(client.Privileges.Scopes.Names(), " ") != step.want {
			t.Errorf("after %q: %+v, want %s", step.text, client.Privileges, step.want)
		}
	}
}

func TestParsePrivileges(t *testing.T) {
	type privileges struct {
		Scopes, Tenants string
		Expires         string
		Rate            int
	}
	const all = "check,read,write,schema,watch,tenant,cluster,backup,audit"
	for text, want := range map[string]privileges{
		"scopes=all":                       {Scopes: all},
		"rate-limit=5000":                  {Scopes: all, Rate: 5000},
		"scopes=watch,check":               {Scopes: "check,watch"},
		"scopes=all tenants=shop-*,_iam,*": {Scopes: "check,read,write,schema,watch,tenant,audit", Tenants: "shop-*,_iam,*"},
		"tenants=shop":                     {Scopes: "check,read,write,schema,watch,tenant,audit", Tenants: "shop"},
		"expires-at=2027-01-31 scopes=read rate-limit=7": {Scopes: "read", Expires: "2027-01-31T00:00:00Z", Rate: 7},
		"expires-at=2027-01-31T10:00:00Z scopes=read":    {Scopes: "read", Expires: "2027-01-31T10:00:00Z"},
	} {
		r, err := parsePrivileges(strings.Fields(text))
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		got := privileges{Scopes: strings.Join(r.Scopes.Names(), ","), Tenants: strings.Join(r.Tenants, ","), Rate: r.Rate.PerSecond()}
		if !r.Expires.IsZero() {
			got.Expires = r.Expires.Format(time.RFC3339)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", text, diff)
		}
	}
	if r, err := parsePrivileges(nil); r != nil || err != nil {
		t.Errorf("without restrictions: %+v, %v", r, err)
	}
}

func TestKeysFile_ABrokenFileKeepsTheLowerLimitOfTenants(t *testing.T) {
	f := &keysFile{name: "keys"}
	line := nameAndHash("app", "k") + " scopes=tenant"
	for _, tc := range []struct {
		before, after string
		want          int
	}{
		{"max-tenants=3", "max-tenants=3", 3},
		{"max-tenants=3", "max-tenants=5", 3},
		{"max-tenants=3", "max-tenants=2", 2},
		{"max-tenants=3", "", 3},
		{"", "max-tenants=2", 2},
	} {
		previous := harness.Must(f.parse([]byte(line+" "+tc.before), nil))
		table, err := f.parse([]byte(line+" "+tc.after+"\nbroken"), previous)
		if got := table.clients[0].Privileges.MaxTenants; err == nil || got != tc.want {
			t.Errorf("from %q to %q: got the limit %d and the error %v, want %d and an error", tc.before, tc.after, got, err, tc.want)
		}
	}
}

// A reload must keep the *authz.Privileges of unchanged lines. A new pointer would end their callers' streams
// and reset their limits.
func TestKeysFile_LinesKeepTheirPrivilegesUntilTheyChange(t *testing.T) {
	f := &keysFile{name: "keys", hasClientCA: true}
	var table *callerTable
	privilegesOf := func(text string) []*authz.Privileges {
		t.Helper()
		var err error
		if table, err = f.parse([]byte(text), table); err != nil {
			t.Fatal(err)
		}
		return []*authz.Privileges{table.clients[0].Privileges, table.clients[1].Privileges, table.certificates["c"]}
	}
	first, second := nameAndHash("a", "1")+" rate-limit=1", nameAndHash("b", "2")+" rate-limit=1"
	before := privilegesOf(first + "\n" + second + "\ncert:c scopes=check")
	if _, err := f.parse([]byte(first+" x"), nil); err == nil {
		t.Error("a broken file is loaded")
	}
	after := privilegesOf("# more\n" + first + "   # same\n" + second + " scopes=check\ncert:c scopes=check")
	if got := []bool{before[0] == after[0], before[1] == after[1], before[2] == after[2]}; !slices.Equal(got, []bool{true, false, true}) {
		t.Errorf("kept: %v", got)
	}
}

func TestKeysFile_TheDigestCoversOnlyWhatIsAccepted(t *testing.T) {
	f := &keysFile{hasIssuer: true}
	app, ops := nameAndHash("app", "k")+" scopes=check,read tenants=a,b", nameAndHash("ops", "l")
	const staff, admins = "oidc:groups=staff scopes=check", "oidc:groups=admins scopes=all"
	parse := func(previous *callerTable, lines ...string) *callerTable {
		table, err := f.parse([]byte(strings.Join(lines, "\n")), previous)
		if err != nil {
			t.Fatal(err)
		}
		return table
	}
	first := parse(nil, app, ops, staff, admins)
	first.since = time.Unix(1, 0)
	for name, tc := range map[string]struct {
		lines  []string
		isSame bool
	}{
		"comments and order":     {[]string{"# keys", staff, ops + " # Ann", admins, nameAndHash("app", "k") + " tenants=b,a scopes=read,check"}, true},
		"a key is missing":       {[]string{app, staff, admins}, false},
		"a key is replaced":      {[]string{app, nameAndHash("ops", "m"), staff, admins}, false},
		"a key has fewer rights": {[]string{app, ops + " scopes=check", staff, admins}, false},
		"a limit of tenants":     {[]string{app + " max-tenants=3", ops, staff, admins}, false},
		"claims in other order":  {[]string{app, ops, admins, staff}, false},
	} {
		next := parse(first, tc.lines...)
		if hasDigest, hasTime := next.digest == first.digest, next.since.Equal(first.since); hasDigest != tc.isSame || hasTime != tc.isSame {
			t.Errorf("%s: got the same digest = %t and the same time = %t, want %t", name, hasDigest, hasTime, tc.isSame)
		}
	}
}
