package iam

import (
	"bytes"
	"strings"
	"testing"
)

// newAccessKey creates a static key of an account.
func (ti *testIAM) newAccessKey(of Subject) (k *AccessKey, secret string) {
	ti.t.Helper()
	k, secret, err := ti.CreateAccessKey(ti.t.Context(), ti.owner, of.ID, "")
	if err != nil {
		ti.t.Fatal(err)
	}
	return k, secret
}

func TestCreateAccessKey_ShowsTheSecretOnce(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	call := *s.owner
	call.Idempotency = "k"
	k, secret, err := s.CreateAccessKey(t.Context(), &call, a.ID, "mine")
	if err != nil || k.AccountID != a.ID || k.Description != "mine" || call.Seen != s.now().Token {
		t.Fatal(k, err)
	}
	op := s.operationsOn(k.resource())[0]
	for _, record := range []string{accessKeyKey(k.ID), operationKey(op.ID), dataKeyKey} {
		if data, ok := s.now().Record(record); !ok || bytes.Contains(data, []byte(secret)) {
			t.Errorf("%s contains the secret, or is missing", record)
		}
	}
	if op.AccessKey.Sealed != nil {
		t.Error("the operation, which outlives the key, contains its secret")
	}
	_, _, err = s.CreateAccessKey(t.Context(), &call, a.ID, "mine")
	if e := s.rejection("REQUEST_ALREADY_COMPLETED/key_already_created", err); e.Metadata["key_id"] != k.ID {
		t.Error(e)
	}
	if keys, _, err := s.AccessKeys(t.Context(), s.as(a), "", Page{}); err != nil || len(keys) != 1 || keys[0].ID != k.ID {
		t.Error(keys, err)
	}
}

// Managing access keys requires the role accessKeyAdmin or keyAdmin on the service account.
func TestAccessKeys_NeedAdminOfAccessKeys(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	old, _ := s.newAccessKey(a)
	for role, allowed := range map[string]bool{
		"iam.serviceAccounts.accessKeyAdmin": true, "iam.serviceAccounts.keyAdmin": true, "editor": true,
		"iam.serviceAccounts.authorizedKeyAdmin": false, "iam.serviceAccounts.apiKeyAdmin": false, "iam.serviceAccounts.tokenCreator": false, "viewer": false,
	} {
		who := s.newAccount(strings.ToLower("w-"+strings.ReplaceAll(role, ".", "-")), s.folder())
		s.give(role, who, Resource{ServiceAccountKind, a.ID})
		k, _, err := s.CreateAccessKey(t.Context(), s.as(who), a.ID, "")
		if !allowed {
			s.rejects("PERMISSION_DENIED", err)
			_, err = s.UpdateAccessKey(t.Context(), s.as(who), old.ID, "", nil)
			s.rejects("PERMISSION_DENIED", err)
			_, err = s.DeleteAccessKey(t.Context(), s.as(who), old.ID)
			s.rejects("PERMISSION_DENIED", err)
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", role, err)
		}
		s.done(s.UpdateAccessKey(t.Context(), s.as(who), k.ID, "new", []string{FieldDescription}))
		if k, err = s.AccessKey(t.Context(), s.owner, k.ID); err != nil || k.Description != "new" {
			t.Error(k, err)
		}
		s.done(s.DeleteAccessKey(t.Context(), s.as(who), k.ID))
	}
	_, _, err := s.CreateAccessKey(t.Context(), s.as(a), "", "")
	s.rejects("PERMISSION_DENIED", err)
}

func TestAccessKey_EndsWithItsAccount(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	k, _ := s.newAccessKey(a)
	s.done(s.DeleteAccount(t.Context(), s.owner, a.ID))
	if _, there := s.now().Record(accessKeyKey(k.ID)); there {
		t.Error("the key is stored")
	}
	folder := s.newFolder("f")
	k, _ = s.newAccessKey(s.newAccount("b", folder))
	s.done(s.DeleteFolder(t.Context(), s.owner, folder.ID, 1))
	if _, there := s.now().Record(accessKeyKey(k.ID)); there {
		t.Error("the key of a deleted folder is stored")
	}
}
