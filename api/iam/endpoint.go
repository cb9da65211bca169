package iam

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/endpoint"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// endpoints returns endpoint.ApiEndpointService, which SDKs call to discover the addresses of the other
// services. It reports the same address for every service. The argument is the value of Config.Address.
func (ic *interceptor) endpoints(public string) Mounted {
	ids := endpointIDs()
	return ic.service("yandex.cloud.endpoint.ApiEndpointService", "yandex/cloud/endpoint/api_endpoint_service.proto",
		withoutAuth(quickRPC("Get", func(ctx context.Context, _ *core.Call, r *endpoint.GetApiEndpointRequest) (*endpoint.ApiEndpoint, error) {
			id := r.GetApiEndpointId()
			if !slices.Contains(ids, id) {
				return nil, &authz.Error{
					Reason:  apierr.ResourceNotFound,
					Detail:  apierr.ResourceType("endpoint"),
					Field:   "api_endpoint_id",
					Value:   id,
					Message: "this server has no service with this ID",
					Fix:     "list the endpoints to see the supported services",
				}
			}
			address, err := endpointAddress(ctx, public)
			return &endpoint.ApiEndpoint{Id: id, Address: address}, err
		})),
		withoutAuth(quickRPC("List", func(ctx context.Context, _ *core.Call, _ *endpoint.ListApiEndpointsRequest) (*endpoint.ListApiEndpointsResponse, error) {
			address, err := endpointAddress(ctx, public)
			endpoints := mapSlice(ids, func(id string) *endpoint.ApiEndpoint { return &endpoint.ApiEndpoint{Id: id, Address: address} })
			return &endpoint.ListApiEndpointsResponse{Endpoints: endpoints}, err
		})),
	)
}

// hostPort matches HOST[:PORT].
var hostPort = regexp.MustCompile(`^([\w.-]{1,253}|\[[[:xdigit:]:.]{2,45}\])(?::(\d{1,5}))?$`)

// endpointAddress returns the address that clients should connect to. This is the configured public address,
// if there is one. Otherwise it is the request's host, whose certificate the client has already verified.
//
// endpointAddress also marks the response as not cacheable. Otherwise one client could poison a shared cache
// with a host of its choice, and other clients would send their credentials there.
func endpointAddress(ctx context.Context, public string) (string, error) {
	if err := grpc.SetHeader(ctx, metadata.Pairs("cache-control", "no-store")); err != nil || public != "" {
		return public, err
	}
	m := hostPort.FindStringSubmatch(strings.Join(metadata.ValueFromIncomingContext(ctx, ":authority"), ","))
	if m == nil {
		return "", invalid("host", "the request does not name the server as HOST:PORT", "set the header Host, or start the server with --public-url")
	}
	host, port := m[1], m[2]
	return host + ":" + cmp.Or(port, "443"), nil
}

// endpointIDs returns the sorted IDs under which SDKs look up the services that this node serves.
func endpointIDs() []string {
	ids := []string{"endpoint", "iam", "operation", "organization-manager", "organizationmanager", "quota-manager", "resource-manager", "resourcemanager"}
	for _, k := range bindingOnlyKinds {
		ids = append(ids, k.endpoint)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
