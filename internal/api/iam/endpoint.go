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

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// endpoints serves endpoint.ApiEndpointService. It returns the same address for every service of
// which the node serves at least a part; see Config.Address.
func (ic *interceptor) endpoints(public string) Mounted {
	ids := endpointIDs()
	return ic.service("yandex.cloud.endpoint.ApiEndpointService", "yandex/cloud/endpoint/api_endpoint_service.proto",
		opened(rpc("Get", func(ctx context.Context, _ *core.Call, r *endpoint.GetApiEndpointRequest) (*endpoint.ApiEndpoint, error) {
			id := r.GetApiEndpointId()
			if !slices.Contains(ids, id) {
				return nil, &authz.Error{Reason: apierr.EndpointNotFound, Field: "api_endpoint_id", Value: id,
					Message: "this server has no service with this ID", Fix: "list the endpoints to see the supported services"}
			}
			address, err := discover(ctx, public)
			return &endpoint.ApiEndpoint{Id: id, Address: address}, err
		})),
		opened(rpc("List", func(ctx context.Context, _ *core.Call, _ *endpoint.ListApiEndpointsRequest) (*endpoint.ListApiEndpointsResponse, error) {
			address, err := discover(ctx, public)
			return &endpoint.ListApiEndpointsResponse{Endpoints: all(ids, func(id string) *endpoint.ApiEndpoint {
				return &endpoint.ApiEndpoint{Id: id, Address: address}
			})}, err
		})),
	)
}

// hostPort matches HOST[:PORT].
var hostPort = regexp.MustCompile(`^([\w.-]{1,253}|\[[[:xdigit:]:.]{2,45}\])(?::(\d{1,5}))?$`)

// discover returns the public address, or else the one that the request has used: the client has
// verified the certificate for that name. It forbids caching, because otherwise one client could
// choose where others send their credentials.
func discover(ctx context.Context, public string) (string, error) {
	if err := grpc.SetHeader(ctx, metadata.Pairs("cache-control", "no-store")); err != nil || public != "" {
		return public, err
	}
	m := hostPort.FindStringSubmatch(strings.Join(metadata.ValueFromIncomingContext(ctx, ":authority"), ","))
	if m == nil {
		return "", invalid("host", "the request does not name the server as HOST:PORT", "set the header Host, or start the server with --public-url")
	}
	return m[1] + ":" + cmp.Or(m[2], "443"), nil
}

// endpointIDs returns the IDs, sorted, with which clients look up the services that this node
// serves.
func endpointIDs() []string {
	ids := []string{"endpoint", "iam", "operation", "organization-manager", "organizationmanager", "quota-manager", "resource-manager", "resourcemanager"}
	for _, k := range guardedKinds {
		ids = append(ids, k.endpoint)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
