package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// replaceFile replaces a file atomically.
func replaceFile(t *testing.T, file string, lines ...string) {
	t.Helper()
	if err := os.Rename(writeFile(t, append(lines, "")...), file); err != nil {
		t.Fatal(err)
	}
}

func TestReload_ABrokenKeysFileOnlyRevokesPrivileges(t *testing.T) {
	issuer := oidctest.New(t)
	app, ops, typo := nameAndHash("app", "app"), nameAndHash("ops", "ops"), "cert:billing scopes=chek"
	const intern, staff, billing = "oidc:groups=intern scopes=check", "oidc:groups=staff scopes=all", "cert:billing scopes=check"
	tokens := map[string]string{
		"app": "app", "ops": "ops", "billing": "",
		"intern": idToken(issuer, map[string]any{"groups": []string{"staff", "intern"}}), "staff": idToken(issuer, map[string]any{"groups": "staff"}),
	}

	for name, test := range map[string]struct {
		before, after []string
		// want has an entry for each caller that is accepted. All other callers must be rejected.
		want map[string]string
	}{
		"a removed key":         {[]string{app, ops}, []string{ops, typo}, map[string]string{"ops": "no restrictions"}},
		"a removed certificate": {[]string{billing, ops}, []string{ops, "x"}, map[string]string{"ops": "no restrictions"}},
		"the last key":          {[]string{app}, nil, nil},
		"only comments":         {[]string{app}, []string{"#" + app}, nil},
		"a very long line":      {[]string{app, ops}, []string{strings.Repeat("x", 1<<17), ops}, map[string]string{"ops": "no restrictions"}},
		"a new key":             {[]string{billing}, []string{billing, app, "x"}, map[string]string{"billing": "scopes=check"}},
		"its own line":          {[]string{app}, []string{app + " scopes=chek"}, nil},
		"a duplicate":           {[]string{app}, []string{app, app + " scopes=read"}, map[string]string{"app": "scopes=read"}},
		"more rights":           {[]string{app + " scopes=check rate-limit=5"}, []string{app, typo}, map[string]string{"app": "scopes=check rate-limit=5"}},
		"other tenants":         {[]string{app + " tenants=a"}, []string{app + " tenants=b", typo}, nil},
		"other rights": {
			[]string{app + " scopes=check,read tenants=shop-*,a,_iam rate-limit=5 expires-at=2200-01-01"},
			[]string{app + " scopes=check,write tenants=shop-eu*,a* rate-limit=9 expires-at=2100-01-01", typo},
			map[string]string{"app": "scopes=check tenants=a,shop-eu* expires-at=2100-01-01T00:00:00Z rate-limit=5"},
		},
		"a broken claim":   {[]string{intern, staff}, []string{"oidc:groups=intern scopes=chek", staff}, map[string]string{"staff": "scopes=all"}},
		"a removed claim":  {[]string{intern, staff}, []string{staff, typo}, map[string]string{"staff": "scopes=all"}},
		"moved claims":     {[]string{intern, staff}, []string{staff, intern, typo}, map[string]string{"staff": "scopes=all", "intern": "scopes=check"}},
		"an earlier claim": {[]string{staff}, []string{intern, staff, typo}, map[string]string{"staff": "scopes=all"}},
	} {
		file := writeFile(t, test.before...)
		c, err := openCallers(discard, &Config{KeysFile: file, TLSClientCA: "ca", OIDC: OIDCConfig{Issuer: issuer.URL, Audience: "pemba"}})
		if err != nil {
			t.Fatal(err)
		}

		admitted := func() (all map[string]string) {
			for who, token := range tokens {
				if client, err := c.find(t.Context(), token, who); err == nil {
					if all == nil {
						all = map[string]string{}
					}
					all[who] = formatPrivileges(client.Privileges)
				}
			}
			return all
		}
		first := admitted()

		replaceFile(t, file, test.after...)
		c.table.check(true)
		c.table.check(true)
		if diff := cmp.Diff(test.want, admitted()); diff != "" || !c.table.failed.Load() {
			t.Errorf("%s: failed = %v, %s", name, c.table.failed.Load(), diff)
		}

		replaceFile(t, file, test.before...)
		c.table.check(false)
		if diff := cmp.Diff(first, admitted()); diff != "" || c.table.failed.Load() {
			t.Errorf("%s, after the fix: failed = %v, %s", name, c.table.failed.Load(), diff)
		}
	}
}

// Over a series of broken files, an ID token may do only what it could before and what the valid lines allow.
func TestReload_RandomBrokenFilesGrantNothing(t *testing.T) {
	const seed, groups = 1, 4
	random := rand.New(rand.NewPCG(seed, 0))
	f := &keysFile{name: "keys", hasIssuer: true}
	file := func() (text string) {
		for _, group := range random.Perm(groups)[:1+random.IntN(groups)] {
			text += fmt.Sprintf("oidc:groups=%d scopes=%s %s\n", group, []string{"check", "read", "check,read", "all"}[random.IntN(4)],
				[]string{"", "", "tenants=a", "tenants=a*", "tenants=*", "tenants=ab,_iam"}[random.IntN(6)])
		}
		return text
	}
	may := func(table *callerTable, member int, scope authz.Scopes, tenant string) bool {
		i := slices.IndexFunc(table.claims, func(l callerLine) bool { return member>>(l.value[0]-'0')&1 == 1 })
		return i >= 0 && !table.claims[i].isRejected && table.claims[i].privileges.May(scope) && table.claims[i].privileges.MayUse(tenant)
	}
	for round := range 500 {
		before, _ := f.parse([]byte(file()), nil)
		for range 3 {
			text := file()
			valid, _ := f.parse([]byte(text), nil)
			after, _ := f.parse([]byte(text+"typo"), before)
			for member := range 1 << groups {
				for _, scope := range []authz.Scopes{authz.ScopeCheck, authz.ScopeRead, authz.ScopeBackup} {
					for _, tenant := range []string{"a", "ab", "b", "_iam"} {
						if may(after, member, scope, tenant) && !(may(before, member, scope, tenant) && may(valid, member, scope, tenant)) {
							t.Fatalf("seed %d, round %d: groups %04b may %s in %s after\n%s", seed, round, member, scope.Names(), tenant, text)
						}
					}
				}
			}
			before = after
		}
	}
}

