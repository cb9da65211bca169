package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/failover"
)

// A Client sends requests to one pemba cluster, and fails over between its servers. It is safe for
// concurrent use.
type Client struct {
	config  Config
	pool    *failover.Pool
	headers headers
	// merging is true if concurrent checks share calls, which batcher arranges.
	merging bool
	batcher *batcher
	// start is the index of the server to try first.
	start atomic.Uint32
	// hedges is a pool of unused *hedge values, and hedgesInFlight counts the running second attempts.
	hedges         sync.Pool
	hedgesInFlight atomic.Int32
	tokens         tokens
	// clock gives the time for request IDs.
	clock failover.Clock
}

// Dial returns a Client. It does not wait for a connection and fails only if the
// configuration is invalid. Close the Client after use.
func Dial(config Config) (*Client, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	c := &Client{config: config, headers: newHeaders(config), merging: config.merges()}
	c.pool, err = failover.Open(failover.Config{Addrs: config.Addrs, DialOptions: config.dialOptions(), Monitor: !config.InOrder})
	if err != nil {
		return nil, err
	}
	c.batcher = newBatcher(c)
	if !config.InOrder {
		c.start.Store(rand.Uint32N(uint32(len(c.pool.Servers))))
	}
	return c, nil
}

// Close closes the connections. Calls in flight fail.
func (c *Client) Close() error {
	c.pool.Close()
	return nil
}

// tenant returns the tenant to send for a request that names the given one, which may be empty. The
// default tenant is always returned as "", so that its write tokens are stored under a single name.
func (c *Client) tenant(named string) string {
	if named == "" {
		named = c.config.Tenant
	}
	if named == failover.DefaultTenant {
		return ""
	}
	return named
}

// firstServer returns the index of the server that a read tries first.
func (c *Client) firstServer() int {
	if c.config.Spread {
		return int(c.start.Add(1) % uint32(len(c.pool.Servers)))
	}
	return int(c.start.Load())
}

// isConnected reports whether a healthy server is connected.
func (c *Client) isConnected() bool { return c.pool.Pick(int(c.start.Load())).IsHealthy() }

// Conn returns a connection for generated gRPC stubs, to call methods that this package does not wrap.
// Each call carries the Client's key and goes to the healthiest server. Calls are not retried.
// Unary calls also name their tenant in the header pemba-tenant, for proxies; streams do not.
func (c *Client) Conn() grpc.ClientConnInterface { return anyServer{c} }

// anyServer is a grpc.ClientConnInterface that sends each call to the best available server.
type anyServer struct{ client *Client }

func (a anyServer) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return a.client.pool.Pick(a.client.firstServer()).Conn.Invoke(a.client.headers.forRequest(ctx, args), method, args, reply, opts...)
}

func (a anyServer) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return a.client.pool.Pick(a.client.firstServer()).Conn.NewStream(a.client.headers.add(ctx, ""), desc, method, opts...)
}
