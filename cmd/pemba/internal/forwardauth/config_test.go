package forwardauth

import (
	"strings"
	"testing"
)

func TestParse_ReportsMistakesWithTheirLine(t *testing.T) {
	const routes = "routes:\n  - {match: 'GET /a/{id}', public: true}\n"
	withRoute := func(route string) string { return preamble + routes + "  - " + route + "\n" }
	withObject := func(object string) string {
		return withRoute("{match: '/b/{a}/{b}', permission: view, object: '" + object + "'}")
	}
	withSubject := func(subject string) string {
		return "original_request: request-line\nsubject: " + subject + "\n" + routes
	}

	for _, c := range [][2]string{
		{"", ":1: the file is empty"},
		{preamble, ":1: the file has no routes"},
		{preamble + "routes: [\n", ":3: did not find"},
		{preamble + routes + "---\n" + routes, ":5: the file has more than one"},
		{preamble + routes + routes, `:5: mapping key "routes" already defined`},
		{preamble + routes + "fail_open: true\n", ":5: field fail_open not found"},
		{"subject: {type: user, header: X-User}\n" + routes, ":1: set original_request"},
		{withSubject("{header: X-User}"), ":2: subject needs a valid type"},
		{withSubject("{type: 'group#member', header: X-User}"), ":2: subject needs a valid type"},
		{withSubject("{type: user}"), ":2: subject needs either"},
		{withSubject("{type: user, header: X-User, jwt: {issuer: 'https://a', audience: b}}"), ":2: subject needs either"},
		{withSubject("{type: user, header: X_User}"), ":2: subject.header"},
		{withSubject("{type: user, jwt: {issuer: 'https://a'}}"), ":2: subject.jwt needs"},
		{withSubject("{type: user, jwt: {issuer: 'http://10.0.0.1', audience: b}}"), ":2: subject.jwt.issuer"},
		{withSubject("{type: user, jwt: {issuer: 'https://a', audience: b, client_ids: []}}"), ":2: a value is empty"},
		{withSubject("{type: user, jwt: {issuer: 'https://a', audience: b, client_ids: null}}"), ":2: a value is empty"},
		{withSubject("{type: user, jwt: {issuer: shop, audience: b}}"), `:2: subject.jwt.issuer "shop": expected an https URL; if the issuer has no such URL`},
		{withSubject("{type: user, jwt: {issuer: shop, audience: b, jwks_url: 'https://u:secret@a/keys'}}"), `:2: jwks_url: remove the user name and password`},
		{withSubject("{type: user, jwt: {issuer: shop, audience: b, jwks_url: 'http://a/keys'}}"), `:2: jwks_url "http://a/keys": expected an https URL; if nobody`},
		{withSubject("{type: user, jwt: {issuer: shop, audience: b, jwks_url: 'file:///keys', allow_plaintext: true}}"), ":2: jwks_url"},
		{withSubject("{type: user, jwt: {audience: b, jwks_url: 'https://a/keys'}}"), ":2: subject.jwt needs"},
		{withSubject("{type: user, jwt: {issuer: 'https://a', client_ids: [b]}}"), ":2: subject.jwt needs"},
		{withSubject("{type: user, jwt: {issuer: 'https://a', audience: b, allow_missing_audience: true}}"), ":2: subject.jwt.allow_missing_audience needs"},
		{withSubject("{type: user, jwt: {issuer: 'https://a', audience: b, subject_claim: claim:oid}}"), ":2: subject.jwt.subject_claim"},
		{withRoute(""), ":5: a value is empty"},
		{withRoute("{public: true}"), ":5: the route has no match"},
		{withRoute("{match: /b}"), ":5: the route needs an object"},
		{withRoute("{match: /b, public: false, object: 'a:b'}"), ":5: the route needs an object"},
		{withRoute("{match: /b, public: true, permission: view}"), ":5: a route with public: true or"},
		{withRoute("{match: /b, public: true, context: {now: time}}"), ":5: a route with public: true or"},
		{withRoute("{match: /b, authenticated: true, object: 'a:b', permission: c}"), ":5: a route with public: true or"},
		{withRoute("{match: /b, public: true, authenticated: true}"), ":5: a public route cannot"},
		{withRoute("{match: /b, public: true, scopes: [a]}"), ":5: a public route cannot"},
		{withRoute("{match: /b, scopes: [a]}"), ":5: the route needs an object"},
		{withRoute("{match: /b, authenticated: true, scopes: []}"), ":5: a value is empty"},
		{withRoute("{match: /b, authenticated: true, scopes: [a b]}"), `:5: scope "a b"`},
		{withRoute("{match: /b, authenticated: true, scopes: [a]}"), ":5: scopes and claims come from a token"},
		{withRoute("{match: /b, object: 'a:b', permission: c, context: {d: claim:e}}"), ":5: scopes and claims come from a token"},
		{withRoute("{match: /b, object: 'a:b', permission: c, context: {d: e}}"), `:5: context d: "e": expected time or claim:NAME`},
		{withRoute("{match: /b, object: 'a:b', permission: c, context: {d: 'claim: e'}}"), ":5: context d"},
		{withRoute("{match: /b, object: 'a:b', permission: c, context: {'claim:e': time}}"), `:5: context "claim:e"`},
		{withRoute("{match: /b, object: 'a:b', permission: c, context: {now: time}}"), ""},
		{withRoute("{match: /b, object: 'a:b', permission: c, consistency: fresh}"), ":5: consistency"},
		{withRoute("{match: '/b/{', public: true}"), `:5: match "/b/{": parsing`},
		{withRoute("{match: 'GET /a/{x}', public: true}"), `:5: match "GET /a/{x}": GET /a/{x} matches the same requests as GET /a/{id}`},
		{withRoute("{match: 'get /b', public: true}"), `:5: match "get /b": the method`},
		{withRoute("{match: 'Host/b', public: true}"), `:5: match "Host/b": the host`},
		{withRoute("{match: 'host:80/b', public: true}"), `:5: match "host:80/b": the host`},
		{withRoute("{match: '/b//c', public: true}"), `:5: match "/b//c": the path`},
		{withRoute("{match: '/b...}', public: true}"), ""},
		{withObject("document"), ":5: object.id"},
		{withObject("document:*"), ":5: object.id"},
		{withObject("document:{a}#viewer"), ":5: object.id"},
		{withObject("{a}:{b}"), ":5: object.type"},
		{withObject("document:{c}"), ":5: object"},
		{withObject("document:{}"), ":5: object"},
		{withObject("document:{a}-{b}"), ":5: object"},
		{withObject("document:{a}{b}"), ":5: object"},
	} {
		config, err := Parse("routes.yaml", []byte(c[0]))
		if c[1] == "" {
			if err != nil || config.Routes[1].pattern.isSubtree {
				t.Errorf("got the error %v or a subtree, want a literal, for\n%s", err, c[0])
			}
		} else if err == nil || !strings.HasPrefix(err.Error(), "routes.yaml"+c[1]) {
			t.Errorf("got the error %v, want routes.yaml%s, for\n%s", err, c[1], c[0])
		}
	}
}
