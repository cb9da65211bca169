package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/api/node"
	"github.com/pemba-authz/pemba/internal/system"
)

// ClusterConfig configures a member of a cluster. The zero value is for a single node.
type ClusterConfig struct {
	// RaftAddr is the address of the node port, HOST:PORT, for other nodes. "" = a single node.
	RaftAddr string

	// AdvertiseAddr is the address of the node port as other nodes see it, HOST:PORT. Default
	// RaftAddr.
	AdvertiseAddr string

	// Join are client addresses, HOST:PORT, of nodes that may know the cluster.
	Join []string

	// JoinCA is the file of the authorities to trust at those addresses. Default the system's and
	// those of TLSCA.
	JoinCA string

	// BootstrapExpect is the number of new nodes that form a cluster, once all addresses in Join
	// answer and none belongs to a cluster. Default 0: join a cluster, or without Join form one
	// with this node.
	BootstrapExpect int

	// Nonvoter makes the node a member without a vote.
	Nonvoter bool

	// ElectionTimeout is how long a leader may be silent before the others replace it, from 200 ms
	// to 10 s. A leader whose port refuses connections is replaced sooner. Default 1 s.
	ElectionTimeout time.Duration

	// TLSCert, TLSKey and TLSCA are files for TLS between nodes: the certificate of this node, its
	// private key, and the authorities of the other nodes' certificates. They are reloaded when
	// they change. "" = plaintext.
	TLSCert, TLSKey, TLSCA string

	// Names are the names to accept in other nodes' certificates.
	Names []string

	// Insecure allows plaintext between nodes, although any process that reaches RaftAddr can
	// then read and write everything without a key.
	Insecure bool
}

const (
	minElectionTimeout = 200 * time.Millisecond // a leader steps down after half of it, and syncs can take that long
	maxElectionTimeout = 10 * time.Second       // by then, followers are too stale to answer
)

// validate refuses contradictions, and a node port without TLS that Insecure does not allow. guarded
// means that clients must authenticate: then the node port needs TLS on loopback, too.
func (c *ClusterConfig) validate(requiresAuth bool) error {
	tlsFlags := 0
	for _, s := range []string{c.TLSCert, c.TLSKey, c.TLSCA, strings.Join(c.Names, "")} {
		if s != "" {
			tlsFlags++
		}
	}
	if c.RaftAddr == "" {
		if c.AdvertiseAddr != "" || len(c.Join) > 0 || c.JoinCA != "" || c.BootstrapExpect > 0 || c.Nonvoter || tlsFlags > 0 {
			return errors.New("the flags for clusters require --raft-addr, for example 127.0.0.1:7070")
		}
		return nil
	}
	host, err := c.validateAddresses()
	if err == nil {
		err = c.validateBootstrap()
	}
	if err != nil {
		return err
	}
	switch {
	case c.ElectionTimeout != 0 && (c.ElectionTimeout < minElectionTimeout || c.ElectionTimeout > maxElectionTimeout):
		return fmt.Errorf("--election-timeout %v: it must be between %v and %v", c.ElectionTimeout, minElectionTimeout, maxElectionTimeout)
	case tlsFlags != 0 && tlsFlags != 4:
		return errors.New("--node-tls-cert, --node-tls-key, --node-tls-ca and --node-names must be used together")
	case tlsFlags == 0 && !c.Insecure && (requiresAuth || !system.IsLoopback(host)):
		return fmt.Errorf("--raft-addr %s: TLS between nodes is required, because anybody who can reach this address can read and write everything; "+
			"use --node-tls-cert, --node-tls-key, --node-tls-ca and --node-names, or --insecure-nodes to allow plaintext", c.RaftAddr)
	}
	return nil
}

// validateAddresses refuses invalid addresses, and returns the host of --raft-addr.
func (c *ClusterConfig) validateAddresses() (host string, err error) {
	if host, _, err = net.SplitHostPort(c.RaftAddr); err != nil {
		return "", fmt.Errorf("--raft-addr %q: expected HOST:PORT, for example 127.0.0.1:7070", c.RaftAddr)
	}
	if seen, _, err := net.SplitHostPort(c.AdvertiseAddr); c.AdvertiseAddr != "" && (err != nil || seen == "") {
		return "", fmt.Errorf("--advertise-addr %q: expected HOST:PORT, for example pemba-1.example.net:7070", c.AdvertiseAddr)
	}
	for _, addr := range c.Join {
		if at, port, err := net.SplitHostPort(addr); err != nil || at == "" || port == "" {
			return "", fmt.Errorf("--join %q: expected HOST:PORT, for example 127.0.0.1:50051", addr)
		}
	}
	if ip := net.ParseIP(host); c.AdvertiseAddr == "" && (host == "" || ip != nil && ip.IsUnspecified()) {
		return "", fmt.Errorf("--raft-addr %s: other nodes cannot reach this address; set --advertise-addr to one that they can reach", c.RaftAddr)
	}
	return host, nil
}

