package forwardauth

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

var (
	readMethods  = []string{"GET", "HEAD", "OPTIONS"}
	writeMethods = []string{"POST", "PUT", "PATCH", "DELETE", "TRACE", "PURGE", "MADE-UP"}
	allMethods   = slices.Concat(readMethods, writeMethods)
)

// confusedWith returns the methods as which a careless backend serves a method.
func confusedWith(method string) []string {
	if slices.Contains(readMethods, method) {
		return []string{"GET"}
	}
	return append([]string{"GET"}, writeMethods...)
}

// parseRoutes parses routes in a short form, such as "PUT /a=edit, /=public".
func parseRoutes(t *testing.T, routes string) *Config {
	t.Helper()
	requirements := map[string]string{
		"public": "public: true",
		"user":   "authenticated: true",
		"read":   "authenticated: true, scopes: [read]",
		"write":  "authenticated: true, scopes: [write]",
		"view":   "object: 'site:a', permission: view",
		"edit":   "object: 'site:a', permission: edit",
	}

	text := jwtPreamble("https://a", "audience: b") + "routes:\n"
	for route := range strings.SplitSeq(routes, ", ") {
		match, name, _ := strings.Cut(route, "=")
		text += fmt.Sprintf("  - {match: %q, %s}\n", match, requirements[name])
	}
	return parse(t, text)
}

func TestResolve_LetsNoMethodSkipAnotherRoute(t *testing.T) {
	const reads = "GET HEAD OPTIONS"
	all := strings.Join(allMethods, " ")

	// Each value lists the methods that find a route for the path /a.
	for routes, want := range map[string]string{
		"PUT /{id}=edit, /=public":                  reads + " PUT",
		"PUT /{id}=edit, /=view":                    reads + " PUT",
		"PUT /{id}=edit, /=edit":                    all,
		"PUT /{id}=edit, /=public, POST /a=public":  reads + " POST PUT",
		"PUT /A/=edit, /=public":                    reads,
		"PUT /b=edit, /=public":                     all,
		"MADE-UP /a=user, /a=public":                reads + " MADE-UP",
		"POST /a=write, /=read":                     reads + " POST",
		"POST /a=write, /a=read":                    all,
		"POST /a=public, /=view":                    all,
		"DELETE /a=edit, /a=view":                   all,
		"PUT /a=edit, /a=view, PUT /a/=edit":        all,
		"PUT /a=edit, /a=public, POST /a=public":    reads + " POST PUT",
		"PUT /a/=edit, /a=public, POST /a=public":   reads + " POST",
		"HEAD /a=view, OPTIONS /a=view, /=public":   all,
		"GET /a=view, HEAD /a=public, /a=public":    "GET HEAD",
		"GET /a=view, OPTIONS /a=public, /a=public": reads,
	} {
		config := parseRoutes(t, routes)
		admitted := slices.DeleteFunc(slices.Clone(allMethods), func(method string) bool {
			return resolve(config, method, "app", "/a") == "rejected"
		})
		if got := strings.Join(admitted, " "); got != want {
			t.Errorf("%s: got %s, want %s", routes, got, want)
		}
	}
}

