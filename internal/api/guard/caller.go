package guard

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"time"
	"unique"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
)

// cheapOnlyHeader is the header of requests that must end instead of becoming expensive.
const cheapOnlyHeader = "pemba-cheap-only"

// A Caller is who has sent a request, as far as its credentials prove that.
type Caller struct {
	Name       string        // for the audit trail; "" = it has no credentials
	Credential string        // CredentialKey, CredentialCertificate or CredentialIDToken
	Expires    time.Time     // of the certificate or ID token; zero = it is a key
	Rights     *authz.Rights // nil = everything
}

// Kinds of credentials.
const (
	CredentialKey         = "key"
	CredentialCertificate = "certificate"
	CredentialIDToken     = "ID token"
)

// A callerID says who holds a share. It is interned, because each call looks it up in maps.
type callerID = unique.Handle[callerIdentity]

type callerIdentity struct {
	name  string // "KIND NAME" by its credential, or an address
	group string // see SubjectFunc
}

type cachedID struct {
	kind, name string
	id         callerID
}

// idOf returns the ID of a caller on this connection. Without a name, the caller is its address.
func (c *conn) idOf(kind, name string) callerID { return c.idIn("", kind, name) }

// idIn is idOf for a caller in a group.
func (c *conn) idIn(group, kind, name string) callerID {
	if last := c.lastCaller.Load(); last != nil && last.kind == kind && last.name == name && last.id.Value().group == group {
		return last.id
	}
	text := c.network
	if name != "" {
		text = kind + " " + name
	}
	id := unique.Make(callerIdentity{text, group})
	c.lastCaller.Store(&cachedID{kind, name, id})
	return id
}

// CallerOf returns the client that has sent the request of a context.
func CallerOf(ctx context.Context) Caller {
	if c := callOf(ctx); c != nil {
		return c.caller
	}
	return Caller{}
}

// AuditCaller describes the caller for the audit trail: the name of its key or else of its certificate,
// and its address.
func AuditCaller(ctx context.Context) authz.Caller {
	if c := callOf(ctx); c != nil {
		return c.auditCaller()
	}
	return authz.Caller{Name: audit.Anonymous}
}

func (c *call) auditCaller() authz.Caller {
	return authz.Caller{Name: cmp.Or(c.caller.Name, c.conn.certificate.Name, audit.Anonymous), Address: c.conn.address}
}

// callerName names the caller in the log.
func (c *call) callerName() string {
	if c.pool != nil {
		return c.id.Value().name
	}
	return c.conn.idOf(c.caller.Credential, c.caller.Name).Value().name
}

// SchedulingCaller is the function for authz.Options.Caller, which divides processor time. Callers without
// verified credentials count as one, unless the server requires none.
func SchedulingCaller(ctx context.Context) (name string, isCheapOnly bool) {
	switch c := callOf(ctx); {
	case c == nil || c.pool == nil:
	case c.pool == c.server.pools.clients:
		name = c.id.Value().name
	default:
		name = c.pool.name
	}
	return name, len(metadata.ValueFromIncomingContext(ctx, cheapOnlyHeader)) > 0
}

// certificateCaller returns the client by the first name of the certificate that it has proven to
// have; zero = none.
func certificateCaller(state *tls.ConnectionState) Caller {
	if len(state.VerifiedChains) == 0 {
		return Caller{}
	}
	c := state.VerifiedChains[0][0]
	return Caller{Name: nameOf(c), Credential: CredentialCertificate, Expires: c.NotAfter}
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
