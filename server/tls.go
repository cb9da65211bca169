package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/internal/system"
)

// A tlsServer is the loaded TLS configuration of the client port.
type tlsServer struct {
	// config is reused for all handshakes until the files change. A new tls.Config would invalidate session
	// tickets.
	config       *tls.Config
	certificates *certificateSet
}

// loadTLS loads the server's certificate chain and private key from the named files. If a CA file is also
// given, clients must present a certificate signed by one of its CAs.
func loadTLS(log *slog.Logger, cert, key, ca string) (*reloader[tlsServer], error) {
	return newReloader(log, func(contents [][]byte, previous *tlsServer) (*tlsServer, error) {
		pair, pairErr := system.ParseCertificate(contents[0], contents[1], cert, key)
		switch {
		case pairErr != nil && previous == nil:
			return nil, pairErr
		case pairErr != nil:
			// The new certificate is invalid. Keep the previous one and go on, so that changes to the CA file
			// still take effect.
			pair = previous.config.Certificates[0]
		case time.Now().After(pair.Leaf.NotAfter):
			log.Warn("the certificate has expired, so clients will reject this node", "certificate", cert, "expired", pair.Leaf.NotAfter)
		}
		config := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: guard.Protocols, Certificates: []tls.Certificate{pair}}
		var caErr error
		if ca != "" {
			config.ClientAuth = tls.RequireAndVerifyClientCert
			config.ClientCAs, caErr = parseCAs(contents[2], ca)
		}
		loaded := &tlsServer{config: config, certificates: newCertificateSet(&pair, contents[2])}
		// Treat every CA as required, because the node cannot know which CAs issued its clients'
		// certificates.
		loaded.certificates.requireAll()
		return loaded, errors.Join(pairErr, caErr)
	}, cert, key, ca)
}

// parseCAs parses a PEM file of CAs. If that fails, it returns an empty pool along with the error, so that no
// client is trusted.
func parseCAs(data []byte, file string) (*x509.CertPool, error) {
	pool, err := system.ParseCAs(data, file)
	if err != nil {
		return x509.NewCertPool(), err // nil would mean the system's CAs
	}
	return pool, nil
}

// checkAcceptsOwnCertificate returns an error if the port would reject its own certificate as a client
// certificate. That matters in a cluster, because a joining node presents this certificate to the client
// ports of the other nodes.
func (s *tlsServer) checkAcceptsOwnCertificate() error {
	if s.config.ClientCAs == nil {
		return nil
	}
	certificates, err := chainOf(&s.config.Certificates[0])
	if err != nil {
		return err
	}
	return system.VerifyChain(certificates, s.config.ClientCAs, x509.ExtKeyUsageClientAuth)
}

// tlsConfig returns a configuration whose handshakes use the files that r loaded last. It returns
// nil, meaning plaintext, if r is nil.
func tlsConfig(r *reloader[tlsServer]) *tls.Config {
	if r == nil {
		return nil
	}
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		NextProtos:         guard.Protocols,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return r.current().config, nil },
	}
}

// clientCAs returns a function that returns the current CAs for client certificates. It returns nil if
// clients need no certificate.
func clientCAs(r *reloader[tlsServer]) func() *x509.CertPool {
	if r == nil || r.current().config.ClientCAs == nil {
		return nil
	}
	return func() *x509.CertPool { return r.current().config.ClientCAs }
}
