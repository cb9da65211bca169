package guard

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"strings"
	"time"
	"unique"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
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

// A callerID identifies the owner of a share. It is interned, because every call looks it up in maps.
type callerID = unique.Handle[callerIdentity]

// A callerIdentity is the value behind a callerID.
type callerIdentity struct {
	// name is the kind of the caller's credential and its name, such as "key billing". For a caller
	// without a name, it is the network address.
	name string
	// group is the tenant, list of tenants or organization whose share the caller divides with others. It
	// is the zero value if the caller has its own share.
	group work.Owner
}

// kindTenants is the kind of the group of all callers that are limited to the same list of tenants.
const kindTenants = "tenants"

// groupOf returns the group of a caller with these rights. More credentials for the same tenants give no
// larger share.
func groupOf(r *authz.Rights) work.Owner {
	switch {
	case r == nil || r.Tenants == nil:
		return work.Owner{}
	case len(r.Tenants) == 1 && !strings.HasSuffix(r.Tenants[0], "*"):
		return work.Tenant(r.Tenants[0])
	}
	return work.Owner{Kind: kindTenants, Name: strings.Join(r.Tenants, ",")}
}

// String names the caller and its group, such as "key billing of tenant shop".
func (id callerIdentity) String() string {
	if id.group == (work.Owner{}) {
		return id.name
	}
	return id.name + " of " + id.group.String()
}

// A cachedID remembers the arguments from which a callerID was made.
type cachedID struct {
	kind, name string
	id         callerID
}

// kindAddress is the kind of a caller that has no name, and is identified by its network.
const kindAddress = "address"

// idOf returns the ID of the call's sender, given the kind of its credential and its name. A caller
// without a name is identified by its address.
func (c *call) idOf(kind, name string) callerID { return c.idInGroup(work.Owner{}, kind, name) }

// idOfCaller returns the ID of a sender with credentials.
func (c *call) idOfCaller(caller *Caller) callerID {
	return c.idInGroup(groupOf(caller.Rights), caller.Credential, caller.Name)
}

// idInGroup returns the ID of a sender that belongs to a group. It avoids interning if the previous call
// on the connection had the same caller.
func (c *call) idInGroup(group work.Owner, kind, name string) callerID {
	if name == "" {
		kind = kindAddress
		name = c.source().network
	}
	if last := c.conn.lastCaller.Load(); last != nil && last.kind == kind && last.name == name && last.id.Value().group == group {
		return last.id
	}
	text := name
	if kind != kindAddress {
		text = kind + " " + name
	}
	id := unique.Make(callerIdentity{text, group})
	c.conn.lastCaller.Store(&cachedID{kind, name, id})
	return id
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
	if c.pool != nil {
		return c.id.Value().name
	}
	return c.idOf(c.caller.Credential, c.caller.Name).Value().name
}

// workCaller returns on whose behalf an admitted call uses processor time. All callers without verified
// credentials share the time of their pool, unless the server requires no credentials.
func (c *call) workCaller() work.Caller {
	id := c.id.Value()
	caller := work.Caller{Owner: id.group, IsCheapOnly: isCheapOnly}
	switch {
	case c.pool != c.server.pools.clients:
		caller.Owner = work.Owner{Kind: "pool", Name: c.pool.name}
	case id.group == work.Owner{}:
		caller.Owner = work.Owner{Kind: "caller", Name: id.name}
		caller.HasManyTenants = true
	case id.group.Kind == kindTenants:
		caller.HasManyTenants = true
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
