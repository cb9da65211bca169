package client

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"runtime/debug"
	"strings"
	"sync"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client/failover"
)

// headers adds the Client's key and the tenant of a request to the outgoing metadata of calls. It is immutable.
type headers struct {
	// key holds the authorization header. It is empty if there is no key.
	key metadata.MD
	// tenant is the Client's default tenant. keyAndTenant caches the headers for requests to that tenant, to
	// avoid allocating a map for each request.
	tenant       string
	keyAndTenant metadata.MD
}

func newHeaders(config Config) headers {
	h := headers{key: metadata.MD{}, tenant: cmp.Or(config.Tenant, failover.DefaultTenant)}
	if config.Key != "" {
		h.key.Set("authorization", "Bearer "+config.Key)
	}
	h.keyAndTenant = h.key.Copy()
	failover.SetTenant(h.keyAndTenant, h.tenant)
	return h
}

// forRequest adds the authorization header to ctx. If the request has a tenant field, it also adds the tenant
// header.
func (h *headers) forRequest(ctx context.Context, request any) context.Context {
	return h.add(ctx, failover.TenantOf(request))
}

// forTenant adds the key and the tenant header to ctx. An empty tenant means "default", as it does in
// requests.
func (h *headers) forTenant(ctx context.Context, tenant string) context.Context {
	return h.add(ctx, cmp.Or(tenant, failover.DefaultTenant))
}

// add adds the authorization header and the tenant header to the outgoing metadata of ctx. An empty tenant is
// omitted.
//
// Existing headers with the same names are overwritten. For example, ctx may carry an end user's token that
// the application forwards to other services.
func (h *headers) add(ctx context.Context, tenant string) context.Context {
	md, hasMetadata := metadata.FromOutgoingContext(ctx) // md is a copy
	switch {
	case !hasMetadata && tenant == h.tenant:
		return metadata.NewOutgoingContext(ctx, h.keyAndTenant)
	case !hasMetadata:
		md = metadata.MD{}
	}
	maps.Copy(md, h.key)
	failover.SetTenant(md, tenant)
	return metadata.NewOutgoingContext(ctx, md)
}

// reasonHeader carries the reason for a change, in percent-encoded UTF-8.
const reasonHeader = "pemba-change-reason"

// WithReason returns a copy of ctx that carries a human-readable reason for changes. The audit trail records
// the reason with every change to tuples, schemas or tenants that is made with this context, including
// changes made by package bulk. A non-empty reason replaces any earlier reason in ctx.
//
// A reason is one line of up to 1,000 bytes, without control characters. The server rejects calls with any
// other reason. If a write is retried with the same request ID, the audit trail keeps the first reason.
func WithReason(ctx context.Context, reason string) context.Context {
	if reason == "" {
		return ctx
	}
	md, ok := metadata.FromOutgoingContext(ctx) // md is a copy
	if !ok {
		md = metadata.MD{}
	}
	md.Set(reasonHeader, url.PathEscape(reason))
	return metadata.NewOutgoingContext(ctx, md)
}

// userAgent returns the User-Agent header, "pemba-go/VERSION". The version is 0.0.0 in a build from a source
// checkout.
var userAgent = sync.OnceValue(func() string {
	version := "0.0.0"
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == "github.com/pemba-authz/pemba/client" && strings.HasPrefix(module.Version, "v") {
				version = module.Version[1:]
			}
		}
	}
	return "pemba-go/" + version
})
