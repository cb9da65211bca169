package guard

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

func TestCallerOf_IsAKeyElseACertificateElseAnAddress(t *testing.T) {
	at := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 1234}
	shown := credentials.TLSInfo{State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{DNSNames: []string{"app"}}}}}}
	for want, c := range map[string]struct {
		key  string
		peer peer.Peer
	}{
		"key app":         {"right", peer.Peer{Addr: at, AuthInfo: shown}},
		"certificate app": {"an IAM token", peer.Peer{Addr: at, AuthInfo: shown}},
		"10.0.0.1":        {"", peer.Peer{Addr: at}},
	} {
		ctx := metadata.NewIncomingContext(peer.NewContext(context.Background(), &c.peer), metadata.Pairs("authorization", "Bearer "+c.key))
		if got, cheapOnly := CallerOf(Keys(right))(ctx); got != want || cheapOnly {
			t.Errorf("got %q, %v, want %q", got, cheapOnly, want)
		}
	}
}
