package client

import (
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/internal/failover"
	"github.com/pemba-authz/pemba/internal/system"
)

// Config configures a Client. Zero fields have their defaults.
type Config struct {
	// Addrs are the addresses of 1 to 64 servers of one cluster, HOST:PORT. With several,
	// calls fail over. The Client prefers one server, chosen at random, while it is
	// healthy. Required.
	Addrs []string

	// Key is the client's key, as "pemba key create" prints it. "" = no key.
	Key string

	// TLS secures the connections. nil = plaintext.
	TLS *tls.Config

	// Insecure allows sending the key in plaintext to a non-loopback address.
	Insecure bool

	// Tenant is the tenant of requests that do not name one. "" = "default".
	Tenant string

	// Timeout limits calls whose context has no deadline, and the time that a list waits for
	// the next message before it asks another server. Default 5 s.
	Timeout time.Duration

	// HedgeAfter is the time after which a read is also sent to a second server. The first
	// reply wins. Default 250 ms, negative = never.
	HedgeAfter time.Duration

	// Spread distributes reads over all servers instead of preferring one. Consecutive
	// reads with consistency any may then see older data than the one before.
	Spread bool

	// InOrder suits short-lived programs such as command-line tools. The Client connects to a server
	// only when a call needs it, and does not monitor its health. It tries the servers in the order
	// of Addrs, and stays with the last one that has answered.
	InOrder bool

	// FailFast ends a call as soon as it has failed once on every server. By default, a call tries
	// them again until its timeout. A stream that has delivered a message is always resumed.
	FailFast bool

	// ReadYourWrites makes reads without an explicit consistency include all earlier writes
	// of this Client to the same tenant.
	ReadYourWrites bool

	// Merge says whether concurrent checks share calls, which is several times cheaper than
	// a call for each.
	Merge Merging

	// DialOptions are additional options of every connection, such as interceptors.
	DialOptions []grpc.DialOption
}

// withDefaults validates c and sets its defaults.
func (c Config) withDefaults() (Config, error) {
	if c.Timeout == 0 {
		c.Timeout = 5 * time.Second
	}
	if c.HedgeAfter == 0 {
		c.HedgeAfter = 250 * time.Millisecond
	}
	if len(c.Addrs) == 0 || len(c.Addrs) > failover.MaxServers {
		return c, fmt.Errorf("config: %d addresses, want 1 to %d", len(c.Addrs), failover.MaxServers)
	}
	for _, addr := range c.Addrs {
		host, port, err := net.SplitHostPort(addr)
		if err != nil || port == "" {
			return c, fmt.Errorf("config: address %q: expected HOST:PORT, for example 127.0.0.1:50051", addr)
		}
		if c.Key != "" && c.TLS == nil && !c.Insecure && !system.IsLoopback(host) {
			return c, fmt.Errorf("config: address %s: refusing to send the key without TLS to a non-loopback address; set TLS, or Insecure to allow it", addr)
		}
	}
	if c.Timeout < 0 {
		return c, fmt.Errorf("config: timeout %v is negative", c.Timeout)
	}
	return c, nil
}

func (c Config) dialOptions() []grpc.DialOption {
	transport := insecure.NewCredentials()
	if c.TLS != nil {
		transport = credentials.NewTLS(c.TLS)
	}
	return append([]grpc.DialOption{grpc.WithTransportCredentials(transport)}, c.DialOptions...)
}
