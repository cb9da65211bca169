package iam

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

func TestInitialize_CreatesTheFirstResources(t *testing.T) {
	s := newTestIAM(t)
	ctx := t.Context()
	o, err := s.Organization(ctx, s.owner, s.OrganizationID)
	if err != nil || o.Name != "default" {
		t.Fatal(o, err)
	}
	c, err := s.Cloud(ctx, s.owner, s.CloudID)
	if err != nil || c.OrganizationID != o.ID {
		t.Fatal(c, err)
	}
	f, err := s.Folder(ctx, s.owner, s.FolderID)
	if err != nil || f.CloudID != c.ID {
		t.Fatal(f, err)
	}
	keys, _, err := s.Keys(ctx, s.owner, "", Page{})
	if err != nil || len(keys) != 1 || keys[0].ID != s.KeyID || keys[0].AccountID != s.AccountID {
		t.Fatal(keys, err)
	}
	for _, role := range []string{"organization-manager.organizations.owner", "resource-manager.clouds.owner"} {
		if on := map[bool]Resource{true: s.cloud(), false: s.organization()}[role == CloudOwner]; !s.can(s.root(), role, on) {
			t.Errorf("the account lacks %s on %s", role, on)
		}
	}
}

func TestInitialize_FailsTheSecondTime(t *testing.T) {
	s := newTestIAM(t)
	again := func(public string) *Error {
		_, err := s.Initialize(t.Context(), authz.Caller{}, InitializeRequest{PublicPEM: public})
		e := s.rejection("IAM_ALREADY_INITIALIZED", err)
		if e.Code() != apierr.CodeFailedPrecondition {
			t.Errorf("got %v (%v), want %v", e.Code(), e, apierr.CodeFailedPrecondition)
		}
		return e
	}
	if e := again(otherKeys().public); len(e.Metadata) > 0 {
		t.Errorf("a caller with another key gets the metadata %v, want none", e.Metadata)
	}
	if e := again(rootKeys().public); e.Metadata["service_account_id"] != s.AccountID || e.Metadata["key_id"] != s.KeyID {
		t.Errorf("a caller with the same key gets the metadata %v, want the IDs of the account and key", e.Metadata)
	}
}

