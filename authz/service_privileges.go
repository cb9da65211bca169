package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Scopes is a set of scopes. A scope is a kind of operation that a caller may perform.
type Scopes uint16

// These are the scopes. Each API adapter's guard.Rules list the scopes that its methods require.
const (
	ScopeCheck   Scopes = 1 << iota // check and list
	ScopeRead                       // read tuples, schemas and the names of tenants; expand and explain
	ScopeWrite                      // write tuples
	ScopeSchema                     // write schemas
	ScopeWatch                      // watch changes
	ScopeTenant                     // create and delete tenants
	ScopeCluster                    // inspect the cluster and change its members
	ScopeBackup                     // back up all data
	ScopeAudit                      // read the audit trail
)

// scopeNames holds the name of each scope, in the order of the bits.
var scopeNames = []string{"check", "read", "write", "schema", "watch", "tenant", "cluster", "backup", "audit"}

const (
	// AllScopes is every scope.
	AllScopes = ScopeAudit<<1 - 1
	// ClusterScopes are the scopes that affect all tenants at once. Callers that are restricted to certain
	// tenants never have them.
	ClusterScopes = ScopeCluster | ScopeBackup
)

// ParseScope returns the scope with this name, or 0 if there is no such scope.
func ParseScope(name string) Scopes {
	if i := slices.Index(scopeNames, name); i >= 0 {
		return 1 << i
	}
	return 0
}

