package iam

import (
	"testing"
	"time"
)

// ringSize returns the number of stored signing keys.
func (ti *testIAM) ringSize() int {
	ti.t.Helper()
	ring, err := ti.keyring(ti.now())
	if err != nil {
		ti.t.Fatal(err)
	}
	return len(ring.keys)
}

func TestRotateSigningKey_OldTokensStayValidAndNewOnesAreOfTheNewKey(t *testing.T) {
	s := newTestIAM(t)
	before, err := s.keyring(s.now())
	if err != nil {
		t.Fatal(err)
	}
	old := s.owner
	op := s.done(s.RotateSigningKey(t.Context(), old))
	if op.Kind != "RotateSigningKey" {
		t.Error(op.Kind)
	}
	if _, err := s.Folder(t.Context(), old, s.FolderID); err != nil {
		t.Errorf("using a token of the old key: %v", err)
	}
	s.renew()
	after, err := s.keyring(s.now())
	if err != nil {
		t.Fatal(err)
	}
	claims, err := s.tokens.Verify(s.owner.Token, after.public)
	if err != nil || claims.SigningKeyID != after.current.ID || claims.SigningKeyID == before.current.ID {
		t.Error(claims, err)
	}
	s.pass(12 * time.Hour)
	if n := s.ringSize(); n != 2 {
		t.Errorf("got %d signing keys while old tokens are still valid, want 2", n)
	}
	s.pass(time.Hour)
	if n := s.ringSize(); n != 1 {
		t.Errorf("got %d signing keys, want 1", n)
	}
	_, err = s.Folder(t.Context(), old, s.FolderID)
	s.rejects("INVALID_IAM_TOKEN", err)
	s.renew()
	if _, err := s.Folder(t.Context(), s.owner, s.FolderID); err != nil {
		t.Error(err)
	}
}

func TestRotateSigningKey_NeedsTheOwnerOfTheFirstOrganization(t *testing.T) {
	s := newTestIAM(t)
	admin := s.newAccount("admin", s.folder())
	s.give("admin", admin, s.organization())
	_, err := s.RotateSigningKey(t.Context(), s.as(admin))
	if e := s.rejection("PERMISSION_DENIED", err); e.Metadata["permission"] != OrganizationOwner {
		t.Error(e)
	}
	for range maxSigningKeys - 1 {
		s.done(s.RotateSigningKey(t.Context(), s.owner))
	}
	_, err = s.RotateSigningKey(t.Context(), s.owner)
	s.rejects("LIMIT_EXCEEDED/signing_keys", err)
}