// Initialize can be completed after the process has stopped between any two of its commands.
func TestInitialize_ResumesAfterACrash(t *testing.T) {
	for name, before := range map[string]func(s *testIAM){
		"tenant": func(s *testIAM) {},
		"tenant and schema": func(s *testIAM) {
			v, err := s.tenant.View(t.Context(), authz.Consistency{Mode: authz.Latest})
			if err != nil {
				t.Fatal(err)
			}
			if err := s.initializeSchema(t.Context(), authz.Caller{}, &v, &InitializeRequest{}); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newEmptyIAM(t)
			if err := s.tenant.Create(t.Context(), authz.Caller{}); err != nil {
				t.Fatal(err)
			}
			before(s)
			if _, _, err := s.read(t.Context(), &Call{Token: "t1.a.b"}); err == nil {
				t.Fatal("it works before there is anybody")
			}
			s.found()
			if _, err := s.Folder(t.Context(), s.owner, s.FolderID); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestInitialize_RejectsBadNamesAndKeys(t *testing.T) {
	s := newEmptyIAM(t)
	_, err := s.Initialize(t.Context(), authz.Caller{}, InitializeRequest{PublicPEM: "no"})
	s.rejects("INVALID_FIELD", err)
	_, err = s.Initialize(t.Context(), authz.Caller{}, InitializeRequest{PublicPEM: rootKeys().public, CloudName: "Bad Name"})
	s.rejects("INVALID_FIELD", err)
}

func TestService_NeedsInitialization(t *testing.T) {
	s := newEmptyIAM(t)
	_, err := s.Folder(t.Context(), &Call{}, "x")
	s.rejects("IAM_NOT_INITIALIZED", err)
	_, err = s.CreateFolder(t.Context(), &Call{}, "x", About{Name: "x"})
	s.rejects("IAM_NOT_INITIALIZED", err)
	_, _, err = s.CreateToken(t.Context(), &Call{}, "x")
	s.rejects("IAM_NOT_INITIALIZED", err)
	if err := s.maintain(t.Context()); err != nil {
		t.Error(err)
	}
	if err := s.CheckMaster(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestCheckMaster_RejectsAnotherKey(t *testing.T) {
	s := newTestIAM(t)
	if err := s.CheckMaster(t.Context()); err != nil {
		t.Fatal(err)
	}
	other := s.open(Config{Master: credential.NewMasterKey()})
	s.rejects("MASTER_KEY_MISMATCH", other.CheckMaster(t.Context()))
	_, err := other.Initialize(t.Context(), authz.Caller{}, InitializeRequest{PublicPEM: rootKeys().public})
	s.rejects("MASTER_KEY_MISMATCH", err)
	if _, _, err := other.CreateToken(t.Context(), &Call{}, s.assertion(s.KeyID, s.AccountID, rootKeys())); err == nil {
		t.Error("it signs under another master key")
	}
}

func TestReseal_MovesTheSecretsToAnotherMasterKey(t *testing.T) {
	s := newTestIAM(t)
	next := s.open(Config{Master: credential.NewMasterKey()})
	s.rejects("MASTER_KEY_MISMATCH", next.Reseal(t.Context(), credential.NewMasterKey()))
	for range 2 { // the second call has nothing to do
		if err := next.Reseal(t.Context(), s.config.Master); err != nil {
			t.Fatal(err)
		}
	}
	if err := next.CheckMaster(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := next.Folder(t.Context(), s.owner, s.FolderID); err != nil {
		t.Errorf("using a token from before the reseal: %v", err)
	}
	if _, _, err := next.CreateToken(t.Context(), &Call{}, s.assertion(s.KeyID, s.AccountID, rootKeys())); err != nil {
		t.Errorf("creating a token after the reseal: %v", err)
	}
	s.rejects("MASTER_KEY_MISMATCH", s.CheckMaster(t.Context()))
}

// A node that was not restarted while the master key was replaced has only the old key. It keeps
// working with the signing key that it has already decrypted.
func TestReseal_NodeWithTheOldMasterKeyKeepsItsDecryptedKeys(t *testing.T) {
	s := newTestIAM(t)
	next := s.open(Config{Master: credential.NewMasterKey()})
	if err := next.Reseal(t.Context(), s.config.Master); err != nil {
		t.Fatal(err)
	}
	s.renew() // signed with the key that it had unsealed before
	s.rejects("MASTER_KEY_MISMATCH", s.CheckMaster(t.Context()))
	call := &Call{Token: s.owner.Token}
	if _, err := next.RotateSigningKey(t.Context(), call); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Folder(t.Context(), call, s.FolderID); err != nil {
		t.Errorf("verifying an old token: %v", err)
	}
	token, _, err := next.CreateToken(t.Context(), &Call{}, s.assertion(s.KeyID, s.AccountID, rootKeys()))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Folder(t.Context(), &Call{Token: token}, s.FolderID); err != nil {
		t.Errorf("verifying a token of the new signing key: %v", err)
	}
	_, _, err = s.CreateToken(t.Context(), &Call{}, s.assertion(s.KeyID, s.AccountID, rootKeys()))
	e := s.rejection("MASTER_KEY_MISMATCH", err)
	for _, k := range []*credential.MasterKey{s.config.Master, next.config.Master} {
		if !strings.Contains(e.Message, k.Fingerprint()) {
			t.Errorf("%q does not name %s", e.Message, k.Fingerprint())
		}
	}
	_, err = s.RotateSigningKey(t.Context(), call)
	s.rejects("MASTER_KEY_MISMATCH", err)
}

func TestCheckMaster_AcceptsEitherOfTwoKeys(t *testing.T) {
	s := newTestIAM(t)
	second := credential.NewMasterKey()
	before := s.open(Config{Master: s.config.Master, Old: second})
	after := s.open(Config{Master: second, Old: s.config.Master})
	works := func(when string) {
		for name, n := range map[string]*Service{"prepared": before, "moved": after} {
			if err := n.CheckMaster(t.Context()); err != nil {
				t.Errorf("%s, %s: %v", when, name, err)
			}
			op, err := n.RotateSigningKey(t.Context(), s.owner)
			if err != nil || !op.Done {
				t.Errorf("%s, %s: %v", when, name, err)
			}
		}
	}
	// A node that is configured with both master keys does this when it starts.
	if err := before.Reseal(t.Context(), second); err != nil {
		t.Fatal(err)
	}
	works("sealed under the old one")
	if err := after.Reseal(t.Context(), s.config.Master); err != nil {
		t.Fatal(err)
	}
	works("sealed under the new one")
	alone := s.open(Config{Master: second})
	if err := alone.CheckMaster(t.Context()); err != nil {
		t.Errorf("CheckMaster with only the new key: %v", err)
	}
	if _, err := s.keyring(s.now()); err != nil {
		t.Errorf("reading the keyring with only the old key: %v", err)
	}
}

func TestAbandonMaster_InvalidatesAllTokensAndNothingElse(t *testing.T) {
	s := newTestIAM(t)
	lost := s.config.Master.Fingerprint()
	next := s.open(Config{Master: credential.NewMasterKey()})
	s.rejects("MASTER_KEY_MISMATCH", next.AbandonMaster(t.Context(), credential.NewMasterKey().Fingerprint()))
	for range 2 { // the second call has nothing to do
		if err := next.AbandonMaster(t.Context(), lost); err != nil {
			t.Fatal(err)
		}
	}
	if err := next.CheckMaster(t.Context()); err != nil {
		t.Fatal(err)
	}
	// Even a node that still has the old master key must reject the old token.
	for _, n := range []*Service{next, s.Service} {
		_, err := n.Folder(t.Context(), &Call{Token: s.owner.Token}, s.FolderID)
		s.rejects("INVALID_IAM_TOKEN", err)
	}
	token, _, err := next.CreateToken(t.Context(), &Call{}, s.assertion(s.KeyID, s.AccountID, rootKeys()))
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range []*Service{next, s.Service} {
		if _, err := n.Folder(t.Context(), &Call{Token: token}, s.FolderID); err != nil {
			t.Error(err)
		}
	}
	// A node that was started without the new master key cannot abandon the old one.
	s.rejects("MASTER_KEY_MISMATCH", s.AbandonMaster(t.Context(), lost))
}
