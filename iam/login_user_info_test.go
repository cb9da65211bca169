package iam

import (
	"errors"
	"testing"
)

func TestExchange_EmailFromTheIDTokenOrUserInfo(t *testing.T) {
	type claims = map[string]any
	const ann, eve = "ann@example.com", "eve@example.com"
	w := newStaff(t, Federation{}, "email")
	w.newFederatedUser(w.Federation, ann)
	for what, c := range map[string]struct {
		// token and info are the claims of the ID token and of UserInfo. If info is nil, the call has no
		// access token.
		token, info     claims
		trust, accepted bool
	}{
		"only in UserInfo":                  {nil, claims{"sub": "ann", "email": ann, "email_verified": true}, false, true},
		"of another user":                   {nil, claims{"sub": "eve", "email": ann, "email_verified": true}, false, false},
		"of no user":                        {nil, claims{"email": ann, "email_verified": true}, false, false},
		"without an access token":           {nil, nil, true, false},
		"verified in UserInfo":              {claims{"email": ann}, claims{"sub": "ann", "email": ann, "email_verified": true}, false, true},
		"UserInfo verifies another address": {claims{"email": ann}, claims{"sub": "ann", "email": eve, "email_verified": true}, false, false},
		"the token verifies no address":     {claims{"email_verified": true}, claims{"sub": "ann", "email": ann}, false, false},
		"the token has priority":            {claims{"email": eve}, claims{"sub": "ann", "email": ann, "email_verified": true}, true, false},
		"not known to be verified":          {claims{"email": ann}, nil, false, false},
		"trusted":                           {claims{"email": ann}, nil, true, true},
		"trusted, but false":                {claims{"email": ann, "email_verified": false}, nil, true, false},
		"trusted, but false as text":        {claims{"email": ann, "email_verified": "false"}, nil, true, false},
		"trusted, but false in UserInfo":    {claims{"email": ann}, claims{"sub": "ann", "email": ann, "email_verified": false}, true, false},
	} {
		p := w.provider("email")
		p.TrustEmail = c.trust
		w.done(w.SetProvider(t.Context(), w.owner, w.ID, p))
		call := &Call{}
		if c.info != nil {
			call.AccessToken = w.issuer.AccessToken(c.info)
		}
		_, err := w.Exchange(t.Context(), call, w.ID, w.idToken(c.token))
		if e := (*IDTokenError)(nil); (err == nil) != c.accepted || (err != nil && (!errors.As(err, &e) || !e.IsSigned)) {
			t.Errorf("%s: got %v, want accepted = %v, or else a signed IDTokenError", what, err, c.accepted)
		}
	}

	// A failure to read UserInfo must not tell the sender anything about the server's network.
	_, err := w.Exchange(t.Context(), &Call{AccessToken: "unknown"}, w.ID, w.idToken(nil))
	if e := (*IDTokenError)(nil); !errors.As(err, &e) || e.IsSigned {
		t.Error(err)
	}
}

func TestTrustEmail_EndsLoginsWhenRemoved(t *testing.T) {
	w := newStaff(t, Federation{CreateUsers: true}, "")
	p := w.provider("")
	p.TrustEmail = true
	w.done(w.SetProvider(t.Context(), w.owner, w.ID, p))
	session := w.signIn("ann")
	w.done(w.SetProvider(t.Context(), w.owner, w.ID, w.provider("")))
	if !w.hasEnded(session) {
		t.Error("the login is still valid")
	}
}
