package server

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

const (
	// expiryNotice is how far in advance the node warns that a certificate or key will expire.
	// caExpiryNotice is the same for a CA, which takes longer to replace.
	expiryNotice   = 14 * 24 * time.Hour
	caExpiryNotice = 30 * 24 * time.Hour
	// overdueNotice is the remaining lifetime at which the warning about a certificate becomes critical. It is
	// long enough to cover a weekend.
	overdueNotice = 3 * 24 * time.Hour
	// These divisors shorten the warning periods for short-lived certificates, to at most 1/4 and 1/20 of the
	// lifetime. That avoids false alarms with automatic issuers, which usually renew after two thirds of the
	// lifetime, and sometimes only after 90%.
	expiryDivisor  = 4
	overdueDivisor = 20
)

// A certificateSet holds the certificates of one TLS endpoint, so that their expiry can be monitored.
type certificateSet struct {
	// chain is the endpoint's own certificate, followed by its intermediates. It is empty if the endpoint has none.
	chain []*x509.Certificate
	// cas lists all trusted CAs. The required ones are those whose expiry would make connections fail.
	cas, required []*x509.Certificate
}

// newCertificateSet parses an endpoint's own certificate, which may be nil, and a PEM file of CAs. It skips
// anything that it cannot parse. It marks two CAs as required: the issuer of the endpoint's certificate, and
// the CA that expires last.
func newCertificateSet(pair *tls.Certificate, cas []byte) *certificateSet {
	s := &certificateSet{}
	add := func(list *[]*x509.Certificate, der []byte) {
		if c, err := x509.ParseCertificate(der); err == nil {
			*list = append(*list, c)
		}
	}
	if pair != nil {
		for _, der := range pair.Certificate {
			add(&s.chain, der)
		}
	}
	for block, rest := pem.Decode(cas); block != nil; block, rest = pem.Decode(rest) {
		add(&s.cas, block.Bytes)
	}
	s.requireOneOf(func(*x509.Certificate) bool { return true })
	s.requireOneOf(func(ca *x509.Certificate) bool {
		return slices.ContainsFunc(s.chain, func(c *x509.Certificate) bool {
			return bytes.Equal(c.RawIssuer, ca.RawSubject) && c.CheckSignatureFrom(ca) == nil
		})
	})
	return s
}

// requireOneOf finds the CAs that satisfy the predicate, and marks the longest-lived one as required.
func (s *certificateSet) requireOneOf(matches func(*x509.Certificate) bool) {
	var last *x509.Certificate
	for _, ca := range s.cas {
		if matches(ca) && (last == nil || ca.NotAfter.After(last.NotAfter)) {
			last = ca
		}
	}
	if last != nil {
		s.required = append(s.required, last)
	}
}

// requireAll marks each CA as required, unless it has been renewed under the same name.
func (s *certificateSet) requireAll() {
	for _, ca := range s.cas {
		s.requireOneOf(func(other *x509.Certificate) bool { return bytes.Equal(other.RawSubject, ca.RawSubject) })
	}
}

// expiries returns the expiry time of the endpoint's own certificate, and the earliest expiry time of any
// intermediate or CA. Each result is the zero time if there is no such certificate.
func (s *certificateSet) expiries() (own, ca time.Time) {
	for i, c := range slices.Concat(s.chain, s.cas) {
		if i == 0 && len(s.chain) > 0 {
			own = c.NotAfter
		} else if ca.IsZero() || c.NotAfter.Before(ca) {
			ca = c.NotAfter
		}
	}
	return own, ca
}

// findAlarms returns a message for each certificate that is invalid or close to expiry at the given time. The
// messages are grouped by the alarm that they raise.
func (s *certificateSet) findAlarms(endpoint string, now time.Time) map[commitlog.Cause][]string {
	found := map[commitlog.Cause][]string{}
	for i, c := range slices.Concat(s.chain, s.cas) {
		what := fmt.Sprintf("the CA %q", c.Subject.CommonName)
		notice := caExpiryNotice
		if i == 0 && len(s.chain) > 0 {
			what = "the certificate"
			notice = expiryNotice
		}
		add := func(cause commitlog.Cause, verb string, at time.Time) {
			found[cause] = append(found[cause], fmt.Sprintf("%s of the %s %s %s UTC", what, endpoint, verb, at.UTC().Format(time.DateTime)))
		}
		isOwn := i < len(s.chain)
		isRequired := isOwn || slices.Contains(s.required, c)
		left := c.NotAfter.Sub(now)
		lifetime := c.NotAfter.Sub(c.NotBefore)
		switch {
		case isRequired && left < 0:
			add(commitlog.AlarmCertificateExpiryImminent, "expired on", c.NotAfter)
		case isRequired && left < min(overdueNotice, lifetime/overdueDivisor):
			add(commitlog.AlarmCertificateExpiryImminent, "expires on", c.NotAfter)
		case isOwn && now.Before(c.NotBefore):
			add(commitlog.AlarmCertificateExpiryImminent, "is not valid before", c.NotBefore)
		case left < min(notice, lifetime/expiryDivisor):
			add(commitlog.AlarmCredentialExpiring, "on", c.NotAfter)
		}
	}
	return found
}

// followCertificateInterval is how often an edge rereads its TLS files to check their expiry.
const followCertificateInterval = 10 * time.Second

// loadFollowCertificates rereads the certificates that an edge uses to connect to its cluster, so that their
// expiry can be monitored.
func (s *Server) loadFollowCertificates() {
	s.followCertificates.Store(newCertificateSet(s.edge.TLS.Current()))
}