// A file that is written in place is empty at first. Signals must not shorten the wait.
func TestReload_WaitsForHalfWrittenFiles(t *testing.T) {
	line := nameAndHash("app", "k")
	for _, half := range []string{"", line} {
		file := writeFile(t, line+" scopes=check\n")
		table, err := loadKeys(discard, &Config{KeysFile: file})
		if err != nil {
			t.Fatal(err)
		}
		before := table.current()
		harness.WriteFile(t, file, half)
		for _, isPeriodic := range []bool{false, false, true, false} {
			table.check(isPeriodic)
			if table.current() != before {
				t.Fatalf("%q was loaded", half)
			}
		}
		table.check(true)
		if table.current() == before {
			t.Errorf("%q is never loaded", half)
		}
	}
}

func TestReload_ReadsAPipeOnce(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	fmt.Fprintln(w, nameAndHash("app", "k"))
	w.Close()
	table, err := loadKeys(discard, &Config{KeysFile: fmt.Sprint("/dev/fd/", r.Fd())})
	if err != nil {
		t.Skip(err) // the system has no /dev/fd
	}
	table.check(true)
	table.check(true)
	if _, ok := table.current().verify("k"); !ok {
		t.Error("the key was revoked")
	}
}

func TestReload_RemovesCAsBesideABrokenCertificate(t *testing.T) {
	ca, other := testcerts.New(t), testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	client, err := loadTLS(discard, cert, key, ca.File)
	if err != nil {
		t.Fatal(err)
	}
	node, err := loadNodeTLS(discard, &ClusterConfig{TLSCert: cert, TLSKey: key, TLSCA: ca.File, TLSNames: []string{"server"}})
	if err != nil {
		t.Fatal(err)
	}
	replaceFile(t, key, "broken")
	if err := os.Rename(other.File, ca.File); err != nil {
		t.Fatal(err)
	}
	client.check(true)
	node.check(true)
	if client.current().checkAcceptsOwnCertificate() == nil || node.current().verifyOwn() == nil || !client.failed.Load() || !node.failed.Load() {
		t.Error("the removed authority is still trusted, or the failure is not reported")
	}
	replaceFile(t, ca.File, "# none")
	client.check(true)
	if c := client.current().config; !c.ClientCAs.Equal(x509.NewCertPool()) || c.ClientAuth != tls.RequireAndVerifyClientCert {
		t.Error("the last authority is still trusted")
	}
}

func TestReload_IsAuditedAndMeasured(t *testing.T) {
	app, ops := nameAndHash("app", "app"), nameAndHash("ops", "ops")
	appLabel, opsLabel := app[:len("app ")+8], ops[:len("ops ")+8]
	file := writeFile(t, app+" scopes=check expires-at=2100-01-01", ops, "")
	s := open(t, Config{KeysFile: file})
	c, start := dial(t, s), time.Now().Unix()

	trail, err := pembav1.NewAuditServiceClient(c.conn).ReadAuditTrail(c.as("ops"), &pembav1.ReadAuditTrailRequest{Follow: true})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(want ...string) {
		t.Helper()
		var got []string
		for len(got) < len(want) {
			page, err := trail.Recv()
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range page.GetRecords() {
				if r.GetKind() == pembav1.AuditRecord_KIND_KEYS_FILE {
					text, _, _ := strings.Cut(r.GetKeysFile().GetMessage(), ", digest")
					got = append(got, text)
				}
			}
		}

		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	}
	expect("loaded, lines: 2")

	const failed = `pemba_reload_failed{files="keys"}`
	series := func(name, key string) string { return fmt.Sprintf("pemba_key_%s_timestamp_seconds{key=%q}", name, key) }
	m := s.metrics(t)
	if unused, ok := m[series("last_use", appLabel)]; !ok || unused != 0 || m[series("last_use", opsLabel)] < float64(start) ||
		m[series("expiry", appLabel)] != 4102444800 || m[failed] != 0 {
		t.Errorf("metrics: %v", m)
	}

	replaceFile(t, file, app+" scopes=read", ops, nameAndHash("new", "app2")+" rate-limit=5")
	s.Reload()
	expect("changed "+appLabel+" (scopes=check expires-at=2100-01-01T00:00:00Z) to "+appLabel+" (scopes=read)",
		"added "+nameAndHash("new", "app2")[:12]+" (scopes=all rate-limit=5)", "loaded, lines: 3")

	c.whoami("app")
	replaceFile(t, file, app+" scopes=read", ops, "new key=pk1_secret")
	s.Reload()
	expect("cannot be loaded completely", "removed "+nameAndHash("new", "app2")[:12]+" (scopes=all rate-limit=5)", "loaded, lines: 2")
	if m := s.metrics(t); m[failed] != 1 || m[series("last_use", appLabel)] < float64(start) {
		t.Errorf("metrics: %v", m)
	}
}