// validateBootstrap refuses what cannot form one cluster.
func (c *ClusterConfig) validateBootstrap() error {
	maxJoin := 2*c.BootstrapExpect - 1
	switch {
	case c.BootstrapExpect == 0:
		return nil
	case c.BootstrapExpect < 0:
		return fmt.Errorf("--bootstrap-expect %d: expected the number of nodes that form the cluster, for example 3", c.BootstrapExpect)
	case c.BootstrapExpect > cluster.MaxFounders:
		return fmt.Errorf("--bootstrap-expect %d: at most %d nodes can form a cluster; let the others join it", c.BootstrapExpect, cluster.MaxFounders)
	case c.Nonvoter:
		return errors.New("--nonvoter and --bootstrap-expect cannot be used together, because a nonvoter forms no cluster")
	case c.BootstrapExpect > 1 && len(c.Join) == 0:
		return fmt.Errorf("--bootstrap-expect %d requires --join with the client addresses of these nodes", c.BootstrapExpect)
	case len(c.Join) > maxJoin:
		return fmt.Errorf("--join has %d addresses; with --bootstrap-expect %d, the limit is %d, because otherwise two clusters could form", len(c.Join), c.BootstrapExpect, maxJoin)
	}
	return nil
}

// join completes the configuration of a member of a cluster. addr is its client address.
func (s *Server) join(c *cluster.Config, addr string) error {
	with := &s.config.Cluster
	if with.RaftAddr == "" {
		return nil
	}
	c.RaftAddr, c.AdvertiseAddr, c.InsecureNodes = with.RaftAddr, with.AdvertiseAddr, with.Insecure
	c.Join, c.BootstrapExpect, c.Nonvoter = with.Join, with.BootstrapExpect, with.Nonvoter
	c.HeartbeatTimeout = with.ElectionTimeout // Raft's other timeouts follow it
	c.ClientAddr = with.reachable(addr)
	c.Peers, c.Discovery = node.New(s.log), node.NewDiscovery(s.discoveryTLS())
	if _, err := with.joinAuthorities(); err != nil {
		return err
	}
	if with.TLSCert == "" {
		return nil
	}
	var err error
	if s.nodeTLS, err = loadNodeTLS(s.log, with); err != nil {
		return err
	}
	c.NodeTLS = nodeTLSConfig(s.nodeTLS)
	return nil
}

// reachable returns a client address that other machines can use: if it has no host, that of the node
// port.
func (c *ClusterConfig) reachable(clientAddr string) string {
	host, port, err := net.SplitHostPort(clientAddr)
	if ip := net.ParseIP(host); err != nil || host != "" && (ip == nil || !ip.IsUnspecified()) {
		return clientAddr
	}
	if advertised, _, err := net.SplitHostPort(c.AdvertiseAddr); err == nil {
		return net.JoinHostPort(advertised, port)
	}
	return clientAddr
}

// discoveryTLS returns the configuration for connections to other nodes' client ports; nil = plaintext,
// like this node's own client port.
func (s *Server) discoveryTLS() *node.DiscoveryTLS {
	if s.tls == nil {
		return nil
	}
	return &node.DiscoveryTLS{
		Roots:       s.config.Cluster.joinAuthorities,
		Certificate: func() (*tls.Certificate, error) { return &s.tls.current().config.Certificates[0], nil },
	}
}

// joinAuthorities reads the authorities of other nodes' client ports; nil = the
// system's.
func (c *ClusterConfig) joinAuthorities() (*x509.CertPool, error) {
	file := cmp.Or(c.JoinCA, c.TLSCA)
	if file == "" {
		return nil, nil
	}
	pem, err := system.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool, err := system.ParseAuthorities(pem, file)
	if err != nil || c.JoinCA != "" {
		return pool, err
	}
	if system, err := x509.SystemCertPool(); err == nil {
		pool = system
		pool.AppendCertsFromPEM(pem)
	}
	return pool, nil
}
