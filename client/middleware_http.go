package client

import "net/http"

// A Guard is an http.Handler that forwards a request to the next handler only if a check allows it. Create
// one with [Require]. Set its fields before the first request.
type Guard struct {
	// Denied responds if the decision is denied or conditional. The default sends status 403. Use
	// http.NotFoundHandler() to hide from callers which objects exist.
	Denied http.Handler

	// Unauthenticated responds to unknown callers. The default sends status 401.
	Unauthenticated http.Handler

	// Invalid responds if the ID of the object or of the subject is malformed, for example because it
	// contains a space (see [tuple.ValidID]). The default sends status 400.
	Invalid http.Handler

	// Unavailable responds if an error prevents a decision. The error is logged with slog. The default
	// sends status 503.
	Unavailable http.Handler

	checker Checker
	rule    func(*http.Request) (Check, error)
	next    http.Handler
}

// Require returns a handler that authorizes each request before passing it to next. The rule function returns
// the check that a request must pass. Rejected requests go to the handlers in the fields of [Guard].
//
// To report an unauthenticated caller, the rule returns a Subject without an ID. If the rule returns an
// error, the request normally goes to Guard.Unavailable. A *tuple.FieldError about an ID goes to
// Guard.Invalid instead.
//
// The permission can be revoked while the next handler runs. If that handler writes tuples, use
// WriteRequest.IfAllowed.
func Require(c Checker, rule func(*http.Request) (Check, error), next http.Handler) *Guard {
	return &Guard{checker: c, rule: rule, next: next}
}

// ServeHTTP runs the check for r, and either calls the next handler or rejects the request.
func (g *Guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	check, err := g.rule(r)
	respond, status := g.Unavailable, http.StatusServiceUnavailable
	switch admit(r.Context(), g.checker, check, err) {
	case granted:
		g.next.ServeHTTP(w, r)
		return
	case rejected:
		respond, status = g.Denied, http.StatusForbidden
	case invalid:
		respond, status = g.Invalid, http.StatusBadRequest
	case anonymous:
		respond, status = g.Unauthenticated, http.StatusUnauthorized
	}
	if respond != nil {
		respond.ServeHTTP(w, r)
		return
	}
	http.Error(w, http.StatusText(status), status)
}
