package guard

import (
	"context"
	"crypto/x509"
	"net"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// watchCertificate periodically verifies a client's certificate chain until ctx is done. It closes conn if a
// certificate has expired or its CA is no longer trusted. The client can then reconnect with its current
// certificate. The chain starts with the leaf certificate.
func (p *port) watchCertificate(ctx context.Context, conn net.Conn, chain []*x509.Certificate) {
	tick := time.NewTicker(p.recheck)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// This verifies the certificates as the TLS handshake does, and takes about 30 µs.
		if err := system.VerifyChain(chain, p.cas(), x509.ExtKeyUsageClientAuth); err != nil {
			p.log.Info("connection closed: the client's certificate is no longer valid", "client", nameOf(chain[0]), "err", err)
			conn.Close()
			return
		}
	}
}
