package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/system"
)

// nodeTLS has the certificate of a node, the authorities of other nodes' certificates, and the names that
// these may have.
type nodeTLS struct {
	pair  tls.Certificate
	roots *x509.CertPool
	names []string

	authorityExpires time.Time // see authorityExpiry
}

// loadNodeTLS reads the files of c, and warns of a certificate that other nodes would refuse.
func loadNodeTLS(log *slog.Logger, c *ClusterConfig) (*reloader[nodeTLS], error) {
	return newReloader(log, func(contents [][]byte, previous *nodeTLS) (*nodeTLS, error) {
		pair, pairErr := system.ParseCertificate(contents[0], contents[1], c.TLSCert, c.TLSKey)
		if pairErr != nil {
			if previous == nil {
				return nil, pairErr
			}
			pair = previous.pair // the removal of an authority must still take effect
		}
		roots, err := system.ParseAuthorities(contents[2], c.TLSCA)
		if err != nil {
			return nil, err // a node always needs an authority, so this is no removal
		}
		n := &nodeTLS{pair, roots, c.Names, authorityExpiry(&pair, contents[2])}
		if err := n.verifyOwn(); err != nil {
			log.Warn("nodes with the same --node-tls-ca and --node-names would refuse this node", "certificate", c.TLSCert, "err", err)
		}
		return n, pairErr
	}, c.TLSCert, c.TLSKey, c.TLSCA)
}

// nodeTLSConfig returns the configurations for both sides of node connections, which follow f. Each side
// requires a certificate and checks its name against the list of nodes, not against the address.
func nodeTLSConfig(f *reloader[nodeTLS]) *cluster.NodeTLS {
	return &cluster.NodeTLS{
		Server: &tls.Config{
			MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAnyClientCert,
			GetCertificate:   func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &f.current().pair, nil },
			VerifyConnection: func(s tls.ConnectionState) error { return f.current().verify(s, x509.ExtKeyUsageClientAuth) },
		},
		Client: &tls.Config{
			MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, // VerifyConnection verifies
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &f.current().pair, nil },
			VerifyConnection:     func(s tls.ConnectionState) error { return f.current().verify(s, x509.ExtKeyUsageServerAuth) },
		},
	}
}

// verify checks the peer's certificate.
func (n *nodeTLS) verify(s tls.ConnectionState, usage x509.ExtKeyUsage) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the other node sent no certificate")
	}
	if err := n.check(s.PeerCertificates, usage); err != nil {
		return fmt.Errorf("verify the other node's certificate: %w", err)
	}
	return nil
}

// verifyOwn checks the node's own certificate for both sides.
func (n *nodeTLS) verifyOwn() error {
	certificates, err := chainOf(&n.pair)
	if err != nil {
		return err
	}
	if err := n.check(certificates, x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	return n.check(certificates, x509.ExtKeyUsageClientAuth)
}

// check returns nil if the first certificate, with the others as its chain, is of
// one of the authorities, is meant for usage and names one of the nodes.
func (n *nodeTLS) check(certificates []*x509.Certificate, usage x509.ExtKeyUsage) error {
	if err := verifyChain(certificates, n.roots, usage); err != nil {
		return err
	}
	leaf := certificates[0]
	for _, name := range append([]string{leaf.Subject.CommonName}, leaf.DNSNames...) {
		if name != "" && slices.Contains(n.names, name) {
			return nil
		}
	}
	return fmt.Errorf("it contains the names %q and %q, but none of --node-names", leaf.Subject.CommonName, leaf.DNSNames)
}

// chainOf returns a certificate, followed by its chain.
func chainOf(pair *tls.Certificate) ([]*x509.Certificate, error) {
	certificates := make([]*x509.Certificate, len(pair.Certificate))
	for i, der := range pair.Certificate {
		var err error
		if certificates[i], err = x509.ParseCertificate(der); err != nil {
			return nil, err
		}
	}
	return certificates, nil
}

// verifyChain returns nil if the first certificate, with the others as its chain, is of one of the
// authorities and is meant for usage.
func verifyChain(certificates []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) error {
	chain := x509.NewCertPool()
	for _, c := range certificates[1:] {
		chain.AddCert(c)
	}
	_, err := certificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: chain, KeyUsages: []x509.ExtKeyUsage{usage}})
	return err
}
