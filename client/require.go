package client

import "net/http"

// A Guard is an http.Handler that passes a request on only if a check allows it. Require
// returns one. Set its fields before the first request.
type Guard struct {
	// Denied responds if the decision is denied or conditional. Default status 403.
	// http.NotFoundHandler() does not tell callers which objects exist.
	Denied http.Handler

	// Unauthenticated responds to unknown callers. Default status 401.
	Unauthenticated http.Handler

	// Invalid responds if the ID of the object or of the subject cannot exist, such as one with
	// a space; see tuple.ValidID. Default status 400.
	Invalid http.Handler

	// Unavailable responds if there is no decision. The error is logged with slog. Default
	// status 503.
	Unavailable http.Handler

	checker Checker
	rule    func(*http.Request) (CheckRequest, error)
	next    http.Handler
}

// Require returns a handler that calls next only if access is allowed. rule returns the check
// that a request needs. If its Subject has no ID, the caller is unknown. If rule returns an
// error, there is no decision, unless it is package tuple's error about an ID; see Guard.Invalid.
func Require(c Checker, rule func(*http.Request) (CheckRequest, error), next http.Handler) *Guard {
	return &Guard{checker: c, rule: rule, next: next}
}

func (g *Guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	check, err := g.rule(r)
	respond, status := g.Unavailable, http.StatusServiceUnavailable
	switch admit(r.Context(), g.checker, check, err) {
	case granted:
		g.next.ServeHTTP(w, r)
		return
	case refused:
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
