package iam

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
)

// restore applies the record updates of a restore from a backup, and restarts the service.
func (ti *testIAM) restore(cluster string) {
	ti.t.Helper()
	ti.recoverDatabase(cluster)
	ti.Service = ti.open(Config{Master: ti.config.Master, Issuers: ti.config.Issuers})
}

// recoverDatabase applies the same updates to a service that keeps running, with all its caches.
func (ti *testIAM) recoverDatabase(cluster string) {
	ti.t.Helper()
	write := authz.ReservedWrite{At: ti.now(), Records: RestoredRecords(cluster)}
	if _, err := ti.tenant.Commit(ti.t.Context(), authz.Caller{Name: "test"}, write); err != nil {
		ti.t.Fatal(err)
	}
}

// Tokens and logins from before a restore are invalid, because they may have been revoked since
// the backup.
func TestRestore_InvalidatesTokensAndLoginsAndKeepsKeys(t *testing.T) {
	w := newStaff(t, Federation{}, "")
	w.newFederatedUser(w.Federation, "ann")
	account := w.newAccount("a", w.folder())
	static, secret := w.newAccessKey(account)
	// A restored cluster can be restored again.
	for i, restore := range []func(string){w.restore, w.recoverDatabase, w.restore} {
		session, ephemeral, old := w.signIn("ann"), w.newEphemeralKey(w.owner, EphemeralKeyRequest{}), w.owner
		signed := w.sign(ephemeral.ID, ephemeral.Secret, ephemeral.SessionToken)
		if _, err := w.signer(signed); err != nil {
			t.Fatal(err)
		}
		restore(fmt.Sprint("c", i))
		if !w.lacksSigningKey(t.Context()) {
			t.Error("the maintenance would not complete the restore")
		}
		w.rejects("NODE_NOT_READY", w.CheckMaster(t.Context()))
		for range 2 {
			if err := w.CompleteRestore(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.CheckMaster(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, token := range []string{old.Token, session.Token} {
			_, err := w.whoIs(token)
			w.rejects("INVALID_IAM_TOKEN", err)
		}
		_, err := w.refresh(session.RefreshToken)
		w.rejects("IAM_TOKEN_REVOKED/login", err)
		_, err = w.signer(signed)
		w.rejects("SIGNATURE_MISMATCH", err)

		if c, err := w.signer(w.sign(static.KeyID(), secret, "")); err != nil || c.Subject != account {
			t.Error("the static access key:", c, err)
		}
		w.owner = w.withKey(w.KeyID, w.AccountID, rootKeys())
		again := w.signIn("ann")
		if _, err := w.refresh(again.RefreshToken); err != nil {
			t.Error("a new login:", err)
		}
		next := w.newEphemeralKey(w.owner, EphemeralKeyRequest{})
		if _, err := w.signer(w.sign(next.ID, next.Secret, next.SessionToken)); err != nil {
			t.Error("a new ephemeral key:", err)
		}
	}
}

// Completing a restore needs the master key that was in use when the backup was made.
func TestCompleteRestore_NeedsTheMasterKeyOfTheBackup(t *testing.T) {
	s := newTestIAM(t)
	old := s.config.Master
	s.restore("c")
	s.Service = s.open(Config{Master: credential.NewMasterKey()})
	s.rejects("MASTER_KEY_MISMATCH", s.CompleteRestore(t.Context()))
	if err := s.Reseal(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	if err := s.CompleteRestore(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.owner = s.withKey(s.KeyID, s.AccountID, rootKeys())
}

func TestCompleteRestore_DoesNothingWithoutARestore(t *testing.T) {
	s := newEmptyIAM(t)
	if err := s.CompleteRestore(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.found()
	if err := s.CompleteRestore(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Authenticate(t.Context(), s.owner.Token, authz.Consistency{}); err != nil {
		t.Error(err)
	}
}
