package oidc

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Claims are the verified claims of an ID token. Claims without a field of their own must be read through
// methods such as Lookup, so that every reader applies the same validation.
type Claims struct {
	Subject  string
	Audience []string
	Expiry   time.Time

	// Digest is the SHA-256 of the token's payload, and identifies the token. A hash of the whole
	// token would not do, because anybody can alter a signature in ways that keep it valid.
	Digest [sha256.Size]byte

	// TrustEmail makes Lookup accept an email address without the claim email_verified.
	TrustEmail bool

	// all holds every claim, as decoded from JSON.
	all map[string]any
	// isTrusted is true if the token is from a TrustedIssuer.
	isTrusted bool
}

// Lookup returns the value of a claim, or nil if the token has no such claim. A dotted name, such as
// realm_access.roles, selects a field of a nested object. A claim with exactly that name takes precedence.
//
// Many issuers let users enter any email address or phone number. If the issuer has not verified the address
// or number, Lookup returns both the value and an *Error. Such a value must not be used to grant access.
func (c *Claims) Lookup(name string) (any, error) {
	parent, key := locate(c.all, name)
	value := parent[key]
	verified := parent[key+"_verified"]
	trusted := verified == true || (key == "email" && verified == nil && c.TrustEmail)
	if unverified[key] != "" && !trusted {
		return value, &Error{IsSigned: true, Err: errors.New(unverified[key])}
	}
	return value, nil
}

// unverified lists the claims that can be trusted only if the issuer has verified them. It maps each claim to
// the error message for an unverified value.
var unverified = map[string]string{
	"email":        "it has no verified email address",
	"phone_number": "it has no verified phone number",
}

// locate returns the object that contains a claim, and the claim's key in it. Keys may contain
// dots, as in kubernetes.io.namespace.
func locate(object map[string]any, name string) (parent map[string]any, key string) {
	if _, ok := object[name]; ok {
		return object, name
	}
	for i, c := range name {
		if c != '.' {
			continue
		}
		if inner, ok := object[name[:i]].(map[string]any); ok {
			if parent, key := locate(inner, name[i+1:]); parent != nil {
				return parent, key
			}
		}
	}
	return nil, name
}

// ClientClaim returns the name of the claim that identifies the client to which the token was issued. It
// prefers "azp" (OpenID Connect Core 1.0, section 2) to "client_id" (RFC 9068). For a TrustedIssuer,
// Okta's "cid" and Microsoft Entra's "appid" follow. It returns "" if the token has none of these claims.
func (c *Claims) ClientClaim() string {
	names := []string{"azp", "client_id", "cid", "appid"}
	if !c.isTrusted {
		names = names[:2]
	}
	for _, name := range names {
		if _, ok := c.all[name]; ok {
			return name
		}
	}
	return ""
}

// checkAudience returns an error unless the token has one of the audiences.
func (c *Claims) checkAudience(audiences []string) error {
	if !slices.ContainsFunc(audiences, func(a string) bool { return slices.Contains(c.Audience, a) }) {
		return fmt.Errorf("its audience is %q, expected one of %q", c.Audience, audiences)
	}
	return nil
}

// CheckClient returns an *Error unless the token was issued to one of the given clients (OpenID Connect Core
// 1.0, 3.1.3.7). Checking the audience is not enough, because some issuers let third parties choose it. For
// example, any Google service account can get an ID token for any audience.
func (c *Claims) CheckClient(clients []string) error {
	name := c.ClientClaim()
	if client, _ := c.all[name].(string); name != "" && (client == "" || !slices.Contains(clients, client)) {
		return &Error{IsSigned: true, Err: fmt.Errorf("it was issued to %q, which is not an accepted client", fmt.Sprint(c.all[name]))}
	}
	return nil
}
