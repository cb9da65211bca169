package guard

import (
	"cmp"
	"context"
	"crypto/x509"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
)

// cheapOnly is the header of requests that must end instead of becoming expensive.
const cheapOnly = "pemba-cheap-only"

// A Client is who has sent a request, as far as it has shown that.
type Client struct {
	Name    string        // for the audit trail; "" = it has shown nothing
	Shown   string        // ShownKey, ShownCertificate or ShownIDToken
	Expires time.Time     // of the certificate or ID token; zero = it is a key
	Rights  *authz.Rights // nil = everything
}

// What clients show.
const (
	ShownKey         = "key"
	ShownCertificate = "certificate"
	ShownIDToken     = "ID token"
)

type clientKey struct{}

func withClient(ctx context.Context, c Client) context.Context {
	if c.Name == "" {
		return ctx
	}
	return context.WithValue(ctx, clientKey{}, c)
}

// ClientOf returns the client that has sent the request of a context. Services that are
// Questions do not learn that.
func ClientOf(ctx context.Context) Client {
	if c, ok := ctx.Value(clientKey{}).(Client); ok {
		return c
	}
	if p, ok := peer.FromContext(ctx); ok {
		if name, expires := certificateName(p.AuthInfo); name != "" {
			return Client{Name: name, Shown: ShownCertificate, Expires: expires}
		}
	}
	return Client{}
}

// Caller describes the caller for the audit trail: the name of its key or else of its certificate,
// and its address.
func Caller(ctx context.Context) authz.Caller {
	caller := authz.Caller{}
	if p, ok := peer.FromContext(ctx); ok {
		caller.Address = p.Addr.String()
		if host, _, err := net.SplitHostPort(caller.Address); err == nil {
			caller.Address = host
		}
	}
	caller.Name = cmp.Or(ClientOf(ctx).Name, audit.Anonymous)
	return caller
}

// CallerOf returns the function for authz.Options.Caller. A caller is a key, else
// the client's certificate, else its address.
func CallerOf(clients Clients) func(context.Context) (name string, cheapOnly bool) {
	g := guard{clients: clients}
	return func(ctx context.Context) (string, bool) {
		return g.whoAsks(ctx), len(metadata.ValueFromIncomingContext(ctx, cheapOnly)) > 0
	}
}

func (g guard) whoAsks(ctx context.Context) string {
	if g.clients != nil {
		if c, err := g.clientOf(ctx); err == nil {
			return c.Shown + " " + c.Name
		}
	}
	if c := ClientOf(ctx); c.Name != "" {
		return c.Shown + " " + c.Name
	}
	return Caller(ctx).Address
}

// certificateName returns the first name of the certificate that a client has proven
// to have, "" = none, and when it expires.
func certificateName(info credentials.AuthInfo) (name string, expires time.Time) {
	t, ok := info.(credentials.TLSInfo)
	if !ok || len(t.State.VerifiedChains) == 0 {
		return "", time.Time{}
	}
	c := t.State.VerifiedChains[0][0]
	return nameOf(c), c.NotAfter
}

func nameOf(c *x509.Certificate) string {
	switch {
	case len(c.URIs) > 0:
		return c.URIs[0].String()
	case len(c.DNSNames) > 0:
		return c.DNSNames[0]
	}
	return c.Subject.CommonName
}
