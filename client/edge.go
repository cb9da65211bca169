package client

import (
	"strings"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// questionPolicy returns the policy of a question with this consistency, which asks the edge first if there is one.
func (c *Client) questionPolicy(consistency Consistency) failover.Policy {
	if consistency.skipsEdge {
		return failover.Policy{}
	}
	return failover.Policy{Edge: c.edge}
}

// isQuestion reports whether an edge answers the method with this full name.
func isQuestion(method string) bool {
	return strings.HasPrefix(method, "/"+pb.PermissionService_ServiceDesc.ServiceName+"/")
}

// edgeDialOptions returns the options of the connection to the edge.
func (c Config) edgeDialOptions() []grpc.DialOption {
	if c.EdgeKey != "" {
		c.KeyFunc = nil
	}
	var options []grpc.DialOption
	if c.hasCallers() || c.EdgeKey != "" {
		options = c.callerOptions(c.EdgeKey)
	}
	// The transport comes last, because DialOptions may have that of the cluster.
	return append(append(options, c.DialOptions...), transportOption(c.EdgeTLS))
}

// defersKey reports whether KeyFunc is called only for an attempt on the cluster. It may need the cluster to
// renew a token, and an edge with a key of its own must answer while the cluster is down.
func (c *Config) defersKey() bool { return c.KeyFunc != nil && c.Edge != "" && c.EdgeKey != "" }
