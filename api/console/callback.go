package console

import (
	"net/http"
	"net/url"

	"github.com/pemba-authz/pemba/api/guard"
)

// serverCallback is the last path element of the redirect URI for sign-ins at the server's own identity
// provider. See SignIn.
const serverCallback = "server"

// callback handles the OAuth redirect URI, to which an identity provider returns the browser after sign-in.
// It redirects to the console with the provider's response in the URL fragment, where the console's script
// validates it.
//
// The last path element identifies the provider. It is serverCallback, the ID of an IAM federation, or
// "users" for IAM user accounts.
var callback = guard.Handler{
	Pattern: "GET " + Path + "callback/{federation}",
	Rule:    guard.PublicRoute,
	Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("federation")
		page := "iam/callback/" + url.PathEscape(name)
		if name == serverCallback {
			page = "callback"
		}
		w.Header().Set("Location", "../#/"+page+"?"+r.URL.Query().Encode())
		w.Header().Set("Referrer-Policy", "no-referrer")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(http.StatusFound)
	}),
}
