package oidc

import (
	"context"
	"errors"
	"fmt"
)

// Lacks reports whether the named claim is missing. An email address or phone number also counts as missing
// if its "_verified" claim is absent.
func (c *Claims) Lacks(name string) bool {
	parent, key := locate(c.all, name)
	return parent[key] == nil || (unverified[key] != "" && parent[key+"_verified"] == nil)
}

// AddUserInfo fills in missing claims of c from the UserInfo endpoint of the issuer that signed c (OpenID
// Connect Core 1.0, 5.3). It does nothing if the issuer has no such endpoint. It returns an *Error if the
// access token belongs to another user. Any other error means that the request to the endpoint failed.
func (v *Verifier) AddUserInfo(ctx context.Context, issuer string, c *Claims, accessToken string) error {
	i := v.keys.issuer(v.owner, source{url: issuer})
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

// addMissing copies from src the claims that dst lacks, including nested claims. An email address or phone
// number is never separated from its "_verified" claim. Otherwise one side's claim could mark the other
// side's address as verified.
func addMissing(dst, src map[string]any) {
	for key := range unverified {
		existing, _ := dst[key].(string)
		offered, _ := src[key].(string)
		switch verified := key + "_verified"; {
		case dst[key] != nil && existing != offered:
			delete(src, verified)
		case dst[key] == nil && dst[verified] == true:
			delete(dst, verified)
		}
	}
	for name, value := range src {
		inner, isObject := dst[name].(map[string]any)
		if more, ok := value.(map[string]any); ok && isObject {
			addMissing(inner, more)
		} else if dst[name] == nil {
			dst[name] = value
		}
	}
}
