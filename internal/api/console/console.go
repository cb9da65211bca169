// Package console serves the web console: static pages that call the public APIs from the
// browser. It decides nothing and has no rights of its own.
package console

import (
	"net/http"

	"github.com/pemba-authz/pemba/internal/api/guard"
)

// Path is the path of the console on the client port.
const Path = "/console/"

// contentSecurityPolicy lets pages use only what this server serves, and no inline code. No page may frame them.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// Register adds the console to a server. The pages need no key, what they ask does.
func Register(to *guard.Server) {
	to.Handle(guard.Handler{Pattern: "GET " + Path, Rule: guard.PublicRoute, Handler: withSecurityHeaders(serveBundle)})
	to.Handle(callback)
	for _, pattern := range []string{"GET /{$}", "GET /console"} {
		to.Handle(guard.Handler{Pattern: pattern, Rule: guard.PublicRoute, Handler: http.HandlerFunc(redirect)})
	}
}

// redirect leads to the console. The URL is relative, because a proxy may serve the node under a path;
// http.Redirect would make it absolute.
func redirect(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Location", "."+Path)
	w.WriteHeader(http.StatusFound)
}

// withSecurityHeaders adds the headers that protect the pages.
func withSecurityHeaders(serve http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-cache") // another version may answer the next request
		serve(w, r)
	})
}
