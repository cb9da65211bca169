package client

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// queryPolicy returns the failover policy for a query. The policy tries the edge first, unless there is no
// edge or consistency.skipsEdge is set.
func (c *Client) queryPolicy(consistency Consistency) failover.Policy {
	if consistency.skipsEdge {
		return failover.Policy{}
	}
	return failover.Policy{Edge: c.edge}
}

// isQuery reports whether method, a full gRPC method name, belongs to PermissionService, which edges serve.
func isQuery(method string) bool {
	return strings.HasPrefix(method, "/"+pb.PermissionService_ServiceDesc.ServiceName+"/")
}

// edgeHeaders is the allowlist of headers that are sent to an edge, in addition to Config.EdgeKey. Any other
// header could be a credential for the cluster or for a gateway in front of it.
var edgeHeaders = []string{failover.TenantHeader, cheapOnlyHeader, "x-request-id", "traceparent", "tracestate"}

// edgeDialOptions returns the gRPC options for the connection to the edge. They include none of the cluster's
// credentials.
func (c Config) edgeDialOptions() []grpc.DialOption {
	c.KeyFunc = nil
	key := []string{"Bearer " + c.EdgeKey}
	filter := headerInterceptors(func(ctx context.Context, method string) (_ context.Context, err error) {
		if c.Headers != nil {
			if ctx, err = c.addCaller(ctx, method); err != nil {
				return ctx, err
			}
		}
		md, hasMetadata := metadata.FromOutgoingContext(ctx) // md is a copy
		if !hasMetadata {
			md = metadata.MD{}
		}
		for name := range md {
			if !slices.Contains(edgeHeaders, name) {
				delete(md, name)
			}
		}
		if c.EdgeKey != "" && isQuery(method) {
			md["authorization"] = key
		}
		return metadata.NewOutgoingContext(ctx, md), nil
	})
	return slices.Concat(connectionOptions(c.EdgeTLS), filter, c.EdgeDialOptions)
}

// withoutCredentials returns a copy of options without any grpc.PerRPCCredentials. Such credentials are meant
// for the cluster, and must not be sent to an edge.
func withoutCredentials(options []grpc.CallOption) []grpc.CallOption {
	return slices.DeleteFunc(slices.Clone(options), func(option grpc.CallOption) bool {
		_, isCredential := option.(grpc.PerRPCCredsCallOption)
		return isCredential
	})
}

// defersKey reports whether KeyFunc should be called only when a request is actually sent to the cluster.
// KeyFunc may need the cluster to renew a token. Calling it up front would therefore break edge queries
// whenever the cluster is down.
func (c *Config) defersKey() bool { return c.KeyFunc != nil && c.Edge != "" }
