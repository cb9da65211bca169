package failover

import (
	"cmp"

	"google.golang.org/grpc/metadata"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// TenantHeader repeats the tenant of a request for proxies, which cannot read the message. A proxy that
// hashes it sends all requests of a tenant to one node. Nodes ignore it if the request has a field for
// the tenant. It selects the tenant of other requests, such as SpiceDB's, so it is never added to those.
const TenantHeader = "pemba-tenant"

// DefaultTenant is the tenant of a request whose field for the tenant is empty.
const DefaultTenant = "default"

// maxTenantBytes is more than the length of any tenant's name, and less than any limit on headers.
const maxTenantBytes = 256

// TenantOf returns the tenant that a request message names, or "" if the message has no field for it.
func TenantOf(request any) string {
	switch r := request.(type) {
	case interface{ GetTenant() string }:
		return cmp.Or(r.GetTenant(), DefaultTenant)
	case *pb.ExplainRequest:
		return TenantOf(r.GetCheck())
	case *pb.CreateTenantRequest:
		return r.GetName()
	case *pb.DeleteTenantRequest:
		return r.GetName()
	}
	return ""
}

// SetTenant makes tenant the only TenantHeader of md. It does nothing if tenant is empty. It also does
// nothing if a header cannot hold the name, so that the caller gets the node's explanation of the invalid
// name instead of an error of gRPC.
func SetTenant(md metadata.MD, tenant string) {
	if fitsHeader(tenant) {
		md[TenantHeader] = []string{tenant}
	}
}

// fitsHeader reports whether name has 1 to maxTenantBytes characters, all of them visible ASCII.
func fitsHeader(name string) bool {
	for i := range len(name) {
		if name[i] <= ' ' || name[i] > '~' {
			return false
		}
	}
	return name != "" && len(name) <= maxTenantBytes
}
