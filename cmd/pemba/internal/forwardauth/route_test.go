package forwardauth

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// preamble is the first two lines of a routes file.
const preamble = "original_request: forwarded-headers\nsubject: {type: user, header: X-User}\n"

// hostileRoutes has weak catch-all routes beside strong specific ones.
const hostileRoutes = `routes:
  - {match: "/", public: true}
  - {match: "/admin", object: "site:admin", permission: view}
  - {match: "/settings/", object: "site:settings", permission: view}
  - {match: "/keys/{$}", object: "site:keys", permission: view}
  - {match: "/straße/café", object: "site:street", permission: view}
  - {match: "GET /documents/{id}", object: "document:{id}", permission: view}
  - {match: "GET /documents/{id}/", object: "document:{id}", permission: view}
  - {match: "GET /documents/{id}/acl", object: "document:{id}", permission: delete}
  - {match: "DELETE /documents/{id}", object: "document:{id}", permission: delete}
  - {match: "PUT /drafts/{id}", object: "document:{id}", permission: delete}
  - {match: "PURGE /cache/", object: "site:cache", permission: view}
  - {match: "GET /documents/new", object: "site:new", permission: view}
  - {match: "GET /files/{bucket}/{path...}", object: "document:files/{bucket}/{path}", permission: view}
  - {match: "/twin", object: "site:one", permission: view}
  - {match: "/Twin/{$}", object: "site:two", permission: view}
  - {match: "admin.example.com/", object: "site:host", permission: view}
`

func parse(t testing.TB, text string) *Config {
	t.Helper()
	config, err := Parse("routes.yaml", []byte(text))
	harness.NoError(t, err)
	return config
}

// resolve returns "public", "rejected", or the object and the permission.
func resolve(config *Config, method, host, uri string) string {
	route, object, err := config.Resolve(method, host, uri)
	switch {
	case err != nil:
		return "rejected"
	case route.Public:
		return "public"
	}
	return object.String() + " " + route.Permission
}

func TestResolve_AdmitsOrdinaryRequests(t *testing.T) {
	config := parse(t, preamble+hostileRoutes)
	for request, want := range map[string]string{
		"GET app /":                                   "public",
		"POST app:8080 /About/Us/":                    "public",
		"GET [::1]:80 /administrator":                 "public",
		"GET App. /.well-known/a..b/..c":              "public",
		"M-SEARCH my_app /a%20b":                      "public",
		"GET app /admin":                              "site:admin view",
		"GET app /admin?a=/../%2F;b&c=%&d=é":          "site:admin view",
		"GET app /admin?method=x&payment_method=card": "site:admin view",
		"GET app /admin?q=_method&_methods=1":         "site:admin view",
		"GET app /settings/":                          "site:settings view",
		"GET app /keys/":                              "site:keys view",
		"GET app /stra%C3%9Fe/caf%C3%A9":              "site:street view",
		"HEAD app /documents/Plan":                    "document:Plan view",
		"GET app /documents/plan/":                    "document:plan view",
		"GET app /documents/a+b%40c%7C%C3%A9:1%3F":    "document:a+b@c|é:1? view",
		"GET app /documents/100%25":                   "document:100% view",
		"GET app /documents/plan/acl":                 "document:plan delete",
		"DELETE app /documents/plan":                  "document:plan delete",
		"GET app /documents/new":                      "site:new view",
		"GET app /files/b/c/d.txt":                    "document:files/b/c/d.txt view",
		"GET admin.example.com:443 /admin":            "site:host view",
		"GET admin.example.com /ADMIN/":               "site:host view",
	} {
		parts := strings.Split(request, " ")
		if got := resolve(config, parts[0], parts[1], parts[2]); got != want {
			t.Errorf("%s: got %s, want %s", request, got, want)
		}
	}
}

