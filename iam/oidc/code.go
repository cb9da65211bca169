package oidc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"golang.org/x/oauth2"

	"github.com/pemba-authz/pemba/internal/work"
)

// Code is an authorization code, together with the values that are needed to redeem it (RFC 6749,
// 4.1.3; RFC 7636, 4.5).
type Code struct {
	Value       string
	Verifier    string
	RedirectURI string
	// Issuer is the iss parameter of the authorization response (RFC 9207), or empty if the
	// response had none.
	Issuer string
}

// Client is an application that is registered at an issuer.
type Client struct {
	ID string
	// Secret is empty for a public client.
	Secret string
}

// Metadata returns the configuration of an issuer, from the cache if possible. It fails unless the
// issuer supports browser sign-in, with authorization and token endpoints that pass CheckURL.
func (v *Verifier) Metadata(ctx context.Context, issuer string) (Metadata, error) {
	m, err := v.keys.metadata(ctx, v.owner, source{url: issuer})
	if err == nil {
		err = cmp.Or(v.CheckURL(m.AuthURL), v.CheckURL(m.TokenURL))
	}
	if err != nil {
		return Metadata{}, fmt.Errorf("configuration of issuer %s: %w", issuer, err)
	}
	return m, nil
}

// Redeem exchanges a code for tokens at the issuer's token endpoint. It does not verify the ID token.
func (v *Verifier) Redeem(ctx context.Context, issuer string, client Client, code Code) (idToken, accessToken string, err error) {
	m, err := v.Metadata(ctx, issuer)
	if err != nil {
		return "", "", err
	}
	// Never send one issuer's code to another issuer.
	if code.Issuer != issuer && (code.Issuer != "" || m.SendsIssuer) {
		return "", "", fmt.Errorf("the code is from issuer %q, expected %q", code.Issuer, issuer)
	}

	config := oauth2.Config{
		ClientID:     client.ID,
		ClientSecret: client.Secret,
		RedirectURL:  code.RedirectURI,
		Endpoint:     oauth2.Endpoint{TokenURL: m.TokenURL, AuthStyle: oauth2.AuthStyleInParams},
	}
	// An issuer that lists no methods supports client_secret_basic (OpenID Connect Discovery 1.0, 3).
	if client.Secret != "" && (m.AuthMethods == nil || slices.Contains(m.AuthMethods, "client_secret_basic")) {
		config.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
	}

	// Do not follow redirects, which would send the secret and the code to another address.
	direct := *v.keys.client
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	suspended := work.Suspend(ctx)
	token, err := config.Exchange(context.WithValue(ctx, oauth2.HTTPClient, &direct), code.Value, oauth2.VerifierOption(code.Verifier))
	suspended.Resume(ctx)

	// The library's error quotes the response body, which may echo the secret.
	var rejected *oauth2.RetrieveError
	if errors.As(err, &rejected) {
		err = fmt.Errorf("%s, error %q", rejected.Response.Status, rejected.ErrorCode)
	}
	if err != nil {
		return "", "", fmt.Errorf("token endpoint of issuer %s: %w", issuer, err)
	}

	idToken, _ = token.Extra("id_token").(string)
	return idToken, token.AccessToken, nil
}

// CheckNonce returns an *Error unless the token's nonce equals the PKCE code challenge for the given
// verifier. This binds a code to the browser that requested it, even if the issuer ignores PKCE (RFC 9700,
// 4.5.3.2).
func (c *Claims) CheckNonce(verifier string) error {
	if nonce, _ := c.all["nonce"].(string); nonce != oauth2.S256ChallengeFromVerifier(verifier) {
		return &Error{IsSigned: true, Err: errors.New("its nonce is not the code challenge of this sign-in")}
	}
	return nil
}
