package guard

import (
	"context"
	"crypto/x509"
	"net"
	"time"
)

// watchCertificate closes conn as soon as a new handshake would refuse the client's certificates,
// because one has expired or its authority has been removed. The client can then connect again with
// its current certificate. chain begins with the client's own certificate. The watch ends with ctx.
func (p *port) watchCertificate(ctx context.Context, conn net.Conn, chain []*x509.Certificate) {
	tick := time.NewTicker(p.recheck)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := verifyClient(chain, p.authorities()); err != nil {
			p.log.Info("connection closed: the client's certificate is no longer valid", "client", nameOf(chain[0]), "err", err)
			conn.Close()
			return
		}
	}
}

// verifyClient verifies a client's certificates as the TLS handshake does. It takes about 30 µs.
func verifyClient(chain []*x509.Certificate, authorities *x509.CertPool) error {
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: authorities, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	return err
}
