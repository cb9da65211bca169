package guard

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// cheapOnlyHeader is the request header with which a client asks the server to fail the request rather than
// do expensive work.
const cheapOnlyHeader = "pemba-cheap-only"

// These are the values of authz.Caller.Credential.
const (
	CredentialKey         = "key"
	CredentialCertificate = "certificate"
	CredentialIDToken     = "ID token"
	CredentialIAMToken    = "IAM token"
)

// These values of work.Owner.Kind are used only by this package.
const (
	// kindTenants is the kind of owner for callers that are restricted to a list of tenants. Callers with the
	// same list share an owner.
	kindTenants = "tenants"
	// kindSubject is the kind of owner for IAM subjects that have no organization.
	kindSubject = "subject"
	// kindAddress is the kind of owner for anonymous callers, which are known only by their network address.
	kindAddress = "address"
)

// ownerOf returns the owner that a caller's resource usage is charged to. All credentials for the same
// tenants map to one owner, so creating more keys does not increase a tenant's share.
func (c *call) ownerOf(caller *authz.Caller) work.Owner {
	r := caller.Privileges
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

// addressOwner returns the owner to charge for a caller that is known only by its network address.
func (c *call) addressOwner() work.Owner {
	return work.Owner{Kind: kindAddress, Name: c.source().network}
}

// CallerOf returns the sender of the request that ctx belongs to. The caller's name comes from its key, token
// or certificate, and defaults to audit.Anonymous.
//
// If the request came through a trusted proxy, the result has the original client's address. API adapters
// must use this address rather than the peer address.
func CallerOf(ctx context.Context) authz.Caller {
	if c := callOf(ctx); c != nil {
		return c.describeCaller()
	}
	return authz.Caller{Name: audit.Anonymous}
}

// describeCaller returns c.caller with the fallback name, the address and the change reason filled in. They
// are computed on demand, because most requests never need them.
func (c *call) describeCaller() authz.Caller {
	caller := c.caller
	caller.Name = cmp.Or(caller.Name, c.conn.certificate.Name, audit.Anonymous)
	caller.Address = c.source().address
	caller.Reason = c.reason
	return caller
}

// callerName returns the name of the caller for the log.
func (c *call) callerName() string {
	switch {
	case c.caller.Name != "":
		return c.caller.Credential + " " + c.caller.Name
	case c.pool == nil || c.owner.Kind == kindAddress || c.owner == healthOwner:
		return c.source().network
	}
	return c.owner.String()
}

// taskConfig returns the scheduler configuration for an admitted call, which determines who is charged for
// its CPU time. If the server requires credentials, all unverified callers in a pool are charged as a single
// owner.
func (c *call) taskConfig() work.TaskConfig {
	config := work.TaskConfig{Owner: c.owner.Whole(), IsCheapOnly: isCheapOnly}
	if c.pool == c.server.pools.clients {
		config.HasManyTenants = c.owner.Kind != work.KindTenant && c.owner.Kind != work.KindOrganization
	} else {
		config.Owner = work.Owner{Kind: "pool", Name: c.pool.name}
	}
	return config
}

// isCheapOnly reports whether the request that ctx belongs to has the pemba-cheap-only header.
func isCheapOnly(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, cheapOnlyHeader)) > 0
}

// certificateCaller returns the caller that a connection's verified certificate identifies. It returns
// the zero Caller if there is no such certificate.
func certificateCaller(state *tls.ConnectionState) authz.Caller {
	if len(state.VerifiedChains) == 0 {
		return authz.Caller{}
	}
	c := state.VerifiedChains[0][0]
	return authz.Caller{Name: nameOf(c), Credential: CredentialCertificate, Expires: c.NotAfter}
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
