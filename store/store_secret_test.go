package store

import (
	"bytes"
	"testing"
)

func bootstrapped(t *testing.T, secret []byte) *Store {
	t.Helper()
	s := New(Options{})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", ClusterSecret: secret, Tenant: "default"})
	return s
}

func TestSecret_IsPartOfTheState(t *testing.T) {
	s := bootstrapped(t, secret)
	if !bytes.Equal(s.Secret(), secret) {
		t.Fatalf("got the secret %q, want %q", s.Secret(), secret)
	}
	again := restored(t, s)
	if !bytes.Equal(again.Secret(), secret) {
		t.Fatalf("after a restore: got the secret %q, want %q", again.Secret(), secret)
	}
	_, one := s.Hash()
	_, two := again.Hash()
	_, other := bootstrapped(t, secret[1:]).Hash()
	if one != two || one == other {
		t.Fatalf("hash equal after a restart: %v, want true; hash equal with another secret: %v, want false", one == two, one == other)
	}
}

func TestSecret_IsSetOnce(t *testing.T) {
	s := bootstrapped(t, secret)
	outs := apply(t, s, 2, Command{Kind: KindInit, ClusterID: "d", ClusterSecret: secret[1:], Tenant: "other"})
	if outs[0].Code != CodeInvalid || !bytes.Equal(s.Secret(), secret) {
		t.Fatalf("got %+v and the secret %q, want CodeInvalid and %q", outs[0], s.Secret(), secret)
	}
}

func TestSecret_OfAnotherLengthIsRejected(t *testing.T) {
	for _, n := range []int{1, MinClusterSecret - 1, MaxClusterSecret + 1} {
		s := New(Options{})
		outs := apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", ClusterSecret: make([]byte, n), Tenant: "default"})
		if id, _ := s.Cluster(); outs[0].Code != CodeInvalid || id != "" || s.Secret() != nil {
			t.Errorf("a secret of %d bytes: got %v, want CodeInvalid and no cluster", n, outs[0])
		}
	}
}

func TestVerify_FindsAnInvalidSecret(t *testing.T) {
	s := bootstrapped(t, secret)
	s.state.Load().secret = secret[:3]
	if s.Verify() == nil {
		t.Fatal("Verify accepted an invalid secret, want an error")
	}
	s.state.Load().secret, s.state.Load().clusterID = secret, ""
	if s.Verify() == nil {
		t.Fatal("Verify accepted a secret without a cluster, want an error")
	}
}

func TestCaptureReplica_DerivesASecretForEachTenant(t *testing.T) {
	secret := []byte("0123456789abcdef")
	s := New(Options{})
	s.Apply(1, (&Entry{Commands: []Command{
		{Kind: KindInit, ClusterID: "c", ClusterSecret: secret, Tenant: "a"}, {Kind: KindCreateTenant, Tenant: "b"},
	}}).Append(nil))
	secretOf := func(tenant string) string {
		var snapshot bytes.Buffer
		capture, err := s.CaptureReplica(tenant, 0, nil)
		if err == nil {
			_, err = capture.WriteTo(&snapshot)
		}
		if err != nil || bytes.Contains(snapshot.Bytes(), secret) {
			t.Fatalf("got the error %v, or a snapshot with the cluster's secret", err)
		}
		replica := New(Options{})
		if err := replica.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		return string(replica.Secret())
	}
	if a, again, b := secretOf("a"), secretOf("a"), secretOf("b"); a != again || a == b || a == string(secret) || a == "" {
		t.Errorf("got the secrets %x and %x for one tenant and %x for another, want only the first two to be equal", a, again, b)
	}
}
