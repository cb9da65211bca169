package server

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestCertificateSet_SeverityFollowsTheEffect(t *testing.T) {
	const day, year = 24 * time.Hour, 365 * 24 * time.Hour
	const warning, critical = commitlog.AlarmCredentialExpiring, commitlog.AlarmCertificateExpiryImminent
	type list = []*x509.Certificate

	now := time.Unix(2e9, 0)
	keys := map[*x509.Certificate]ed25519.PrivateKey{}
	issue := func(name string, issuer *x509.Certificate, lifetime, left time.Duration) *x509.Certificate {
		public, key, err := ed25519.GenerateKey(nil)
		harness.NoError(t, err)
		c := &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(left - lifetime), NotAfter: now.Add(left), IsCA: true, BasicConstraintsValid: true,
		}
		if issuer == nil {
			issuer, keys[c] = c, key
		}
		c = harness.Must(x509.ParseCertificate(harness.Must(x509.CreateCertificate(rand.Reader, c, issuer, public, keys[issuer]))))
		keys[c] = key
		return c
	}

	good, expired, renewed := issue("good", nil, year, year), issue("old", nil, year, -day), issue("old", nil, year, year)
	aging, intermediate := issue("aging", nil, year, 29*day), issue("intermediate", good, year, day)
	leaf := func(lifetime, left time.Duration) list { return list{issue("node", good, lifetime, left)} }
	leafOf := func(issuer *x509.Certificate) list { return list{issue("node", issuer, year, year)} }

	for name, c := range map[string]struct {
		chain, cas   list
		isClientPort bool
		want         commitlog.Cause
	}{
		"15 days left":         {chain: leaf(year, 15*day)},
		"13 days left":         {chain: leaf(year, 13*day), want: warning},
		"73 hours left":        {chain: leaf(year, 73*time.Hour), want: warning},
		"71 hours left":        {chain: leaf(year, 71*time.Hour), want: critical},
		"expired":              {chain: leaf(0, -time.Second), want: critical},
		"not valid yet":        {chain: leaf(year, year+day), want: critical},
		"short-lived, on time": {chain: leaf(time.Hour, 19*time.Minute)},
		"short-lived, late":    {chain: leaf(time.Hour, 5*time.Minute), want: warning},
		"short-lived, overdue": {chain: leaf(time.Hour, 2*time.Minute), want: critical},
		"intermediate":         {chain: append(leafOf(intermediate), intermediate), want: critical},
		"aging CA":             {chain: leafOf(aging), cas: list{aging}, want: warning},
		"own CA":               {chain: leafOf(expired), cas: list{good, expired, renewed}, want: critical},
		"retired CA":           {chain: leafOf(good), cas: list{expired, good}, want: warning},
		"only CA of an edge":   {cas: list{expired}, want: critical},
		"client CA":            {chain: leafOf(good), cas: list{good, expired}, isClientPort: true, want: critical},
		"renewed client CA":    {chain: leafOf(good), cas: list{good, expired, renewed}, isClientPort: true, want: warning},
	} {
		var pair tls.Certificate
		for _, certificate := range c.chain {
			pair.Certificate = append(pair.Certificate, certificate.Raw)
		}
		var file []byte
		for _, ca := range c.cas {
			file = append(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})...)
		}

		set := newCertificateSet(&pair, file)
		if c.isClientPort {
			set.requireAll()
		}

		var want []commitlog.Cause
		if c.want != "" {
			want = append(want, c.want)
		}
		if got := set.findAlarms("port", now); !slices.Equal(slices.Collect(maps.Keys(got)), want) {
			t.Errorf("%s: got %q, want the causes %q", name, got, want)
		}
	}
}
