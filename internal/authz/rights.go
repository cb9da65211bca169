package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Scopes is a set of things that a caller may do.
type Scopes uint16

// The scopes. Each front door's guard.Rules say which method needs which.
const (
	ScopeCheck   Scopes = 1 << iota // checks and lists
	ScopeRead                       // tuples, schemas and names of tenants; expand and explain
	ScopeWrite                      // tuples
	ScopeSchema                     // changes of schemas
	ScopeWatch                      // changes as they happen
	ScopeTenant                     // creates and deletes tenants
	ScopeCluster                    // state and members of the cluster
	ScopeBackup                     // copies of everything
	ScopeAudit                      // the audit trail
)

// scopeNames are the names of the scopes, by bit.
var scopeNames = []string{"check", "read", "write", "schema", "watch", "tenant", "cluster", "backup", "audit"}

const (
	// AllScopes is every scope.
	AllScopes = ScopeAudit<<1 - 1
	// ClusterScopes concern all tenants at once. Callers that are limited to some tenants
	// do not have them.
	ClusterScopes = ScopeCluster | ScopeBackup
)

// ParseScope returns the scope with a name, 0 = there is none.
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

// Rights say what a caller may do. They do not change. nil = everything, without limits.
type Rights struct {
	Scopes  Scopes
	Tenants []string  // names, or "PREFIX*"; nil = all. "*" does not match reserved tenants.
	Expires time.Time // zero = never
	Rate    *Limit    // requests per second; each check of a batch counts. nil = no limit
	Reads   *Limit    // tuples read per second; nil = no limit
}

// May reports whether the caller has all of the scopes.
func (r *Rights) May(s Scopes) bool { return r == nil || r.Scopes&s == s }

// Require returns an error that names the scopes which the caller lacks for something, such as a
// method.
func (r *Rights) Require(need Scopes, what string) error {
	if r.May(need) {
		return nil
	}
	missing := strings.Join((need &^ r.Scopes).Names(), ", ")
	return &Error{Reason: apierr.MissingScope, Message: fmt.Sprintf("%s requires the scope %s, which the caller does not have", what, missing),
		Fix: `use another key, or add the scope to "may=" in the server's keys file`, Metadata: map[string]string{"scope": missing}}
}

// Reaches reports whether the caller may use a tenant. To others, it does not exist.
func (r *Rights) Reaches(tenant string) bool {
	return r == nil || r.Tenants == nil || slices.ContainsFunc(r.Tenants, func(pattern string) bool {
		prefix, any := strings.CutSuffix(pattern, "*")
		if !any {
			return tenant == pattern
		}
		return strings.HasPrefix(tenant, prefix) && !strings.HasPrefix(tenant, "_")
	})
}

// ForeignTenant returns the tenant that an error is about if the caller may not use it, otherwise "".
func (r *Rights) ForeignTenant(e *Error) string {
	if (e.Reason == apierr.UnknownTenant || e.Reason == apierr.TenantOutOfScope) && store.ValidTenant(e.Value) && !r.Reaches(e.Value) {
		return e.Value
	}
	return ""
}

// ValidTenantPattern reports whether a text can be one of Tenants.
func ValidTenantPattern(pattern string) bool {
	prefix, any := strings.CutSuffix(pattern, "*")
	return any && prefix == "" || store.ValidTenant(prefix)
}

type rightsKey struct{}

// WithRights returns a context in which the service does what a caller with these rights
// may do.
func WithRights(ctx context.Context, r *Rights) context.Context {
	return context.WithValue(ctx, rightsKey{}, r)
}

// RightsOf returns the rights of the caller. nil = everything: for callers without
// restrictions, for work of the server itself, and for those who authenticate at the IAM,
// which decides what they may do.
func RightsOf(ctx context.Context) *Rights {
	r, _ := ctx.Value(rightsKey{}).(*Rights)
	return r
}

// hiddenPrefix begins the name of a tenant that the caller may not use. No tenant has such a
// name, so the request takes the path, and the time, of one for a tenant that does not exist.
const hiddenPrefix = "!"