func TestResolve_RejectsWhatABackendCouldReadDifferently(t *testing.T) {
	config := parse(t, preamble+hostileRoutes)
	var requests [][3]string
	for _, uri := range append(strings.Fields(`
		/x/../admin /x/%2e%2E/admin /x/.%2e/admin /./admin /x/.. /x/... /x/..%20/admin /x/%E2%80%A5/admin /x/..%EF%BC%8Fadmin
		// //admin /x//y /x// /x%2Fy /x%2fy /x\y /x%5Cy /admin;x /x/..;/admin /admin%3Bx
		/%2561dmin /%25%36%31dmin /%25u0061dmin /%u0061dmin /x% /x%2 /x%zz
		/admin%00 /x%0A /x%09 /x%7F /x%C2%85 /x%FF /%C0%AE%C0%AE/admin /x%ED%A0%80 /é
		/admin#x /x?y#z * admin http://app/admin ?x
		/%61dmin /stra%c3%9fe/caf%C3%A9 /?%EF%BC%BF%EF%BD%8Dethod=x
		/ADMIN /admin/ /Admin/ /admin. /admin%20 /%20admin /adm%C4%B1n /adm%C4%B0n /%EF%BD%81dmin /ad%E2%80%8Cmin
		/settings /SETTINGS/x /%C5%BFettings/x /keys /%E2%84%AAeys/ /strasse/caf%C3%A9 /stra%C3%9Fe/cafe%CC%81 /twin /Twin/
		/Documents/plan /documents/plan/ACL /documents/plan/acl/ /documents/NEW /documents/new/
		/documents/* /documents/%2A /documents/a%23viewer /documents/a%20b /files/b /files/b/ /files/b/c/
		/?_method=DELETE /?a=1&_METHOD=x /?a=1;_method=x /?%5Fmethod=x /?%255Fmethod=x /?%u005Fmethod=x /?_method /?.method=x
		/?+_method=x /?_method[]=x /?_method%5B%zz=x /?[_method]=x /?_method%00y=x /?_HttpMethod=x /?X-HTTP-Method-Override=x
		/?__METHOD_OVERRIDE__=x /?__method%5Foverride__=x /?_method_override=x
	`), "", "/a b", "/a\tb", "/?a b", "/documents/"+strings.Repeat("x", 1025)) {
		requests = append(requests, [3]string{"GET", "app", uri})
	}
	for _, method := range []string{"", "get", "Delete", "CONNECT", "GET,DELETE", "GET ", "POST"} {
		requests = append(requests, [3]string{method, "app", "/documents/plan"})
	}
	for _, host := range []string{
		"", "ADMIN.example.com", "admin.example.com.", "Admin.example.com.:80", "admin.example.com..", "admin.example.com:", "admin.example.com:80:80",
		"app,admin.example.com", "app@admin.example.com", "admin.example.com/", "%61dmin.example.com", "ａdmin.example.com", "app\n",
	} {
		requests = append(requests, [3]string{"GET", host, "/"})
	}
	for _, r := range requests {
		if got := resolve(config, r[0], r[1], r[2]); got != "rejected" {
			t.Errorf("%q: got %s, want rejected", r, got)
		}
	}
}

// Express compares literals before it decodes them, so it serves /documents/secret/%70review from the first route.
func TestResolve_MatchesLiteralsOnlyAsBrowsersSendThem(t *testing.T) {
	for _, c := range []struct{ literal, sent, others string }{
		{"preview", "preview", "%70review previe%77"},
		{"@me", "@me", "%40me"},
		{"%40me", "%40me", "@me"},
		{"a%7cb", "a%7Cb", "a|b"},
		{"café", "caf%C3%A9", "caf%c3%a9 %63af%C3%A9"},
		{"caf%c3%a9", "caf%C3%A9", "caf%c3%a9"},
		{"a:b,c=(d)!*'[e]~$&+", "a:b,c=(d)!*'[e]~$&+", "a%3Ab,c=(d)!*'[e]~$&+ a:b,c=%28d%29!*'[e]~$&+ a:b,c=(d)!*'[e]%7E$&+"},
		{"a%20<b>%25", "a%20%3Cb%3E%25", "a%20<b>%25"},
	} {
		config := parse(t, preamble+fmt.Sprintf(`routes:
  - {match: "GET /documents/{id}/{slug}", object: "document:{id}", permission: view}
  - {match: "GET /documents/{id}/%s", public: true}`, c.literal))
		if got := resolve(config, "GET", "app", "/documents/s%65cret/"+c.sent); got != "public" {
			t.Errorf("%s for the literal %s: got %s, want public", c.sent, c.literal, got)
		}
		for other := range strings.FieldsSeq(c.others) {
			if got := resolve(config, "GET", "app", "/documents/secret/"+other); got != "rejected" {
				t.Errorf("%s for the literal %s: got %s, want rejected", other, c.literal, got)
			}
		}
	}
}

