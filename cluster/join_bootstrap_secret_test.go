package cluster

import (
	"bytes"
	"testing"
)

// Each new cluster gets its own secret, which survives restarts.
func TestOpen_BootstrapsWithASecret(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	secret := bytes.Clone(n.Store().Secret())
	if len(secret) != 32 || bytes.Equal(secret, make([]byte, 32)) {
		t.Fatalf("got a secret of %d bytes, want 32 bytes that are not all zero", len(secret))
	}
	closed(t, n)
	if got := open(t, cfg).Store().Secret(); !bytes.Equal(got, secret) {
		t.Error("another secret after a restart")
	}
	if other := open(t, testConfig(fastDir(t))).Store().Secret(); bytes.Equal(other, secret) {
		t.Error("two clusters have the same secret")
	}
}
