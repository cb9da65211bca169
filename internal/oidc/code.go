package oidc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"golang.org/x/oauth2"
)

// Code is an authorization code with what redeems it (RFC 6749, 4.1.3; RFC 7636, 4.5).
type Code struct {
	Value       string
	Verifier    string
	RedirectURI string
	Issuer      string // parameter iss of the authorization response (RFC 9207), "" = it had none
}

// Client is an application that is registered at an issuer.
type Client struct {
	ID     string
	Secret string // "" = a public client
}

// Metadata returns the cached configuration of an issuer at which browsers can sign in. Its
// authorization and token endpoints are allowed URLs.
func (v *Verifier) Metadata(ctx context.Context, issuer string) (Metadata, error) {
	m, err := v.keys.metadata(ctx, issuer)
	if err == nil {
		err = cmp.Or(v.CheckURL(m.AuthURL), v.CheckURL(m.TokenURL))
	}
	if err != nil {
		return Metadata{}, fmt.Errorf("configuration of issuer %s: %w", issuer, err)
	}
	return m, nil
}

// Redeem exchanges a code at the token endpoint of an issuer. The ID token is not verified yet.
func (v *Verifier) Redeem(ctx context.Context, issuer string, client Client, code Code) (idToken, accessToken string, err error) {
	m, err := v.Metadata(ctx, issuer)
	if err != nil {
		return "", "", err
	}
	if code.Issuer != issuer && (code.Issuer != "" || m.SendsIssuer) { // one issuer must not get the code of another
		return "", "", fmt.Errorf("the code is from issuer %q, expected %q", code.Issuer, issuer)
	}
	config := oauth2.Config{ClientID: client.ID, ClientSecret: client.Secret, RedirectURL: code.RedirectURI,
		Endpoint: oauth2.Endpoint{TokenURL: m.TokenURL, AuthStyle: oauth2.AuthStyleInParams}}
	if client.Secret != "" && (m.AuthMethods == nil || slices.Contains(m.AuthMethods, "client_secret_basic")) {
		config.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
	}
	direct := *v.keys.client // a redirect would take the secret and the code elsewhere
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	token, err := config.Exchange(context.WithValue(ctx, oauth2.HTTPClient, &direct), code.Value, oauth2.VerifierOption(code.Verifier))
	if refused := (*oauth2.RetrieveError)(nil); errors.As(err, &refused) { // its text has the body, which may repeat the secret
		err = fmt.Errorf("%s, error %q", refused.Response.Status, refused.ErrorCode)
	}
	if err != nil {
		return "", "", fmt.Errorf("token endpoint of issuer %s: %w", issuer, err)
	}
	idToken, _ = token.Extra("id_token").(string)
	return idToken, token.AccessToken, nil
}

// CheckNonce returns an *Error unless the nonce of the token is the code challenge of a verifier.
// This binds a code to the browser that has requested it, also if the issuer ignores PKCE
// (RFC 9700, 4.5.3.2).
func (c *Claims) CheckNonce(verifier string) error {
	if nonce, _ := c.all["nonce"].(string); nonce != oauth2.S256ChallengeFromVerifier(verifier) {
		return &Error{IsSigned: true, Err: errors.New("its nonce is not the code challenge of this sign-in")}
	}
	return nil
}