func TestResolve_ComparesEveryRequirementOfANearMiss(t *testing.T) {
	const public, user, check = "public: true", "authenticated: true", "object: 'site:a', permission: view"
	// The catch-all has no method, and the other route is GET /me. admits lists which of GET /ME and POST /me pass.
	for _, c := range []struct{ catchAll, me, admits string }{
		{public, public, "GET POST"},
		{public, user, ""},
		{user, user, "GET POST"},
		{user, public, "POST"},
		{user, check, ""},
		{user, user + ", scopes: [a]", ""},
		{user + ", scopes: [a]", user + ", scopes: [a, b]", ""},
		{user + ", scopes: [b, a]", user + ", scopes: [a, b]", "GET POST"},
		{user + ", scopes: [write]", user + ", scopes: [read]", ""},
		{user + ", scopes: [a, b]", user + ", scopes: [a]", "POST"},
		{check, check + ", scopes: [a]", ""},
		{check, "object: 'site:b', permission: view", ""},
		{check, "object: 'site:a', permission: edit", ""},
		{check, user + ", scopes: [a]", ""},
		{check, user, "POST"},
		{check, public, "POST"},
		{check + ", context: {a: time}", check, ""},
		{check + ", context: {a: claim:b}", check + ", context: {a: claim:c}", ""},
		{check + ", context: {a: claim:b}", check + ", context: {a: claim:b}", "GET POST"},
	} {
		config := parse(t, jwtPreamble("https://a", "audience: b")+fmt.Sprintf("routes: [{match: /, %s}, {match: GET /me, %s}]", c.catchAll, c.me))
		for method, uri := range map[string]string{"GET": "/ME", "POST": "/me"} {
			if got := resolve(config, method, "app", uri); (got != "rejected") != strings.Contains(c.admits, method) {
				t.Errorf("%+v: got %q for %s %s", c, got, method, uri)
			}
		}
	}
}

func TestResolve_AdmitsSeparateScopesForReadsAndWrites(t *testing.T) {
	for scopes, isAdmitted := range map[string]bool{"[write]": true, "[api, write]": true, "[api]": false} {
		config := parse(t, jwtPreamble("https://a", "audience: b")+fmt.Sprintf(`routes:
  - {match: "GET /api/", authenticated: true, scopes: [api, read]}
  - {match: "/api/", authenticated: true, scopes: %s}`, scopes))
		if got := resolve(config, "POST", "app", "/api/x"); (got != "rejected") != isAdmitted {
			t.Errorf("with the scopes %s: got %q, want the request to be admitted: %t", scopes, got, isAdmitted)
		}
	}
}