func TestResolve_SaysThatAnotherMethodNeedsItsOwnRoute(t *testing.T) {
	_, _, err := parseRoutes(t, "PUT /{id}=edit, /=public").Resolve("POST", "app", "/login")
	for _, want := range []string{`"PUT /{id}"`, "its own route that names the method POST"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

// $PEMBA_SIM sets how long the test runs.
func TestResolve_KeepsTheMethodRuleOnRandomRoutes(t *testing.T) {
	seed, duration := harness.Simulation(t)
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }

	for i, end := 0, time.Now().Add(duration); i < 300 || time.Now().Before(end); i++ {
		var routes []string
		backend := http.NewServeMux()
		for range 2 + random.IntN(12) {
			pattern := pick("", pick(readMethods...)+" ", pick(writeMethods...)+" ") + pick("", "", "", "", "h") +
				pick("", "", "", "/a", "/{id}") + pick("/", "/", "/a", "/a", "/{$}", "/{name}")
			if register(backend, pattern) == nil {
				routes = append(routes, pattern+"="+pick("public", "public", "user", "read", "write", "view", "edit"))
			}
		}
		config := parseRoutes(t, strings.Join(routes, ", "))

		for _, uri := range []string{"/", "/a", "/A", "/b", "/a/", "/a/a", "/b/A/"} {
			host := pick("h", "i")
			for _, method := range allMethods {
				problems := slices.Concat(findLeaks(config, backend, method, host, uri), findSideEffects(config, method, host, uri))
				if len(problems) > 0 {
					t.Fatalf("PEMBA_SEED=%d: %s %s%s with the routes %q: %s", seed, method, host, uri, routes, problems)
				}
			}
		}
	}
}

// findLeaks describes how a careless backend could serve an admitted request from a route that requires more.
func findLeaks(config *Config, backend *http.ServeMux, method, host, uri string) (problems []string) {
	checked, _, err := config.Resolve(method, host, uri)
	if err != nil || checked.pattern.method != "" {
		return nil
	}

	for _, readAs := range confusedWith(method) {
		for _, name := range []string{uri, path.Clean(strings.ToLower(uri))} {
			handler, match := backend.Handler(&http.Request{Method: readAs, Host: host, URL: &url.URL{Path: name}})
			// The handler of a redirect has another type.
			if _, isRoute := handler.(http.HandlerFunc); !isRoute || match == "" {
				continue
			}
			served := config.Routes[slices.IndexFunc(config.Routes, func(r *Route) bool { return r.Match == match })]

			// Without its trailing slash, a path may fall to a wider route. The more specific route decides then.
			if checked.pattern.isMoreSpecific(&served.pattern) || (name != uri && hasRoute(config, readAs+" "+checked.Match)) {
				continue
			}

			hasOwnRequirement := checked.Permission != "" || (served.Permission == "" && checked.Scopes != nil)
			isSplit := hasOwnRequirement && served.Match == readAs+" "+checked.Match
			if !isSplit && !requiresAsMuch(checked, served) {
				problems = append(problems, fmt.Sprintf("got the route %q, want a rejection because of %q", checked.Match, served.Match))
			}
		}
	}
	return problems
}

func hasRoute(config *Config, match string) bool {
	return slices.ContainsFunc(config.Routes, func(r *Route) bool { return r.Match == match })
}

// requiresAsMuch reports whether everybody who passes checked also passes served. Both come from parseRoutes.
func requiresAsMuch(checked, served *Route) bool {
	hasSignIn := served.Public || !checked.Public
	hasScopes := served.Scopes == nil || slices.Equal(checked.Scopes, served.Scopes)
	hasCheck := served.Permission == "" || checked.Permission == served.Permission
	return hasSignIn && hasScopes && hasCheck
}

// findSideEffects removes the routes for all other methods but GET, and compares the results. Those routes must never
// admit a request. They may only reject a write whose route has no method, and only to protect a write route.
func findSideEffects(config *Config, method, host, uri string) []string {
	request := harness.Must(parseRequest(method, host, uri))
	fewer := &Config{}
	isProtected := false
	for _, route := range config.Routes {
		if slices.Contains([]string{"", "GET", method}, route.pattern.method) {
			fewer.Routes = append(fewer.Routes, route)
			continue
		}
		if matches, _ := route.pattern.matchesURL(request); matches && !route.Public && slices.Contains(writeMethods, route.pattern.method) {
			isProtected = true
		}
	}

	// A rejected request has no route.
	got, _, _ := config.match(request)
	want, _, _ := fewer.match(request)
	if got == want || (got == nil && isProtected && want.pattern.method == "" && slices.Contains(writeMethods, method)) {
		return nil
	}
	return []string{fmt.Sprintf("got the route %+v, want %+v as without the routes for other methods", got, want)}
}