// Names returns the names of the scopes.
func (s Scopes) Names() []string {
	var names []string
	for i, name := range scopeNames {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// Privileges describe what a caller may do. They must not be modified after first use. A nil *Privileges
// allows everything, without limits.
type Privileges struct {
	Scopes Scopes
	// Tenants, unless it is nil, restricts the caller to these tenants. Each element is a name or a
	// pattern "PREFIX*". Patterns never match reserved tenants.
	Tenants []string
	// IsServiceAccount is true if the privileges belong to an IAM service account rather than to a key in the
	// keys file.
	IsServiceAccount bool
	// Default, if set, is the tenant that takes the place of DefaultTenant for this caller.
	Default string
	// MaxTenants, if nonzero, is the number of accessible tenants at which the caller may no longer create
	// new ones.
	MaxTenants int
	// Expires, if not zero, is when the privileges end.
	Expires time.Time
	// Rate, if set, limits the requests per second. Each check of a batch counts as a request.
	Rate *RateLimit
}

// Equal reports whether p and other allow the same operations and share the same RateLimit.
func (p *Privileges) Equal(other *Privileges) bool {
	if p == nil || other == nil {
		return p == other
	}
	return p.Scopes == other.Scopes && slices.Equal(p.Tenants, other.Tenants) && p.IsServiceAccount == other.IsServiceAccount &&
		p.Default == other.Default && p.MaxTenants == other.MaxTenants && p.Expires.Equal(other.Expires) && p.Rate == other.Rate
}

// May reports whether the caller has all of the scopes.
func (p *Privileges) May(s Scopes) bool { return p == nil || p.Scopes&s == s }

// Require returns an error unless the caller has all of the given scopes. The error lists the missing scopes.
// The second argument describes the operation for the error message.
func (p *Privileges) Require(need Scopes, what string) error { return p.requireIn("", need, what) }

// requireIn is like Require, but attributes the error to a tenant, so that the rejection appears in that
// tenant's audit trail.
func (p *Privileges) requireIn(tenant string, need Scopes, what string) error {
	if p.May(need) {
		return nil
	}

	missing := strings.Join((need &^ p.Scopes).Names(), ", ")
	fix := `use another key, or add the scope to "scopes=" in the server's keys file`
	switch {
	case p.IsServiceAccount && need&ClusterScopes != 0:
		fix = "use a key of the server, because a service account cannot have this scope"
	case p.IsServiceAccount:
		fix = `have an operator add the scope with "pemba iam admin scope set"`
	}

	return &Error{
		Reason:   apierr.MissingScope,
		Message:  fmt.Sprintf("%s requires the scope %s, which the caller does not have", what, missing),
		Fix:      fix,
		Metadata: map[string]string{"scope": missing},
		Tenant:   tenant,
	}
}

// MayUse reports whether the caller may use a tenant. If not, the tenant appears not to exist.
func (p *Privileges) MayUse(tenant string) bool {
	return p == nil || p.Tenants == nil || slices.ContainsFunc(p.Tenants, func(pattern string) bool {
		prefix, isPattern := strings.CutSuffix(pattern, "*")
		if !isPattern {
			return tenant == pattern
		}
		return strings.HasPrefix(tenant, prefix) && !tenantname.Name(tenant).IsReserved()
	})
}

// A tenantRange is either a single tenant name or, if isPrefix is true, all names with a given prefix. Its
// first field holds the name or the prefix.
type tenantRange struct {
	first    string
	isPrefix bool
}

// tenantRanges returns the tenant names that the caller may use, as sorted, disjoint ranges. A range may also
// cover reserved tenants, although the caller may not use them.
func (p *Privileges) tenantRanges() []tenantRange {
	if p == nil || p.Tenants == nil {
		return []tenantRange{{isPrefix: true}}
	}

	var ranges []tenantRange
	// Sorting puts each pattern ahead of the longer names that it matches, because '*' sorts before every
	// character that is valid in a tenant name.
	for _, pattern := range slices.Compact(slices.Sorted(slices.Values(p.Tenants))) {
		first, isPrefix := strings.CutSuffix(pattern, "*")
		last := len(ranges) - 1
		switch {
		case last >= 0 && ranges[last].isPrefix && strings.HasPrefix(first, ranges[last].first):
			// The last range contains this one.
		case last >= 0 && ranges[last].first == first:
			ranges[last].isPrefix = true
		default:
			ranges = append(ranges, tenantRange{first, isPrefix})
		}
	}
	return ranges
}

// ForeignTenant checks whether e was caused by a request for a tenant that the caller may not use. If so, it
// returns that tenant's name. Otherwise it returns "".
func (p *Privileges) ForeignTenant(e *Error) string {
	if (e.Reason == apierr.TenantNotFound || e.Reason == apierr.TenantOutOfScope) && store.ValidTenant(e.Value) && !p.MayUse(e.Value) {
		return e.Value
	}
	return ""
}

// ValidTenantPattern reports whether pattern is a valid element of Privileges.Tenants.
func ValidTenantPattern(pattern string) bool {
	prefix, isPattern := strings.CutSuffix(pattern, "*")
	return (isPattern && prefix == "") || store.ValidTenant(prefix)
}

type privilegesKey struct{}

// WithPrivileges returns a context in which calls to the service are restricted to the privileges p.
func WithPrivileges(ctx context.Context, p *Privileges) context.Context {
	return context.WithValue(ctx, privilegesKey{}, p)
}

// PrivilegesOf returns the caller's privileges from ctx. It returns nil, which allows everything, for
// unrestricted callers and for the server's own work. It also returns nil for callers who authenticate with
// the IAM, which enforces its own rules.
func PrivilegesOf(ctx context.Context) *Privileges {
	r, _ := ctx.Value(privilegesKey{}).(*Privileges)
	return r
}

// A Caller is the sender of a request. The authenticator sets the fields that come from the credential, and
// package guard adds Address and Reason. For the server's own background work, only Name is set.
type Caller struct {
	// Name identifies the caller in the audit trail. Each name has its own set of request IDs.
	Name string
	// Credential is the kind of the caller's credential, such as "key". It is empty if there is none.
	Credential string
	// Expires is when the certificate or the token expires. It is zero for a key.
	Expires time.Time
	// Privileges describes what the caller may do. If it is nil, the caller may do everything. The service
	// itself reads the privileges from the request's context, because queries do not take a Caller. Package
	// guard puts them there with WithPrivileges.
	Privileges *Privileges

	// Address is the caller's network address, for the audit trail.
	Address string
	// Reason is the caller's optional explanation for a change. Package guard has already validated it.
	Reason string
}
