package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/system"
)

// nodeTLS is the loaded configuration for TLS between nodes. It holds this node's certificate, along with the
// CAs and names that are used to verify other nodes.
type nodeTLS struct {
	pair  tls.Certificate
	roots *x509.CertPool
	names []string

	certificates *certificateSet
}

// loadNodeTLS reads the TLS files that c names. It logs a warning if other nodes would reject this node's
// certificate.
func loadNodeTLS(log *slog.Logger, c *ClusterConfig) (*reloader[nodeTLS], error) {
	return newReloader(log, func(contents [][]byte, previous *nodeTLS) (*nodeTLS, error) {
		pair, pairErr := system.ParseCertificate(contents[0], contents[1], c.TLSCert, c.TLSKey)
		if pairErr != nil {
			if previous == nil {
				return nil, pairErr
			}
			// The new certificate is invalid. Keep the previous one and go on, so that changes to the CA file
			// still take effect.
			pair = previous.pair
		}
		roots, err := system.ParseCAs(contents[2], c.TLSCA)
		if err != nil {
			// Keep the previous CAs. A node always needs at least one, so an empty file is a mistake rather
			// than a revocation.
			return nil, err
		}
		n := &nodeTLS{pair: pair, roots: roots, names: c.TLSNames, certificates: newCertificateSet(&pair, contents[2])}
		if err := n.verifyOwn(); err != nil {
			log.Warn("nodes with the same --node-tls-ca and --node-tls-names would reject this node", "certificate", c.TLSCert, "err", err)
		}
		return n, pairErr
	}, c.TLSCert, c.TLSKey, c.TLSCA)
}

// nodeTLSConfig returns the client and server configurations for connections between nodes. Each
// handshake uses the files that r loaded last. Both sides require a certificate and check its name
// against the list of node names, not against the peer's address.
func nodeTLSConfig(r *reloader[nodeTLS]) *cluster.NodeTLS {
	return &cluster.NodeTLS{
		Server: &tls.Config{
			MinVersion:       tls.VersionTLS13,
			ClientAuth:       tls.RequireAnyClientCert,
			GetCertificate:   func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &r.current().pair, nil },
			VerifyConnection: func(s tls.ConnectionState) error { return r.current().verify(s, x509.ExtKeyUsageClientAuth) },
		},
		Client: &tls.Config{
			MinVersion: tls.VersionTLS13,
			// VerifyConnection replaces the standard verification.
			InsecureSkipVerify:   true,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &r.current().pair, nil },
			VerifyConnection:     func(s tls.ConnectionState) error { return r.current().verify(s, x509.ExtKeyUsageServerAuth) },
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

// verifyOwn checks that this node would accept its own certificate, both as a server's and as a client's.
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

// check verifies a certificate chain, which starts with the leaf. The chain must lead to a trusted CA and
// permit the given key usage, and the leaf must have an accepted node name.
func (n *nodeTLS) check(certificates []*x509.Certificate, usage x509.ExtKeyUsage) error {
	if err := system.VerifyChain(certificates, n.roots, usage); err != nil {
		return err
	}
	leaf := certificates[0]
	for _, name := range append([]string{leaf.Subject.CommonName}, leaf.DNSNames...) {
		if name != "" && slices.Contains(n.names, name) {
			return nil
		}
	}
	return fmt.Errorf("it contains the names %q and %q, but none of --node-tls-names", leaf.Subject.CommonName, leaf.DNSNames)
}

// chainOf parses a certificate chain and returns it with the leaf first.
func chainOf(pair *tls.Certificate) ([]*x509.Certificate, error) {
	return x509.ParseCertificates(slices.Concat(pair.Certificate...))
}
