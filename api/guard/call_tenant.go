package guard

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// TenantHeader is the request header that selects the tenant in APIs whose requests have no tenant field.
const TenantHeader = "pemba-tenant"

// prefixedTenantHeader is another spelling of TenantHeader. HTTP clients of grpc-gateway often add this prefix.
const prefixedTenantHeader = "grpc-metadata-" + TenantHeader

// CallerTenant is the value of Rule.Tenant for methods whose requests have no tenant field. Such methods call
// Tenant to get the tenant from the header or the caller's key.
const CallerTenant = "(caller)"

// Tenant returns the tenant for a request that has no tenant field. It uses TenantHeader if the request has
// that header. Otherwise it returns the caller's only tenant, or the default tenant if the caller may use
// several. Tenant does not check that the caller may use the result; package authz does.
func Tenant(ctx context.Context) string { return cmp.Or(namedTenant(ctx), authz.DefaultTenant) }

// RequireTenant returns a NOT_SERVED_BY_EDGE error if Config.RequiresTenant is set and the request selects no
// tenant. A request can select a tenant through its header or its key.
//
// The guard calls RequireTenant automatically for methods whose rule uses CallerTenant. Other methods must
// call it before they call Tenant.
func RequireTenant(ctx context.Context) error {
	if c := callOf(ctx); c == nil || !c.server.RequiresTenant || namedTenant(ctx) != "" {
		return nil
	}
	e := authz.NotServedByEdge("this edge cannot tell which tenant the request is for, because it does not know the cluster's keys")
	e.Fix = "send the " + TenantHeader + " header, or " + e.Fix
	return e
}

// namedTenant returns the tenant that the header or the caller's key selects, or "" if neither does.
func namedTenant(ctx context.Context) string {
	values := tenantHeaders(ctx)
	if len(values) > 0 {
		// Turn an empty or duplicated header into an invalid tenant name, so that the request fails.
		return cmp.Or(strings.Join(values, ","), "(empty)")
	}
	if c := callOf(ctx); c != nil {
		return onlyTenant(c.caller.Privileges)
	}
	return ""
}

// tenantHeaders returns the values of TenantHeader in both spellings.
func tenantHeaders(ctx context.Context) []string {
	return append(metadata.ValueFromIncomingContext(ctx, TenantHeader), metadata.ValueFromIncomingContext(ctx, prefixedTenantHeader)...)
}

// isOtherTenant reports whether a value of TenantHeader names a tenant other than the default.
func isOtherTenant(name string) bool { return name != "" && name != authz.DefaultTenant }

// CheckTenantHeader returns an error if a request's tenant field is empty, and so means the default tenant,
// although TenantHeader names another one. The header selects the tenant in other APIs on the same port, so the
// caller probably expects it to work here too. The field argument is the field's path, and tenant is its value.
//
// The guard calls it for every request field that is named "tenant", unless Rule.SkipsTenantHeader is set.
func CheckTenantHeader(ctx context.Context, field, tenant string) error {
	if tenant != "" {
		return nil
	}
	c := callOf(ctx)
	if c == nil || !c.mayNameOtherTenant() {
		return nil
	}
	for _, name := range tenantHeaders(c) {
		// On a test node, each key has its own default tenant.
		isOwnDefault := c.caller.Privileges != nil && name == c.caller.Privileges.Default
		if isOtherTenant(name) && !isOwnDefault {
			return &authz.Error{
				Reason: apierr.MissingField,
				Field:  field,
				Message: fmt.Sprintf("%s is missing, which means %q, but the %s header names %q",
					field, authz.DefaultTenant, TenantHeader, excerpt.Truncate(name, excerpt.MaxQuoted)),
				Fix: "set the field, because the header does not select the tenant in this API",
			}
		}
	}
	return nil
}

// mayNameOtherTenant reports false if the call's headers certainly name no tenant but the default. Reading a
// header from the context allocates, which this saves for most gRPC calls.
func (c *call) mayNameOtherTenant() bool {
	return c.protocol != protocolGRPC || c.conn.hasNamedOtherTenant.Load()
}

// checkTenantHeader applies CheckTenantHeader to a request message that has just been decoded.
func (c *call) checkTenantHeader(request any) error {
	m := c.method
	if m.tenantPath == nil || m.SkipsTenantHeader || m.tenantPath[len(m.tenantPath)-1].Name() != "tenant" || !c.mayNameOtherTenant() {
		return nil
	}
	if r, ok := request.(interface{ GetTenant() string }); ok {
		return CheckTenantHeader(c, m.Tenant, r.GetTenant())
	}
	value := protoreflect.ValueOfMessage(asMessage(request).ProtoReflect())
	for _, field := range m.tenantPath {
		if field.Message() != nil && !value.Message().Has(field) {
			// This message has no tenant field. For example, it is a batch of an import.
			return nil
		}
		value = value.Message().Get(field)
	}
	return CheckTenantHeader(c, m.Tenant, value.String())
}

// onlyTenant returns the tenant that p is limited to, or "" if p allows more than one.
func onlyTenant(p *authz.Privileges) string {
	if p != nil && len(p.Tenants) == 1 && !strings.HasSuffix(p.Tenants[0], "*") {
		return p.Tenants[0]
	}
	return ""
}
