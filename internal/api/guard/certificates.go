package guard

import (
	"context"
	"crypto/x509"
	"net"
	"time"
)

// follow closes conn when a new handshake would refuse the certificates that its client
// has shown, its own first: one has expired, or its authority was removed. The client then
// connects again with the certificate that it has by now. It ends with ctx.
func (p *port) follow(ctx context.Context, conn net.Conn, shown []*x509.Certificate) {
	tick := time.NewTicker(p.recheck)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := verifyClient(shown, p.authorities()); err != nil {
			p.log.Info("connection closed: the client's certificate is no longer valid", "client", nameOf(shown[0]), "err", err)
			conn.Close()
			return
		}
	}
}

// verifyClient verifies certificates as the TLS handshake does, in some 30 µs.
func verifyClient(shown []*x509.Certificate, authorities *x509.CertPool) error {
	intermediates := x509.NewCertPool()
	for _, c := range shown[1:] {
		intermediates.AddCert(c)
	}
	_, err := shown[0].Verify(x509.VerifyOptions{
		Roots: authorities, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	return err
}
