package oidc

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/work"
)

// Metadata is the configuration that an issuer publishes.
type Metadata struct {
	Issuer        string `json:"issuer"`
	KeySetURL     string `json:"jwks_uri"`
	AuthURL       string `json:"authorization_endpoint"`
	TokenURL      string `json:"token_endpoint"`
	DeviceAuthURL string `json:"device_authorization_endpoint"`
	UserInfoURL   string `json:"userinfo_endpoint"`

	Scopes      []string `json:"scopes_supported"`
	AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
	SendsIssuer bool     `json:"authorization_response_iss_parameter_supported"`
}

// DefaultScopes returns the scopes that a sign-in requests. It includes "groups" only if the issuer
// advertises that scope, because some issuers reject requests with unknown scopes.
func (m *Metadata) DefaultScopes() []string {
	if slices.Contains(m.Scopes, "groups") {
		return []string{"openid", "email", "profile", "groups"}
	}
	return []string{"openid", "email", "profile"}
}

// Discover reads the configuration of an issuer (OpenID Connect Discovery 1.0, section 4). Unlike a
// Verifier, it connects to any address, so it is meant for client programs and not for servers.
func Discover(ctx context.Context, client *http.Client, issuer string) (Metadata, error) {
	return discover(ctx, client, func(*http.Request) error { return nil }, issuer)
}

// discover fetches an issuer's configuration and verifies that it names the same issuer. The request is sent
// only if the check function accepts it.
func discover(ctx context.Context, client *http.Client, check func(*http.Request) error, issuer string) (Metadata, error) {
	var m Metadata
	if err := getJSON(ctx, client, check, strings.TrimSuffix(issuer, "/")+"/.well-known/openid-configuration", "", &m); err != nil {
		return Metadata{}, err
	}
	if m.Issuer != issuer {
		return Metadata{}, fmt.Errorf("its configuration names the issuer %q", m.Issuer)
	}
	return m, nil
}

// getJSON fetches a JSON document of at most maxReply bytes and decodes it into out. The request is sent only
// if the check function accepts it. A non-empty accessToken is sent as a bearer token.
func getJSON(ctx context.Context, client *http.Client, check func(*http.Request) error, url, accessToken string, out any) error {
	defer work.Suspend(ctx).Resume(ctx)

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if err := check(r); err != nil {
		return err
	}
	r.Header.Set("Accept", "application/json")
	if accessToken != "" {
		r.Header.Set("Authorization", "Bearer "+accessToken)
	}

	reply, err := client.Do(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", r.URL.Redacted(), reply.Status)
	}

	data, err := io.ReadAll(io.LimitReader(reply.Body, maxReply+1))
	if err != nil {
		return fmt.Errorf("GET %s: %w", r.URL.Redacted(), err)
	}
	if len(data) > maxReply {
		return fmt.Errorf("GET %s: the reply has more than %d bytes", r.URL.Redacted(), maxReply)
	}
	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("GET %s: %w", r.URL.Redacted(), err)
	}
	return nil
}
