package iam

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Creating a token requires only an authorized key. The token is valid for 12 hours.
func TestCreateToken_NeedsOnlyAKey(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	k, err := s.AddKey(t.Context(), s.owner, a.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	call := &Call{}
	token, expiresAt, err := s.CreateToken(t.Context(), call, s.assertion(k.ID, a.ID, otherKeys()))
	if err != nil || expiresAt != s.clock.Load()/1e9+12*3600 {
		t.Fatal(expiresAt, err)
	}
	who, err := s.Authenticate(t.Context(), token, authz.Consistency{Mode: authz.AtLeast, Token: call.Seen})
	if err != nil || who.Subject != a || who.KeyID != k.ID || who.Impersonator != (Subject{}) {
		t.Error(who, err)
	}
	s.clock.Add(int64(12 * time.Hour))
	_, err = s.Authenticate(t.Context(), token, authz.Consistency{})
	s.rejects("IAM_TOKEN_EXPIRED", err)
}

func TestCreateToken_RejectsAssertions(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	late := s.assertion(s.KeyID, s.AccountID, rootKeys())
	early := func() string {
		f := credential.KeyFile{ID: s.KeyID, ServiceAccountID: s.AccountID, PrivateKey: rootKeys().private}
		jwt, err := f.Assertion(time.Unix(0, s.clock.Load()), "https://elsewhere.example")
		if err != nil {
			t.Fatal(err)
		}
		return jwt
	}()
	for name, jwt := range map[string]string{
		"nothing": "", "no JWT": "a.b.c",
		"another key":      s.assertion(s.KeyID, s.AccountID, otherKeys()),
		"another account":  s.assertion(s.KeyID, a.ID, rootKeys()),
		"unknown key":      s.assertion("ajk0", s.AccountID, rootKeys()),
		"another audience": early,
	} {
		t.Log(name)
		_, _, err := s.CreateToken(t.Context(), &Call{}, jwt)
		if e := s.rejection("INVALID_CREDENTIALS/invalid_assertion", err); e.Code() != apierr.CodeUnauthenticated {
			t.Errorf("got %v (%v), want %v", e.Code(), e, apierr.CodeUnauthenticated)
		}
	}
	other := s.open(Config{Master: s.config.Master, Audiences: []string{"https://elsewhere.example"}})
	if _, _, err := other.CreateToken(t.Context(), &Call{}, early); err != nil {
		t.Errorf("creating a token for a configured audience: %v", err)
	}
	s.clock.Add(int64(time.Hour))
	_, _, err := s.CreateToken(t.Context(), &Call{}, late)
	s.rejects("INVALID_CREDENTIALS/invalid_assertion", err)
}

// The role tokenCreator allows impersonating an account, and the new token names the
// impersonator.
func TestCreateTokenFor_NeedsTokenCreator(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder(), "viewer")
	on := Resource{ServiceAccountKind, a.ID}
	creator, user := s.newAccount("creator", s.folder()), s.newAccount("user", s.folder())
	s.give("iam.serviceAccounts.tokenCreator", creator, on)
	s.give("iam.serviceAccounts.user", user, on)
	_, _, err := s.CreateTokenFor(t.Context(), s.as(user), a.ID)
	if e := s.rejection("PERMISSION_DENIED", err); e.Metadata["permission"] != "iam.serviceAccounts.createToken" {
		t.Error(e)
	}
	call := s.as(creator)
	token, _, err := s.CreateTokenFor(t.Context(), call, a.ID)
	if err != nil {
		t.Fatal(err)
	}
	who, err := s.Authenticate(t.Context(), token, authz.Consistency{Mode: authz.AtLeast, Token: call.Seen})
	if err != nil || who.Subject != a || who.Impersonator != creator {
		t.Error(who, err)
	}
	if _, err := s.Folder(t.Context(), &Call{Token: token}, s.FolderID); err != nil {
		t.Error(err)
	}
	_, _, err = s.CreateTokenFor(t.Context(), s.owner, "none")
	s.rejects("RESOURCE_NOT_FOUND", err)
	_, _, err = s.CreateTokenFor(t.Context(), &Call{}, a.ID)
	s.rejects("MISSING_IAM_TOKEN", err)
}

func TestCreateTokenFor_DoesNotOutliveTheImpersonator(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	until := s.clock.Load()/1e9 + 12*3600
	s.clock.Add(int64(7 * time.Hour))
	token, expiresAt, err := s.CreateTokenFor(t.Context(), s.owner, a.ID)
	if err != nil || expiresAt != until {
		t.Fatal(expiresAt, until, err)
	}
	// An impersonated caller cannot impersonate others, even with permission.
	b := s.newAccount("b", s.folder())
	s.give("iam.serviceAccounts.tokenCreator", a, Resource{ServiceAccountKind, b.ID})
	_, _, err = s.CreateTokenFor(t.Context(), &Call{Token: token}, b.ID)
	s.rejects("DELEGATION_NOT_ALLOWED/impersonation_chain", err)
}

