package iam

import (
	"context"
	"slices"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/endpoint"

	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// endpoints serves endpoint.ApiEndpointService. It returns the address of this node for every
// service of which the node serves at least a part.
func (d *door) endpoints(address string) Mounted {
	endpointOf := func(id string) *endpoint.ApiEndpoint { return &endpoint.ApiEndpoint{Id: id, Address: address} }
	ids := endpointIDs()
	return d.service("yandex.cloud.endpoint.ApiEndpointService", "yandex/cloud/endpoint/api_endpoint_service.proto",
		opened(rpc("Get", func(_ context.Context, _ *core.Call, r *endpoint.GetApiEndpointRequest) (*endpoint.ApiEndpoint, error) {
			id := r.GetApiEndpointId()
			if !slices.Contains(ids, id) {
				return nil, &authz.Error{Code: authz.NotFound, Reason: "ENDPOINT_NOT_FOUND", Field: "api_endpoint_id", Value: id,
					Message: "this server has no service with this ID", Fix: "list the endpoints to see the supported services"}
			}
			return endpointOf(id), nil
		})),
		opened(rpc("List", func(context.Context, *core.Call, *endpoint.ListApiEndpointsRequest) (*endpoint.ListApiEndpointsResponse, error) {
			return &endpoint.ListApiEndpointsResponse{Endpoints: all(ids, endpointOf)}, nil
		})),
	)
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
