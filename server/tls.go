package server

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/system"
)

// A tlsServer is the TLS side of a port: certificate, key and, if clients must
// have certificates, the authorities for these.
type tlsServer struct {
	config           *tls.Config // used for handshakes until the files change; keeps session tickets
	expires          time.Time   // of the certificate
	authorityExpires time.Time   // see authorityExpiry
}

// loadTLS reads a certificate with its chain and key, and ca, the authorities
// of clients, "" = clients need no certificate.
func loadTLS(log *slog.Logger, cert, key, ca string) (*reloader[tlsServer], error) {
	return newReloader(log, func(contents [][]byte, previous *tlsServer) (*tlsServer, error) {
		pair, pairErr := system.ParseCertificate(contents[0], contents[1], cert, key)
		switch {
		case pairErr != nil && previous == nil:
			return nil, pairErr
		case pairErr != nil: // the removal of an authority must still take effect
			pair = previous.config.Certificates[0]
		case time.Now().After(pair.Leaf.NotAfter):
			log.Warn("the certificate has expired, so clients will reject this node", "certificate", cert, "expired", pair.Leaf.NotAfter)
		}
		config := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: guard.Protocols, Certificates: []tls.Certificate{pair}}
		var caErr error
		if ca != "" {
			config.ClientAuth = tls.RequireAndVerifyClientCert
			config.ClientCAs, caErr = parseAuthorities(contents[2], ca)
		}
		return &tlsServer{config, pair.Leaf.NotAfter, authorityExpiry(&pair, contents[2])}, errors.Join(pairErr, caErr)
	}, cert, key, ca)
}

// parseAuthorities returns an empty pool with its error: a file without certificates trusts none.
func parseAuthorities(data []byte, file string) (*x509.CertPool, error) {
	pool, err := system.ParseAuthorities(data, file)
	if err != nil {
		return x509.NewCertPool(), err // nil would mean the system's authorities
	}
	return pool, nil
}

// authorityExpiry returns when the first of the authorities in a PEM file or in the chain of pair
// expires; zero = there are none.
func authorityExpiry(pair *tls.Certificate, authorities []byte) (first time.Time) {
	all := slices.Clone(pair.Certificate[1:])
	for block, rest := pem.Decode(authorities); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block.Bytes)
	}
	for _, der := range all {
		if c, err := x509.ParseCertificate(der); err == nil && (first.IsZero() || c.NotAfter.Before(first)) {
			first = c.NotAfter
		}
	}
	return first
}

// refusesNodes returns why a port with this configuration refuses a node with the same one, which asks
// it for its cluster before it joins; nil = it does not.
func (s *tlsServer) refusesNodes() error {
	if s.config.ClientCAs == nil {
		return nil
	}
	certificates, err := chainOf(&s.config.Certificates[0])
	if err != nil {
		return err
	}
	return verifyChain(certificates, s.config.ClientCAs, x509.ExtKeyUsageClientAuth)
}

// tlsConfig returns a configuration that follows the files; nil = plaintext.
func tlsConfig(f *reloader[tlsServer]) *tls.Config {
	if f == nil {
		return nil
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: guard.Protocols,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return f.current().config, nil },
	}
}

// clientCAs returns a function that returns the current authorities of clients' certificates; nil =
// clients need no certificate.
func clientCAs(f *reloader[tlsServer]) func() *x509.CertPool {
	if f == nil || f.current().config.ClientCAs == nil {
		return nil
	}
	return func() *x509.CertPool { return f.current().config.ClientCAs }
}
