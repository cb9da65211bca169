package iam

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// These are the grant types and token types of token requests (RFC 6749 and RFC 8693).
const (
	grantExchange = "urn:ietf:params:oauth:grant-type:token-exchange"
	grantRefresh  = "refresh_token"
	grantCode     = "authorization_code"
	typeIDToken   = "urn:ietf:params:oauth:token-type:id_token"
	typeJWT       = "urn:ietf:params:oauth:token-type:jwt"
	typeAccess    = "urn:ietf:params:oauth:token-type:access_token"
)

// maxTokenRequest limits the body of a token request, in bytes. It is large enough for an ID token of 128 KiB
// and an access token of the same size.
const maxTokenRequest = 272 << 10

// maxLogged limits how many bytes of a rejection's error text are logged. The text may quote input from an
// unauthenticated client.
const maxLogged = 1 << 10

// tokenReply is a response of the token endpoint (RFC 6749, 5.1; RFC 8693, 2.2.1).
type tokenReply struct {
	AccessToken     string `json:"access_token"`
	IssuedTokenType string `json:"issued_token_type,omitempty"`
	TokenType       string `json:"token_type"`
	ExpiresIn       int64  `json:"expires_in"` // seconds
	RefreshToken    string `json:"refresh_token,omitempty"`
}

// oauthError is an error of the token endpoint (RFC 6749, 5.2).
type oauthError struct {
	status      int
	Code        string `json:"error"`
	Description string `json:"error_description,omitempty"`
}

func (e *oauthError) Error() string { return e.Code + ": " + e.Description }

func badRequest(code, description string) *oauthError {
	return &oauthError{status: http.StatusBadRequest, Code: code, Description: description}
}

// These are the OAuth error codes for requests that the client has to correct.
const (
	invalidRequest = "invalid_request"
	invalidGrant   = "invalid_grant"
	invalidTarget  = "invalid_target" // RFC 8693
)

// TokenHandler returns the handler of POST /oauth/token: it exchanges ID tokens, refresh
// tokens and authorization codes for IAM tokens. Callers need no other authentication.
func TokenHandler(c Config) guard.Handler {
	ic := newInterceptor(c)
	ic.rejections = &authz.Privileges{Rate: authz.NewRateLimit(maxLoggedRejections)}
	return guard.Handler{
		Pattern: "POST /oauth/token",
		Handler: http.HandlerFunc(ic.serveToken),
		Body:    guard.BodyOther,
		Reject:  rejectToken,
		Rule:    guard.Rule{Kind: guard.KindWrite, Auth: guard.AuthLogin, MaxRequestBytes: maxTokenRequest},
	}
}

// serveToken handles a request to the token endpoint. It reports rejected requests to the log and the audit
// trail.
func (ic *interceptor) serveToken(w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	call := readMetadata(ctx).call
	// The credentials are in the body, so the authorization and consistency headers are ignored.
	call.Token = ""
	call.Stale = false
	reply, err := ic.token(r, &call)
	if err != nil {
		e := tokenError(err)
		if rejected := rejectedLogin(err, e); rejected != nil {
			ic.iam.DescribeRejection(ctx, &call, rejected)
			guard.SetError(w, rejected)
		}
		if e.status == http.StatusInternalServerError {
			ic.log.Error("request failed", "method", r.URL.Path, "request", call.RequestID, "error", err, "cause", guard.RootCause(err))
		} else if ic.rejections.Admit() == nil {
			ic.log.Info("token request rejected", "request", call.RequestID, "address", call.Address,
				"error", excerpt.Truncate(err.Error(), maxLogged), "cause", excerpt.Truncate(guard.RootCause(err).Error(), maxLogged))
		}
		writeToken(w, e.status, e)
		return
	}
	if call.Seen != "" {
		w.Header().Set(tokenHeader, call.Seen)
	}
	writeToken(w, http.StatusOK, reply)
}

