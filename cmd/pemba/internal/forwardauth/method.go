package forwardauth

import (
	"net/http"
	"slices"
)

// This file keeps a client from skipping a route by changing the method. The rule is:
//
//  1. A backend may serve any method as GET, as many file servers do. It may also serve any write method as any other,
//     as Rails does with PUT and PATCH. The routes that a request would match with those methods are its siblings.
//  2. A request is rejected if its own route lacks the check, the sign-in or the scopes of a sibling.
//  3. A deliberate split by method is exempt. In a split, the request's route either names its method, or has the
//     sibling's URL pattern and a requirement of its own, as "/api/" with the scope write does beside "GET /api/"
//     with the scope read.

// isWriteMethod reports whether a method may change data. Unknown methods count as writes.
func isWriteMethod(method string) bool {
	return method != http.MethodGet && method != http.MethodHead && method != http.MethodOptions
}

// mayBeServedAs reports whether a backend could treat the method that a client sent as the other method.
func mayBeServedAs(sent, other string) bool {
	return other == http.MethodGet || (isWriteMethod(sent) && isWriteMethod(other))
}

// skippedSibling returns a sibling whose requirements req would skip if r admitted it, or nil if there is none.
func (r *Route) skippedSibling(siblings []*Route, req *request) *Route {
	for _, sibling := range siblings {
		// A sibling with the URL pattern of r hides wider routes for its own method, as "GET /d/{id}" hides
		// "GET /d/{id}/" for the path /d/a.
		isHidden := slices.ContainsFunc(siblings, func(other *Route) bool {
			p := &other.pattern
			return p.method == sibling.pattern.method && p.hasSameURLs(&r.pattern) && p.isMoreSpecific(&sibling.pattern)
		})
		if isHidden || r.isSplitFrom(sibling) {
			continue
		}

		if r.mayRequireLessThan(sibling) && r.conflictsWith(sibling, req) {
			return sibling
		}
	}
	return nil
}

// isSplitFrom reports whether r and sibling are a deliberate split by method.
func (r *Route) isSplitFrom(sibling *Route) bool {
	if r.pattern.method != "" {
		return true
	}

	hasOwnScope := !sibling.hasCheck() && r.missingScopes(sibling.Scopes) != nil
	return (r.hasCheck() || hasOwnScope) && r.pattern.hasSameURLs(&sibling.pattern)
}

// mayRequireLessThan reports whether sibling has a check, or requires a sign-in or a scope that r does not.
func (r *Route) mayRequireLessThan(sibling *Route) bool {
	if sibling.Authenticated {
		return r.Public || sibling.missingScopes(r.Scopes) != nil
	}
	return sibling.hasCheck()
}
