package oidc

import (
	"context"
	"errors"
	"fmt"
)

// Lacks reports whether a claim is missing, or the claim that says whether it is verified.
func (c *Claims) Lacks(name string) bool {
	parent, key := locate(c.all, name)
	return parent[key] == nil || unverified[key] != "" && parent[key+"_verified"] == nil
}

// AddUserInfo adds the claims that c lacks from the UserInfo endpoint of the issuer that has
// signed c, if it has one (OpenID Connect Core 1.0, 5.3). An access token of another user is an
// *Error. Other errors mean that the endpoint has not answered.
func (v *Verifier) AddUserInfo(ctx context.Context, issuer string, c *Claims, accessToken string) error {
	i := v.keys.issuer(source{url: issuer})
	i.mu.Lock()
	url := i.config.UserInfoURL
	i.mu.Unlock()
	if url == "" {
		return nil
	}
	var info map[string]any
	if err := getJSON(ctx, v.keys.client, v.keys.checkURL, url, accessToken, &info); err != nil {
		return fmt.Errorf("UserInfo of issuer %s: %w", issuer, err)
	}
	if subject, _ := info["sub"].(string); subject != c.Subject {
		return &Error{IsSigned: true, Err: errors.New("the access token is of another user")}
	}
	addMissing(c.all, info)
	return nil
}

// addMissing adds claims that an object lacks. An address and the claim that it is verified count
// only together: one source must not vouch for another address in the other.
func addMissing(to, from map[string]any) {
	for key := range unverified {
		own, _ := to[key].(string)
		other, _ := from[key].(string)
		switch verified := key + "_verified"; {
		case to[key] != nil && own != other:
			delete(from, verified)
		case to[key] == nil && to[verified] == true:
			delete(to, verified)
		}
	}
	for name, value := range from {
		inner, isObject := to[name].(map[string]any)
		if more, ok := value.(map[string]any); ok && isObject {
			addMissing(inner, more)
		} else if to[name] == nil {
			to[name] = value
		}
	}
}