// rejectedLogin returns the error to record in the audit trail when an ID token, refresh token or
// authorization code is rejected. For other errors, it returns nil. The result has the same message that the
// client received, so the audit trail reveals nothing more.
func rejectedLogin(err error, response *oauthError) *authz.Error {
	rejected := &authz.Error{Message: response.Description}
	var (
		grant *grantError
		token *core.IDTokenError
		code  *core.CodeError
	)
	switch {
	case errors.As(err, &grant):
		e := guard.DomainError(grant)
		rejected.Reason, rejected.Detail = e.Reason, e.Detail
	case errors.As(err, &token):
		rejected.Reason = apierr.InvalidIDToken
	case errors.As(err, &code):
		rejected.Reason = apierr.InvalidCredentials
		rejected.Detail = apierr.Case("invalid_authorization_code")
	default:
		return nil
	}
	return rejected
}

func writeToken(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client is gone
}

// rejectToken writes an OAuth error for a request that package guard has rejected.
func rejectToken(w http.ResponseWriter, err *authz.Error) {
	e := tokenError(err)
	writeToken(w, e.status, e)
}

// token parses a token request and issues an IAM token according to the request's grant type.
func (ic *interceptor) token(r *http.Request, call *core.Call) (*tokenReply, error) {
	form, err := tokenForm(r)
	if err != nil {
		return nil, err
	}

	reply := &tokenReply{TokenType: "Bearer"}
	var session *core.Session
	switch grant := form.Get("grant_type"); grant {
	case grantExchange:
		if err := checkExchange(form); err != nil {
			return nil, err
		}
		reply.IssuedTokenType = typeAccess
		call.AccessToken = form.Get("access_token")
		session, err = ic.iam.Exchange(r.Context(), call, form.Get("audience"), form.Get("subject_token"))
	case grantRefresh:
		if !form.Has("refresh_token") {
			return nil, badRequest(invalidRequest, "refresh_token is missing")
		}
		session, err = ic.iam.Refresh(r.Context(), call, form.Get("refresh_token"))
		if isUnauthenticated(err) {
			return nil, &grantError{err}
		}
	case grantCode:
		code := core.Code{Value: form.Get("code"), Verifier: form.Get("code_verifier"), RedirectURI: form.Get("redirect_uri"), Issuer: form.Get("iss")}
		if err := checkCode(code); err != nil {
			return nil, err
		}
		session, err = ic.iam.Redeem(r.Context(), call, form.Get("audience"), code)
	case "":
		return nil, badRequest(invalidRequest, "grant_type is missing")
	default:
		return nil, badRequest("unsupported_grant_type", "use "+grantExchange+", "+grantRefresh+" or "+grantCode)
	}
	if err != nil {
		return nil, err
	}

	reply.AccessToken = session.Token
	reply.RefreshToken = session.RefreshToken
	reply.ExpiresIn = max(0, session.ExpiresIn)
	return reply, nil
}

// tokenForm parses the form in the body of r. As RFC 6749 requires, it rejects repeated parameters
// and treats empty parameters as omitted.
func tokenForm(r *http.Request) (url.Values, error) {
	body, err := io.ReadAll(r.Body) // package guard has already buffered the body and limited its size
	if err != nil {
		return nil, err
	}
	form, err := url.ParseQuery(string(body))
	if err != nil {
		return nil, badRequest(invalidRequest, "the body is not application/x-www-form-urlencoded")
	}
	for name, values := range form {
		if len(values) > 1 {
			return nil, badRequest(invalidRequest, "a parameter is repeated: "+shorten(name))
		}
		if values[0] == "" {
			delete(form, name)
		}
	}
	return form, nil
}

// checkExchange returns an error unless form asks to exchange an ID token for an IAM token. No other
// kind of token exchange is supported.
func checkExchange(form url.Values) error {
	switch {
	case !form.Has("subject_token"):
		return badRequest(invalidRequest, "subject_token is missing")
	case form.Get("subject_token_type") != typeIDToken && form.Get("subject_token_type") != typeJWT:
		return badRequest(invalidRequest, "subject_token_type must be "+typeIDToken+" or "+typeJWT)
	case form.Has("requested_token_type") && form.Get("requested_token_type") != typeAccess:
		return badRequest(invalidRequest, "requested_token_type must be "+typeAccess)
	case form.Has("actor_token"):
		return badRequest(invalidRequest, "actor_token is not supported; send the issuer's access token as access_token")
	case form.Has("resource"):
		return badRequest(invalidTarget, "resource is not supported; use audience")
	}
	return nil
}

