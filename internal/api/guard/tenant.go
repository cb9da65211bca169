package guard

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/authz"
)

// TenantHeader names the tenant in protocols whose requests have no field for it.
const TenantHeader = "pemba-tenant"

// CallerTenant is the Rule.Tenant of methods that use Tenant.
const CallerTenant = "(caller)"

// Tenant returns the tenant of a request that has no field for it: that of TenantHeader, else the
// only one that the caller may use, else the default tenant. authz applies the caller's rights.
func Tenant(ctx context.Context) string {
	// HTTP clients of gateways often send metadata with a prefix.
	values := append(metadata.ValueFromIncomingContext(ctx, TenantHeader), metadata.ValueFromIncomingContext(ctx, "grpc-metadata-"+TenantHeader)...)
	if len(values) > 0 {
		return cmp.Or(strings.Join(values, ","), "(empty)") // no tenant has such a name, or one with a comma
	}
	if r := CallerOf(ctx).Rights; r != nil && len(r.Tenants) == 1 && !strings.HasSuffix(r.Tenants[0], "*") {
		return r.Tenants[0]
	}
	return authz.DefaultTenant
}
