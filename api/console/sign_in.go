package console

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"strings"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	signInPath = Path + "sign-in"
	// maxCodeBytes limits the size of the form in which the browser posts an authorization code.
	maxCodeBytes = 16 << 10
	// Unauthenticated clients can cause sign-in failures, so logging is limited. At most maxLoggedFailures
	// failures are logged per second, and each error text is truncated to maxLoggedError bytes.
	maxLoggedFailures = 1
	maxLoggedError    = 1 << 10
)

// SignIn lets people sign in to the console's tuple and schema pages through the server's identity provider.
// The browser receives an ID token, which it sends in place of an API key. The node keeps no session.
//
// The node redeems the authorization code on the browser's behalf, so that the pages never connect to another
// host.
type SignIn struct {
	// Issuer is the identity provider's URL. Verifier makes the requests to the provider.
	Issuer   string
	Verifier *oidc.Verifier
	// Client is the console's OAuth client. Its ID is also the audience that ID tokens must have.
	Client oidc.Client
	Log    *slog.Logger

	redemptions authz.RedemptionLimits
	// failures limits the rate of log lines.
	failures authz.Privileges
}

// Register adds the sign-in routes to server, which must also serve the console.
func (s *SignIn) Register(server *guard.Server) {
	s.failures.Rate = authz.NewRateLimit(maxLoggedFailures)
	rule := guard.Rule{Kind: guard.KindWrite, Auth: guard.AuthLogin, MaxRequestBytes: maxCodeBytes}
	server.Handle(
		guard.Handler{Pattern: "GET " + signInPath, Rule: rule, Handler: serveJSON(s.describe)},
		guard.Handler{Pattern: "POST " + signInPath, Rule: rule, Body: guard.BodyOther, Handler: serveJSON(s.redeem)},
	)
}

// serveJSON adapts a function to an HTTP handler that sends the function's result as JSON, with caching
// disabled.
func serveJSON(respond func(context.Context) (map[string]any, *authz.Error)) http.Handler {
	return withSecurityHeaders(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		response, err := respond(r.Context())
		if err != nil {
			guard.WriteError(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response) // fails only if the client is gone
	})
}

// describe returns what a browser needs to begin a sign-in.
func (s *SignIn) describe(ctx context.Context) (map[string]any, *authz.Error) {
	m, err := s.Verifier.Metadata(ctx, s.Issuer)
	if err != nil {
		return nil, s.failure(err, apierr.IssuerUnavailable, "the server cannot read the configuration of the identity provider")
	}
	return map[string]any{"authorizationEndpoint": m.AuthURL, "clientId": s.Client.ID, "scopes": m.DefaultScopes()}, nil
}

// redeem exchanges the authorization code in the request's form for an ID token. The browser must have set
// the nonce to its PKCE code challenge when it started the sign-in.
func (s *SignIn) redeem(ctx context.Context) (map[string]any, *authz.Error) {
	form, err := url.ParseQuery(string(guard.Body(ctx)))
	code := oidc.Code{Value: form.Get("code"), Verifier: form.Get("code_verifier"), RedirectURI: form.Get("redirect_uri"), Issuer: form.Get("iss")}
	if err != nil || code.Value == "" || code.Verifier == "" || !strings.HasSuffix(code.RedirectURI, Path+"callback/"+serverCallback) {
		return nil, &authz.Error{
			Reason:  apierr.InvalidField,
			Message: "this is not a sign-in to the console",
			Fix:     "send a form with code, code_verifier and the console's redirect_uri",
		}
	}
	if err := s.redemptions.Admit(guard.CallerOf(ctx).Address, s.Issuer); err != nil {
		return nil, guard.DomainError(err)
	}
	token, _, err := s.Verifier.Redeem(ctx, s.Issuer, s.Client, code)
	if err != nil {
		return nil, s.failure(err, apierr.InvalidIDToken, "the identity provider has not accepted the code")
	}
	claims, err := s.Verifier.Verify(ctx, s.Issuer, []string{s.Client.ID}, token)
	if err == nil {
		err = claims.CheckNonce(code.Verifier)
	}
	if err != nil {
		return nil, s.failure(err, apierr.InvalidIDToken, "the identity provider's ID token is not valid for this sign-in")
	}
	return map[string]any{"idToken": token}, nil
}

// failure logs the cause of a failed sign-in and returns an error for the client. The error omits the cause,
// because the client is not authenticated.
func (s *SignIn) failure(cause error, reason apierr.Reason, message string) *authz.Error {
	if s.failures.Admit() == nil {
		s.Log.Info("console sign-in failed", "error", excerpt.Truncate(cause.Error(), maxLoggedError))
	}
	return &authz.Error{Reason: reason, Message: message, Fix: "try again; the server's log has the cause"}
}