// verifierPattern matches code verifiers (RFC 7636, 4.1).
var verifierPattern = regexp.MustCompile(`^[A-Za-z0-9._~-]{43,128}$`)

// maxCode limits how many bytes of parameters the server forwards to the identity provider when it redeems an
// authorization code.
const maxCode = 8 << 10

// checkCode returns an error if an authorization code is missing or too long, or if it comes without
// a valid PKCE verifier.
func checkCode(code core.Code) error {
	switch {
	case code.Value == "":
		return badRequest(invalidRequest, "code is missing")
	case len(code.Value)+len(code.RedirectURI)+len(code.Issuer) > maxCode:
		return badRequest(invalidRequest, fmt.Sprintf("code, redirect_uri and iss have more than %d bytes", maxCode))
	case !verifierPattern.MatchString(code.Verifier):
		return badRequest(invalidRequest, "code_verifier must have 43 to 128 letters, digits or characters of -._~")
	}
	return nil
}

// A grantError wraps the error with which a refresh token was rejected.
type grantError struct{ error }

func (e *grantError) Unwrap() error { return e.error }

func isUnauthenticated(err error) bool {
	var e *authz.Error
	return errors.As(err, &e) && e.Code() == apierr.CodeUnauthenticated
}

// unsignedText is the error description for an ID token that is rejected before its signature has been
// verified. It is deliberately vague: anyone can send such a token, so the response must reveal nothing about
// the issuer or the server's network.
const unsignedText = "the ID token is not valid here" + seeLog

const seeLog = "; the server's log has the reason under the ID in the response header x-request-id"

// tokenError converts err to the OAuth error that is sent to the client.
func tokenError(err error) *oauthError {
	var (
		oauth *oauthError
		grant *grantError
		token *core.IDTokenError
		code  *core.CodeError
	)
	switch {
	case errors.As(err, &oauth):
		return sanitize(oauth)
	case errors.As(err, &grant):
		return sanitize(badRequest(invalidGrant, guard.DomainError(grant).Message))
	case errors.As(err, &code):
		return badRequest(invalidGrant, "the identity provider has not accepted the code"+seeLog)
	case errors.As(err, &token) && token.IsSigned:
		return sanitize(badRequest(invalidRequest, token.Error()))
	case token != nil:
		return badRequest(invalidRequest, unsignedText)
	}

	switch e := guard.DomainError(err); e.Code() {
	case apierr.CodeInternal, apierr.CodeDataLoss:
		return &oauthError{status: http.StatusInternalServerError, Code: "server_error", Description: "see the server's log for details"}
	case apierr.CodeUnavailable, apierr.CodeResourceExhausted, apierr.CodeAborted, apierr.CodeDeadlineExceeded, apierr.CodeCanceled, apierr.CodeUnknownOutcome:
		return sanitize(&oauthError{status: http.StatusServiceUnavailable, Code: "temporarily_unavailable", Description: e.Error()})
	default:
		code := invalidRequest
		if e.Detail == apierr.ResourceAudience {
			code = invalidTarget
		}
		return sanitize(badRequest(code, e.Error()))
	}
}

// sanitize replaces the characters of e.Description that RFC 6749 does not allow, and returns e.
func sanitize(e *oauthError) *oauthError {
	e.Description = strings.Map(func(r rune) rune {
		switch {
		case r == '"':
			return '\''
		case r < ' ' || r > '~' || r == '\\':
			return '?'
		}
		return r
	}, e.Description)
	return e
}

// maxLoggedRejections is the number of rejected token requests that are logged per second. The limit
// keeps unauthenticated clients from flooding the log.
const maxLoggedRejections = 20
