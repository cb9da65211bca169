package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cluster/member"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

// Discovery implements cluster.Discovery by calling NodeInfoService.Discover on the client ports of other
// nodes.
type Discovery struct{ tls *DiscoveryTLS }

// DiscoveryTLS configures TLS for connections to other nodes' client ports. The responses decide which
// cluster a new node joins, so the server's certificate is always verified. It must be signed by a CA in
// Roots and match the requested host name.
type DiscoveryTLS struct {
	// Roots returns the trusted CAs, or nil to use the system's CAs. It is called for each request.
	Roots func() (*x509.CertPool, error)
	// Certificate returns the client certificate that this node presents.
	Certificate func() (*tls.Certificate, error)
}

// NewDiscovery returns a Discovery with the given TLS configuration. A nil configuration selects plaintext.
func NewDiscovery(secure *DiscoveryTLS) *Discovery { return &Discovery{secure} }

// credentials returns the transport credentials for connections to client ports. gRPC verifies the server's
// certificate against the host name that discoverAt passes to grpc.WithAuthority.
func (d *Discovery) credentials() (credentials.TransportCredentials, error) {
	if d.tls == nil {
		return insecure.NewCredentials(), nil
	}
	roots, err := d.tls.Roots()
	if err != nil {
		return nil, err
	}
	return credentials.NewTLS(&tls.Config{
		MinVersion:           tls.VersionTLS12,
		RootCAs:              roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return d.tls.Certificate() },
	}), nil
}

// Discover implements cluster.Discovery. It queries every IP address that the host name resolves to.
func (d *Discovery) Discover(ctx context.Context, addr string) ([]cluster.NodeInfo, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("identify %s: %w", addr, err)
	}
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, fmt.Errorf("identify %s: %w", addr, err)
	}
	creds, err := d.credentials()
	if err != nil {
		return nil, fmt.Errorf("identify %s: %w", addr, err)
	}
	found, err := discoverAll(ctx, ips, port, addr, creds)
	if err != nil {
		// Mention the client port in the error, because users may pass the Raft port to --join by mistake.
		return found, fmt.Errorf("ask client port %s: %w", addr, err)
	}
	return found, nil
}

// discoverAll queries every IP address of a host name. It succeeds if all the IPv4 addresses respond or all
// the IPv6 addresses respond, because the nodes may listen on only one address family.
func discoverAll(ctx context.Context, ips []string, port, name string, creds credentials.TransportCredentials) ([]cluster.NodeInfo, error) {
	infos := make([]cluster.NodeInfo, len(ips))
	errs := make([]error, len(ips))
	var wg sync.WaitGroup
	for i, ip := range ips {
		wg.Go(func() { infos[i], errs[i] = discoverAt(ctx, net.JoinHostPort(ip, port), name, creds) })
	}
	wg.Wait()
	var found []cluster.NodeInfo
	var ipv4, ipv6 struct{ responded, failed bool }
	for i, ip := range ips {
		family := &ipv4
		if strings.Contains(ip, ":") {
			family = &ipv6
		}
		if errs[i] != nil {
			family.failed = true
		} else {
			family.responded = true
			found = append(found, infos[i])
		}
	}
	if (ipv4.responded && !ipv4.failed) || (ipv6.responded && !ipv6.failed) {
		return found, nil
	}
	return found, errors.Join(errs...)
}

// discoverAt queries the node at one address. The node's certificate must be valid for the given host name.
func discoverAt(ctx context.Context, addr, name string, creds credentials.TransportCredentials) (cluster.NodeInfo, error) {
	// HTTPS_PROXY is for the way out of the network, such as to an identity provider. Nodes reach each other directly.
	c, err := grpc.NewClient("passthrough:///"+addr, grpc.WithNoProxy(), grpc.WithAuthority(name), grpc.WithTransportCredentials(creds.Clone()))
	if err != nil {
		return cluster.NodeInfo{}, err
	}
	defer c.Close()
	reply, err := internalpb.NewNodeInfoServiceClient(c).Discover(ctx, &internalpb.DiscoverRequest{})
	if err != nil {
		return cluster.NodeInfo{}, fmt.Errorf("%s: %s", addr, reasonOf(status.Convert(err).Message()))
	}
	if err := member.CheckProtocol(int(reply.GetProtocolVersion())); err != nil {
		return cluster.NodeInfo{}, fmt.Errorf("%s: %w", addr, err)
	}
	return nodeInfoIn(reply), nil
}

// reasonOf extracts the reason from gRPC's error message for a failed
// connection.
func reasonOf(message string) string {
	if _, reason, ok := strings.Cut(message, `desc = "transport: `); ok {
		message = strings.TrimSuffix(strings.TrimPrefix(reason, "Error while dialing: "), `"`)
	}
	return message
}