func TestResolve_AdmitsOnlyDeliberateSplitsByMethod(t *testing.T) {
	for _, c := range []struct {
		get, other, uri string
		isSplit         bool
	}{
		{"/d/{id}", "/d/{id}", "/d/a", true},
		{" /d/{id}", "/d/{name}", "/d/a", true},
		{"/d/{path...}", "/d/", "/d/a", true},
		{"/d/{id}", "POST /", "/d/a", true},
		{"/d/{id}", "/", "/d/a", false},
		{"/d/{id}", "/", "/D/a/", false},
		{"/d/{id}", "/d/{id...}", "/d/a", false},
		{"/d/{id}", "/d/{id}/", "/d/a/", false},
		{"/d/{id}", "/d/{id}/{$}", "/d/a/", false},
		{"/d/{id}", "/D/{id}", "/D/a", false},
		{"/d/{id}", "/{kind}/{id}", "/d/a", false},
		{"app/d/{id}", "/d/{id}", "/d/a", false},
	} {
		config := parse(t, preamble+fmt.Sprintf(`routes:
  - {match: "GET %s", object: "site:a", permission: view}
  - {match: "%s", object: "site:a", permission: edit}`, c.get, c.other))
		if got := resolve(config, "POST", "app", c.uri); (got != "rejected") != c.isSplit {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestResolve_AdmitsASplitBesideAWiderGetRoute(t *testing.T) {
	config := parse(t, preamble+`routes:
  - {match: "GET /d/{id}", object: "document:{id}", permission: view}
  - {match: "/d/{id}", object: "document:{id}", permission: edit}
  - {match: "GET /d/{id}/", object: "document:{id}", permission: view}
  - {match: "/d/{id}/", object: "document:{id}", permission: edit}
  - {match: "GET /d/{id}/acl", object: "document:{id}", permission: delete}
  - {match: "GET /d/admin", object: "site:admin", permission: view}`)
	for uri, want := range map[string]string{
		"/d/a": "document:a edit", "/d/a/b": "document:a edit",
		"/d/a/acl": "rejected", "/d/admin": "rejected", "/d/ADMIN": "rejected", "/d/admin/": "rejected",
	} {
		if got := resolve(config, "POST", "app", uri); got != want {
			t.Errorf("POST %s: got %q, want %q", uri, got, want)
		}
	}
}

func TestResolve_LimitsTheLengthOfTheURL(t *testing.T) {
	config := parse(t, preamble+hostileRoutes)
	padding := strings.Repeat("a", maxURL-len("GETapp/?"))
	if got := resolve(config, "GET", "app", "/?"+padding); got != "public" {
		t.Errorf("got %s at the limit, want public", got)
	}
	for i, r := range [][3]string{{"GET", "app", "/?a" + padding}, {"GET", "app", "/aa" + padding}, {"GET", "app.a" + padding, "/"}} {
		if got := resolve(config, r[0], r[1], r[2]); got != "rejected" {
			t.Errorf("request %d: got %s, want rejected", i, got)
		}
	}
}

// newBackend returns a ServeMux with the patterns of config, after rewrite. It responds with the same text as resolve.
func newBackend(config *Config, rewrite func(string) string) *http.ServeMux {
	mux := http.NewServeMux()
	for _, route := range config.Routes {
		method, rest, hasMethod := strings.Cut(route.Match, " ")
		pattern := rewrite(route.Match)
		if hasMethod {
			pattern = method + " " + rewrite(rest)
		}
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			object := strings.NewReplacer("{id}", r.PathValue("id"), "{bucket}", r.PathValue("bucket"), "{path}", r.PathValue("path")).Replace(route.Object)
			if route.Public {
				fmt.Fprint(w, "public")
			} else {
				fmt.Fprint(w, object, " ", route.Permission)
			}
		})
	}
	return mux
}

// served returns what a backend serves, or "" for a redirect or an error.
func served(mux *http.ServeMux, method, host string, u *url.URL) string {
	w := httptest.NewRecorder()
	mux.ServeHTTP(w, &http.Request{Method: method, Host: host, URL: u})
	if w.Code != http.StatusOK {
		return ""
	}
	return w.Body.String()
}

func TestResolve_AgreesWithServeMuxOnRandomRoutes(t *testing.T) {
	seed, _ := harness.Simulation(t)
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	admitted := 0
	for range 300 {
		text, patterns := preamble+"routes:\n", http.NewServeMux()
		for i := range 8 {
			pattern := pick("", "", "GET ", "HEAD ", "POST ") + pick("", "", "", "h") +
				pick("", "/a", "/b", "/{id}") + pick("", "/a", "/{bucket}") + pick("/", "/a", "/{$}", "/{path}", "/{path...}")
			if register(patterns, pattern) == nil {
				text += fmt.Sprintf("  - {match: %q, object: 'site:%d', permission: view}\n", pattern, i)
			}
		}
		config, reversed := parse(t, text), parse(t, text)
		slices.Reverse(reversed.Routes)
		backend := newBackend(config, func(s string) string { return s })
		for range 30 {
			method, host, uri := pick("GET", "HEAD", "POST"), pick("h", "h:1", "i"), pick("", "/a", "/b")+pick("", "/a", "/b")+pick("/", "/a", "/b", "/a/")
			got, want := resolve(config, method, host, uri), served(backend, method, host, &url.URL{Path: uri})
			if other := resolve(reversed, method, host, uri); other != got {
				t.Fatalf("PEMBA_SEED=%d: %s %s%s: got %s in reverse order, want %s, with\n%s", seed, method, host, uri, other, got, text)
			}
			if got == "rejected" {
				continue
			}
			admitted++
			if got != want {
				t.Fatalf("PEMBA_SEED=%d: %s %s%s: got %s, want %s, with\n%s", seed, method, host, uri, got, want, text)
			}
		}
	}
	if admitted < 3000 {
		t.Errorf("PEMBA_SEED=%d: got %d admitted requests, want at least a third", seed, admitted)
	}
}

// FuzzResolve checks that a strict backend and a lenient one both serve what has been checked, with a public
// catch-all and with a checked one. Unless the route names its method, the backends may treat every method as GET,
// and all write methods alike.
func FuzzResolve(f *testing.F) {
	withPublic := newComparison(parse(f, preamble+hostileRoutes))
	withCheck := newComparison(parse(f, preamble+strings.Replace(hostileRoutes, "public: true", "object: 'site:all', permission: view", 1)))
	for _, uri := range []string{"/admin", "/ADMIN/", "/x/%2e%2e/admin", "/documents/Plan/acl?x", "/files/a/b%2Fc", "/documents/a/acl;x", "/%2561dmin"} {
		f.Add("GET", "app", uri)
		f.Add("POST", "app", uri)
		f.Add("DELETE", "Admin.example.com.:80", uri)
	}
	for _, method := range allMethods {
		for _, uri := range []string{"/drafts/a", "/Drafts/a/", "/cache", "/cache/a"} {
			f.Add(method, "app", uri)
		}
	}
	f.Fuzz(func(t *testing.T, method, host, uri string) {
		withPublic(t, method, host, uri)
		withCheck(t, method, host, uri)
	})
}

// newComparison returns a function that compares what config checks for a request with what backends serve.
func newComparison(config *Config) func(t *testing.T, method, host, uri string) {
	strict, lenient := newBackend(config, func(s string) string { return s }), newBackend(config, strings.ToLower)
	return func(t *testing.T, method, host, uri string) {
		route, _, err := config.Resolve(method, host, uri)
		if err != nil {
			return
		}
		checked, methods := resolve(config, method, host, uri), []string{method}
		if route.pattern.method == "" {
			methods = append(methods, confusedWith(method)...)
		}
		u, err := url.ParseRequestURI(uri)
		harness.NoError(t, err)
		again := u.Path
		if twice, err := url.PathUnescape(again); err == nil {
			again = twice
		}
		again, _, _ = strings.Cut(strings.ReplaceAll(again, `\`, "/"), ";")
		foldedHost := strings.TrimSuffix(strings.Split(strings.ToLower(host), ":")[0], ".")
		for _, readAs := range methods {
			if got := served(strict, readAs, host, u); got != checked && got != "" {
				t.Errorf("%s %s %s as %s: got %q from ServeMux, want %q", method, host, uri, readAs, got, checked)
			}
			got := served(lenient, strings.ToUpper(readAs), foldedHost, &url.URL{Path: path.Clean(strings.ToLower(again))})
			// The case of an ID is a stated limit.
			if got != strings.ToLower(checked) && got != "" {
				t.Errorf("%s %s %s as %s: got %q from a lenient backend, want %q", method, host, uri, readAs, got, checked)
			}
		}
	}
}
