package iam

import (
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// sign returns a signature that is dated at the current time of the test's clock.
func (ti *testIAM) sign(keyID, secret, session string) *Signature {
	at := time.Unix(0, ti.clock.Load()).UTC()
	g := &Signature{AccessKeyID: keyID, SessionToken: session, SignedAt: at.Unix(), Region: "ru-central1", Service: "s3"}
	day := at.Format("20060102")
	g.StringToSign = "AWS4-HMAC-SHA256\n" + at.Format("20060102T150405Z") + "\n" + day + "/ru-central1/s3/aws4_request\n" + strings.Repeat("0", 64)
	g.Signature = credential.SignV4(secret, day, g.Region, g.Service, g.StringToSign)
	return g
}

func (ti *testIAM) signer(g *Signature) (*Principal, error) { return ti.Service.signer(ti.now(), g) }

func (ti *testIAM) newEphemeralKey(call *Call, r EphemeralKeyRequest) *EphemeralKey {
	ti.t.Helper()
	r.SessionName = "test"
	k, err := ti.CreateEphemeralKey(ti.t.Context(), call, r)
	if err != nil {
		ti.t.Fatal(err)
	}
	return k
}

func TestSigner_StaticKeyAuthenticatesItsAccount(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	k, secret := s.newAccessKey(a)
	g := s.sign(k.KeyID(), secret, "")
	// The second round finds the caller in the cache.
	for range 2 {
		if c, err := s.signer(g); err != nil || c.Subject != a || c.KeyID != k.ID || c.TokenID != "" {
			t.Fatal(c, err)
		}
	}
	s.writeLastUses(t.Context())
	if k, err := s.AccessKey(t.Context(), s.owner, k.ID); err != nil || k.LastUsedAt != s.clock.Load() {
		t.Error(k, err)
	}
	s.done(s.SuspendAccount(t.Context(), s.owner, a.ID))
	_, err := s.signer(g)
	s.rejects("ACCOUNT_NOT_ACTIVE/account_suspended", err)
	s.done(s.ReactivateAccount(t.Context(), s.owner, a.ID))
	s.done(s.DeleteAccessKey(t.Context(), s.owner, k.ID))
	_, err = s.signer(g)
	s.rejects("SIGNATURE_MISMATCH", err)
}

// An unknown key must get the same error as a wrong signature.
func TestSigner_RejectsEveryDifference(t *testing.T) {
	s := newTestIAM(t)
	_, err := s.signer(s.sign("YCAJE", "", ""))
	s.rejects("SIGNATURE_MISMATCH", err) // there is no data key yet
	k, secret := s.newAccessKey(s.root())
	e := s.newEphemeralKey(s.owner, EphemeralKeyRequest{})
	other := s.newEphemeralKey(s.owner, EphemeralKeyRequest{})
	var texts []string
	for name, change := range map[string]func(g *Signature){
		"unknown key":    func(g *Signature) { g.AccessKeyID = credential.AccessKeyID("ajs00000000000000000") },
		"no key":         func(g *Signature) { g.AccessKeyID = "" },
		"resource's ID":  func(g *Signature) { g.AccessKeyID = k.ID },
		"other key":      func(g *Signature) { g.AccessKeyID = other.ID },
		"signature":      func(g *Signature) { g.Signature = strings.Repeat("0", 64) },
		"no signature":   func(g *Signature) { g.Signature = "" },
		"region":         func(g *Signature) { g.Region = "us-east-1" },
		"service":        func(g *Signature) { g.Service = "sqs" },
		"time":           func(g *Signature) { g.SignedAt++ },
		"request":        func(g *Signature) { g.StringToSign = strings.Replace(g.StringToSign, "000", "001", 1) },
		"session":        func(g *Signature) { g.SessionToken = other.SessionToken },
		"forged session": func(g *Signature) { g.SessionToken = "s1.AAAA" },
	} {
		for _, g := range []*Signature{s.sign(k.KeyID(), secret, ""), s.sign(e.ID, e.Secret, e.SessionToken)} {
			if _, err := s.signer(g); err != nil {
				t.Fatal(err)
			}
			change(g)
			c, err := s.signer(g)
			if err == nil {
				t.Errorf("%s: authenticated %v, want an error", name, c.Subject)
				continue
			}
			texts = append(texts, s.rejection("SIGNATURE_MISMATCH", err).Error())
		}
	}
	for _, text := range texts {
		if text != texts[0] {
			t.Errorf("the errors differ: %q and %q", texts[0], text)
		}
	}
	_, err = s.signer(s.sign(e.ID, e.Secret, ""))
	s.rejects("SIGNATURE_MISMATCH", err)
}

// The decoy key, which stands in for unknown access keys, must never authenticate anybody.
func TestSigner_RejectsTheDecoy(t *testing.T) {
	s := newTestIAM(t)
	s.newAccessKey(s.root())
	data, err := s.dataKey(s.now())
	if err != nil {
		t.Fatal(err)
	}
	_, secret, err := data.accessKey(s.now(), "")
	if err != nil || len(secret) != 40 {
		t.Fatal(secret, err)
	}
	_, err = s.signer(s.sign("YCAJE", secret, ""))
	s.rejects("SIGNATURE_MISMATCH", err)
}

func TestSigner_ChecksTheTime(t *testing.T) {
	s := newTestIAM(t)
	k, secret := s.newAccessKey(s.root())
	for _, c := range []struct {
		later     time.Duration
		expiresIn int64
		ok        bool
	}{
		{15 * time.Minute, 0, true}, {15*time.Minute + time.Second, 0, false},
		{-15 * time.Minute, 0, true}, {-15*time.Minute - time.Second, 0, false},
		{time.Hour, 3600, true}, {time.Hour + time.Second, 3600, false},
		{61 * time.Second, 60, false}, {-15*time.Minute - time.Second, 3600, false},
	} {
		s.clock.Add(-int64(c.later))
		g := s.sign(k.KeyID(), secret, "")
		s.clock.Add(int64(c.later))
		g.ExpiresIn = c.expiresIn
		_, err := s.signer(g)
		if c.ok && err != nil {
			t.Errorf("case %v: got %v, want success", c, err)
		} else if !c.ok {
			s.rejects("SIGNATURE_EXPIRED", err)
		}
	}
}

func TestCreateEphemeralKey_EndsWithTheTokenThatRequestedIt(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	before := s.now().Revision()
	s.newEphemeralKey(s.owner, EphemeralKeyRequest{}) // makes the data key
	made := s.now().Revision()
	k := s.newEphemeralKey(s.owner, EphemeralKeyRequest{AccountID: a.ID, Duration: time.Hour})
	if after := s.now().Revision(); before == made || made != after {
		t.Errorf("got revisions %d, %d, %d; want only the first key to commit a command", before, made, after)
	}
	if want := s.clock.Load()/1e9 + 3600; k.ExpiresAt != want {
		t.Errorf("expires at %d, want %d", k.ExpiresAt, want)
	}
	c, err := s.signer(s.sign(k.ID, k.Secret, k.SessionToken))
	if err != nil || c.Subject != a || c.Impersonator != s.root() || c.SessionName != "test" || c.ExpiresAt != k.ExpiresAt || c.TokenID == "" {
		t.Fatal(c, err)
	}
	s.clock.Add(int64(time.Hour))
	_, err = s.signer(s.sign(k.ID, k.Secret, k.SessionToken))
	s.rejects("IAM_TOKEN_EXPIRED", err)

	k = s.newEphemeralKey(s.owner, EphemeralKeyRequest{AccountID: a.ID, Duration: 8760 * time.Hour})
	if got := time.Duration(k.ExpiresAt*1e9 - s.clock.Load()); got > 11*time.Hour { // the token is an hour old
		t.Errorf("the key lives for %s, want at most 11h", got)
	}
	if _, err := s.RevokeToken(t.Context(), &Call{}, s.owner.Token); err != nil {
		t.Fatal(err)
	}
	_, err = s.signer(s.sign(k.ID, k.Secret, k.SessionToken))
	s.rejects("IAM_TOKEN_REVOKED/iam_token", err)

	key, err := s.AddKey(t.Context(), s.as(s.root()), a.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	k = s.newEphemeralKey(s.withKey(key.ID, a.ID, otherKeys()), EphemeralKeyRequest{})
	if _, err = s.signer(s.sign(k.ID, k.Secret, k.SessionToken)); err != nil {
		t.Fatal(err)
	}
	s.done(s.DeleteKey(t.Context(), s.as(s.root()), key.ID))
	_, err = s.signer(s.sign(k.ID, k.Secret, k.SessionToken))
	s.rejects("IAM_TOKEN_REVOKED/key", err)
}

// An ephemeral key for another account requires the same privileges as impersonating that account.
func TestCreateEphemeralKey_NeedsThePrivilegesOfImpersonation(t *testing.T) {
	s := newTestIAM(t)
	a, on := s.newAccount("a", s.folder()), s.folder()
	for role, allowed := range map[string]bool{
		"iam.serviceAccounts.tokenCreator": true, "iam.serviceAccounts.accessKeyAdmin": false, "editor": false,
	} {
		who := s.newAccount(strings.ToLower("w-"+strings.ReplaceAll(role, ".", "-")), on, role)
		_, err := s.CreateEphemeralKey(t.Context(), s.as(who), EphemeralKeyRequest{AccountID: a.ID, SessionName: "x"})
		if allowed && err != nil {
			t.Errorf("with the role %s: got %v, want success", role, err)
		} else if !allowed {
			s.rejects("PERMISSION_DENIED", err)
		}
		_, err = s.CreateEphemeralKey(t.Context(), s.as(who), EphemeralKeyRequest{AccountID: s.AccountID, SessionName: "x"})
		s.rejects("PERMISSION_DENIED", err) // the account is an owner
		s.newEphemeralKey(s.as(who), EphemeralKeyRequest{AccountID: who.ID})
	}
	token, _, err := s.CreateTokenFor(t.Context(), s.owner, a.ID)
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.CreateEphemeralKey(t.Context(), &Call{Token: token}, EphemeralKeyRequest{SessionName: "x"})
	s.rejects("DELEGATION_NOT_ALLOWED/impersonation_chain", err)
	ann := s.newUser("ann")
	k := s.newEphemeralKey(s.as(ann), EphemeralKeyRequest{})
	if c, err := s.signer(s.sign(k.ID, k.Secret, k.SessionToken)); err != nil || c.Subject != ann {
		t.Error(c, err)
	}
}

func TestCreateEphemeralKey_RejectsPoliciesAndBadNames(t *testing.T) {
	s := newTestIAM(t)
	for field, r := range map[string]EphemeralKeyRequest{"policy": {SessionName: "x", Policy: "{}"}, "session_name": {SessionName: "a b"}} {
		_, err := s.CreateEphemeralKey(t.Context(), s.owner, r)
		if e := s.rejection("INVALID_FIELD", err); e.Field != field {
			t.Error(e)
		}
	}
}

func TestDataKey_SurvivesAnotherMasterKey(t *testing.T) {
	s := newTestIAM(t)
	k, secret := s.newAccessKey(s.root())
	e := s.newEphemeralKey(s.owner, EphemeralKeyRequest{})
	works := func(on *Service) (errs [2]error) {
		for i, g := range []*Signature{s.sign(k.KeyID(), secret, ""), s.sign(e.ID, e.Secret, e.SessionToken)} {
			_, errs[i] = on.signer(s.now(), g)
		}
		return errs
	}
	first, next := s.config.Master, credential.NewMasterKey()
	restarted := s.open(Config{Master: next, Old: first})
	if err := restarted.Reseal(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	for name, on := range map[string]*Service{"restarted": restarted, "still running": s.Service} {
		if errs := works(on); errs != [2]error{} {
			t.Errorf("%s: got %v, want no errors", name, errs)
		}
	}
	for _, err := range works(s.open(Config{Master: first})) {
		e := s.rejection("MASTER_KEY_UNAVAILABLE", err)
		if e.Code() != apierr.CodeUnavailable || !strings.Contains(e.Message, first.Fingerprint()) || !strings.Contains(e.Message, next.Fingerprint()) {
			t.Errorf("got %v (%v), want %v", e.Code(), e, apierr.CodeUnavailable)
		}
	}
	if _, _, err := s.CreateAccessKey(t.Context(), s.owner, "", ""); err != nil {
		t.Error("a running node with the old master key cannot create keys:", err)
	}
}

func TestAbandonMaster_DiscardsStaticKeys(t *testing.T) {
	s := newTestIAM(t)
	k, secret := s.newAccessKey(s.root())
	lost := s.config.Master.Fingerprint()
	s.Service = s.open(Config{Master: credential.NewMasterKey()})
	if err := s.AbandonMaster(t.Context(), lost); err != nil {
		t.Fatal(err)
	}
	s.renew()
	for range 2 {
		_, err := s.signer(s.sign(k.KeyID(), secret, ""))
		s.rejects("SIGNATURE_MISMATCH", err)
		_, err = s.AccessKey(t.Context(), s.owner, k.ID)
		s.rejects("RESOURCE_NOT_FOUND", err)
		s.newAccessKey(s.root()) // generates a new data key
	}
	if keys, _, err := s.AccessKeys(t.Context(), s.owner, "", Page{}); err != nil || len(keys) != 2 {
		t.Error(keys, err)
	}
}
