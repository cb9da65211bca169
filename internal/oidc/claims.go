package oidc

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Claims are the verified claims of an ID token. Read them only through these methods, which
// apply the rules that the IAM and the keys file share.
type Claims struct {
	Subject  string
	Audience []string
	Expiry   time.Time

	// Digest identifies the token by its claims. Its text would not do: anybody can derive other
	// texts with a valid signature from it.
	Digest [sha256.Size]byte

	// TrustEmail makes Lookup accept an email address without the claim email_verified.
	TrustEmail bool

	all map[string]any // as JSON
}

// Lookup returns the value of a claim, nil if there is none. Dots in name lead into nested
// objects, as in realm_access.roles, unless a claim has the whole name.
//
// With many issuers, users can enter any email address or phone number. If the issuer has not
// verified one, Lookup returns it with an *Error, and it must not grant anything.
func (c *Claims) Lookup(name string) (any, error) {
	parent, key := locate(c.all, name)
	value := parent[key]
	verified := parent[key+"_verified"]
	if unverified[key] != "" && verified != true && !(key == "email" && verified == nil && c.TrustEmail) {
		return value, &Error{IsSigned: true, Err: errors.New(unverified[key])}
	}
	return value, nil
}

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

// ClientClaim returns the name of the claim that says which client the token was issued to: azp
// (OpenID Connect Core 1.0, section 2), or else client_id (RFC 9068). "" = it has neither.
func (c *Claims) ClientClaim() string {
	for _, name := range []string{"azp", "client_id"} {
		if _, ok := c.all[name]; ok {
			return name
		}
	}
	return ""
}

// CheckClient returns an *Error if the token was issued to another client than these (OpenID
// Connect Core 1.0, 3.1.3.7). The audience is not enough, because with some issuers third parties can
// choose it: every Google service account gets ID tokens for any.
func (c *Claims) CheckClient(clients []string) error {
	name := c.ClientClaim()
	if client, _ := c.all[name].(string); name != "" && (client == "" || !slices.Contains(clients, client)) {
		return &Error{IsSigned: true, Err: fmt.Errorf("it was issued to %q, which is not an accepted client", fmt.Sprint(c.all[name]))}
	}
	return nil
}
