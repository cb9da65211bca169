package guard

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// selfSigned returns a self-signed certificate that is valid for an hour.
func selfSigned(t *testing.T) *x509.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "billing"}, NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A connection is closed when its client certificate expires or the certificate's CA is removed. Merely
// reloading the CAs does not close it.
func TestWatchCertificate_ClosesWhenItExpires(t *testing.T) {
	for name, c := range map[string]struct {
		// removed is the time until the CA is removed. If it is 0, the CA is never removed.
		removed time.Duration
		want    time.Duration
	}{
		"expired": {0, time.Hour + time.Second},
		"removed": {10*time.Minute + time.Second/2, 10*time.Minute + time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, certificate := time.Now(), selfSigned(t)
				cas := func() *x509.CertPool {
					pool := x509.NewCertPool()
					if c.removed == 0 || time.Since(began) < c.removed {
						pool.AddCert(certificate)
					}
					return pool
				}
				server, client := net.Pipe()
				follower := &port{cas: cas, recheck: time.Second, log: discard}
				go follower.watchCertificate(context.Background(), server, []*x509.Certificate{certificate})
				if _, err := client.Read(make([]byte, 1)); err == nil || time.Since(began) != c.want {
					t.Errorf("the connection ended after %v with %v, want an error after %v", time.Since(began), err, c.want)
				}
			})
		})
	}
}
