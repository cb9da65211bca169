package guard

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// cheapOnlyHeader marks a request that must fail instead of doing expensive work.
const cheapOnlyHeader = "pemba-cheap-only"

// A Caller is the sender of a request, as far as its credentials identify it.
type Caller struct {
	// Name identifies the caller in the audit trail. It is empty if the caller has no credentials.
	Name string
	// Credential is CredentialKey, CredentialCertificate, CredentialIDToken or CredentialIAMToken.
	Credential string
	// Expires is when the certificate or the token expires. It is zero for a key.
	Expires time.Time
	// Rights says what the caller may do. If it is nil, the caller may do everything.
	Rights *authz.Rights
}

// These are the values of Caller.Credential.
const (
	CredentialKey         = "key"
	CredentialCertificate = "certificate"
	CredentialIDToken     = "ID token"
	CredentialIAMToken    = "IAM token"
)

// These are the kinds of owners that only the guard knows.
const (
	// kindTenants is the kind of the owner of all callers that are limited to the same list of tenants.
	kindTenants = "tenants"
	// kindSubject is the kind of a subject of the IAM that belongs to no organization.
	kindSubject = "subject"
	// kindAddress is the kind of a caller that has no name, and is identified by its network.
	kindAddress = "address"
)

// ownerOf returns whose share a sender uses. More credentials for the same tenants give no larger share.
func (c *call) ownerOf(caller *Caller) work.Owner {
	r := caller.Rights
	switch {
	case r != nil && len(r.Tenants) == 1 && !strings.HasSuffix(r.Tenants[0], "*"):
		return work.Owner{Kind: work.KindTenant, Name: r.Tenants[0], Caller: caller.Name}
	case r != nil && r.Tenants != nil:
		return work.Owner{Kind: kindTenants, Name: strings.Join(r.Tenants, ","), Caller: caller.Name}
	case caller.Name != "":
		return work.Owner{Kind: caller.Credential, Name: caller.Name}
	}
	return c.addressOwner()
}

// addressOwner returns the owner of a sender that is known only by its address.
func (c *call) addressOwner() work.Owner {
	return work.Owner{Kind: kindAddress, Name: c.source().network}
}

// CallerOf returns the authenticated sender of the request that ctx belongs to. It returns the zero
// Caller if ctx belongs to no request.
func CallerOf(ctx context.Context) Caller {
	if c := callOf(ctx); c != nil {
		return c.caller
	}
	return Caller{}
}

// AuditCaller returns the name, the address and the reason that the audit trail records for the request of ctx.
// The name is that of the caller's key or ID token, or else that of its certificate. Behind a trusted
// proxy, the address is that of the proxy's client. Front doors must not use the address of the peer.
func AuditCaller(ctx context.Context) authz.Caller {
	if c := callOf(ctx); c != nil {
		return c.auditCaller()
	}
	return authz.Caller{Name: audit.Anonymous}
}

func (c *call) auditCaller() authz.Caller {
	return authz.Caller{Name: cmp.Or(c.caller.Name, c.conn.certificate.Name, audit.Anonymous), Address: c.source().address, Reason: c.reason}
}

// callerName returns the name of the caller for the log.
func (c *call) callerName() string {
	switch {
	case c.caller.Name != "":
		return c.caller.Credential + " " + c.caller.Name
	case c.pool == nil || c.owner.Kind == kindAddress:
		return c.source().network
	}
	return c.owner.String()
}

// workCaller returns on whose behalf an admitted call uses processor time. All callers without verified
// credentials share the time of their pool, unless the server requires no credentials.
func (c *call) workCaller() work.Caller {
	caller := work.Caller{Owner: c.owner.Whole(), IsCheapOnly: isCheapOnly}
	if c.pool == c.server.pools.clients {
		caller.HasManyTenants = c.owner.Kind != work.KindTenant && c.owner.Kind != work.KindOrganization
	} else {
		caller.Owner = work.Owner{Kind: "pool", Name: c.pool.name}
	}
	return caller
}

// isCheapOnly reports whether the request of ctx has asked not to do expensive work.
func isCheapOnly(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, cheapOnlyHeader)) > 0
}

// certificateCaller returns the caller that a connection's verified certificate identifies. It returns
// the zero Caller if there is no such certificate.
func certificateCaller(state *tls.ConnectionState) Caller {
	if len(state.VerifiedChains) == 0 {
		return Caller{}
	}
	c := state.VerifiedChains[0][0]
	return Caller{Name: nameOf(c), Credential: CredentialCertificate, Expires: c.NotAfter}
}

// nameOf returns the first URI of a certificate, or else its first DNS name, or else its common name.
func nameOf(c *x509.Certificate) string {
	switch {
	case len(c.URIs) > 0:
		return c.URIs[0].String()
	case len(c.DNSNames) > 0:
		return c.DNSNames[0]
	}
	return c.Subject.CommonName
}