// An impersonated token becomes invalid with the token, key or account of the impersonator.
func TestCreateTokenFor_EndsWithTheImpersonator(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder(), "viewer")
	for name, end := range map[string]func(who Subject, k *Key, used string){
		"revoked": func(_ Subject, _ *Key, used string) {
			if _, err := s.RevokeToken(t.Context(), &Call{}, used); err != nil {
				t.Error(err)
			}
		},
		"suspended": func(who Subject, _ *Key, _ string) { s.done(s.SuspendAccount(t.Context(), s.owner, who.ID)) },
		"deleted":   func(who Subject, _ *Key, _ string) { s.done(s.DeleteAccount(t.Context(), s.owner, who.ID)) },
		"no-key":    func(_ Subject, k *Key, _ string) { s.done(s.DeleteKey(t.Context(), s.owner, k.ID)) },
	} {
		who := s.newAccount(name, s.folder())
		s.give("iam.serviceAccounts.tokenCreator", who, Resource{ServiceAccountKind, a.ID})
		k, err := s.AddKey(t.Context(), s.owner, who.ID, "", otherKeys().public)
		if err != nil {
			t.Fatal(err)
		}
		call := s.withKey(k.ID, who.ID, otherKeys())
		token, _, err := s.CreateTokenFor(t.Context(), call, a.ID)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Folder(t.Context(), &Call{Token: token}, s.FolderID); err != nil {
			t.Error(err)
		}
		end(who, k, call.Token)
		if _, err := s.Folder(t.Context(), &Call{Token: token}, s.FolderID); err == nil {
			t.Errorf("%s: the token is still valid, want an error", name)
		}
	}
}

func TestRevokeToken_IsPermanent(t *testing.T) {
	s := newTestIAM(t)
	token := s.owner.Token
	call := &Call{}
	of, err := s.RevokeToken(t.Context(), call, token)
	if err != nil || of != s.root() || call.Seen != s.now().Token {
		t.Fatal(of, err)
	}
	_, err = s.Folder(t.Context(), s.owner, s.FolderID)
	s.rejects("IAM_TOKEN_REVOKED/iam_token", err)
	_, err = s.CreateFolder(t.Context(), s.owner, s.CloudID, About{Name: "f"})
	s.rejects("IAM_TOKEN_REVOKED/iam_token", err)
	for range 2 {
		if _, err := s.RevokeToken(t.Context(), &Call{}, token); err != nil {
			t.Error(err)
		}
	}
	s.renew()
	for _, bad := range []string{"", "t1.x.y", s.owner.Token[:20], s.owner.Token + "A"} {
		_, err := s.RevokeToken(t.Context(), s.owner, bad)
		s.rejects("INVALID_FIELD", err)
	}
	if _, err := s.Folder(t.Context(), s.owner, s.FolderID); err != nil {
		t.Error(err)
	}
}

// One account must not be able to use up its organization's memory by revoking tokens.
func TestRevokeToken_IsLimited(t *testing.T) {
	s := newTestIAM(t)
	s.revocations.limit = 2
	// Move to the start of an hour, so that the hourly limit is not reset during the test.
	s.pass(time.Hour - time.Duration(s.now().Time)%time.Hour)
	in := s.newFolder("f")
	flooder, other, deleted := s.newAccount("flooder", in), s.newAccount("other", in), s.newAccount("deleted", in)
	tokens := func(who Subject) []string { return []string{s.as(who).Token, s.as(who).Token, s.as(who).Token} }
	ofFlooder, ofOther, ofDeleted := tokens(flooder), tokens(other), tokens(deleted)
	s.done(s.DeleteAccount(t.Context(), s.owner, deleted.ID))
	revoke := func(token string) error {
		_, err := s.RevokeToken(t.Context(), &Call{}, token)
		return err
	}
	for i, token := range []string{ofFlooder[0], ofFlooder[1], ofFlooder[1], ofDeleted[0], ofDeleted[1]} {
		if err := revoke(token); err != nil {
			t.Fatal(i, err)
		}
	}
	s.rejects("THROTTLED/token_revocations", revoke(ofFlooder[2]))
	s.rejects("THROTTLED/token_revocations", revoke(ofDeleted[2]))
	if err := revoke(ofOther[0]); err != nil {
		t.Error(err)
	}
	s.pass(time.Hour)
	if err := revoke(ofFlooder[2]); err != nil {
		t.Error(err)
	}
}

// A revocation is deleted when the token would have expired.
func TestRevokeToken_IsForgottenAfterTheTokensLife(t *testing.T) {
	s := newTestIAM(t)
	v := s.now()
	ring, err := s.keyring(v)
	if err != nil {
		t.Fatal(err)
	}
	claims, err := s.tokens.Verify(s.owner.Token, ring.public)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.RevokeToken(t.Context(), s.owner, s.owner.Token); err != nil {
		t.Fatal(err)
	}
	s.pass(12 * time.Hour)
	if _, ok := s.now().Record(revokedKey(claims.ID)); !ok {
		t.Error("forgotten too early")
	}
	s.pass(3 * time.Hour)
	if _, ok := s.now().Record(revokedKey(claims.ID)); ok {
		t.Error("never forgotten")
	}
	_, err = s.Folder(t.Context(), s.owner, s.FolderID)
	s.rejects("IAM_TOKEN_EXPIRED", err)
}
