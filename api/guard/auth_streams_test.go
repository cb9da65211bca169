package guard

import (
	"context"
	"errors"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

func TestReauthorize_AStreamWithAnIAMToken(t *testing.T) {
	newCaller := func() authz.Caller {
		return authz.Caller{Credential: CredentialIAMToken, Privileges: &authz.Privileges{Scopes: authz.ScopeWatch, Tenants: []string{"shop"}}}
	}
	var rejection error
	server := &Server{}
	server.Authenticator = func(context.Context, string, string) (authz.Caller, error) { return newCaller(), rejection }
	c := &call{server: server, method: &method{}, conn: &conn{}, caller: newCaller()}
	c.Context = t.Context()
	if err := c.reauthorize(); err != nil {
		t.Errorf("with equal rights: got %v, want the stream to continue", err)
	}
	rejection = &authz.Error{Reason: apierr.KeyExpired}
	if err := c.reauthorize(); !errors.Is(err, errTokenEnded) {
		t.Errorf("after the expiry: got %v, want an error after which clients resume", err)
	}
}
