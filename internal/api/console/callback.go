package console

import (
	"net/http"
	"net/url"

	"github.com/pemba-authz/pemba/internal/api/guard"
)

// callback is the redirect URI of identity providers, with the ID of a federation or "users". It
// passes the authorization response on to the pages, which compare it with their request.
var callback = guard.Handler{
	Pattern: "GET " + Path + "callback/{federation}", Rule: guard.PublicRoute,
	Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "../#/iam/callback/"+url.PathEscape(r.PathValue("federation"))+"?"+r.URL.Query().Encode())
		w.Header().Set("Referrer-Policy", "no-referrer")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(http.StatusFound)
	}),
}
