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

	"github.com/pemba-authz/pemba/api/node"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/system"
)

// ClusterConfig configures a member of a cluster. The zero value is for a single node.
type ClusterConfig struct {
	// RaftAddr is the HOST:PORT of the node port, on which this node listens for other nodes. If it
	// is empty, the node runs alone.
	RaftAddr string

	// AdvertiseAddr is the HOST:PORT at which other nodes reach the node port. The default is
	// RaftAddr.
	AdvertiseAddr string

	// Join lists the client addresses (HOST:PORT) of other nodes. A new node contacts them to find its
	// cluster.
	Join []string

	// JoinTLSCA is a PEM file with the CAs to trust at the Join addresses. By default, the node trusts the
	// system's CAs and the CAs in TLSCA.
	JoinTLSCA string

	// BootstrapExpect is the number of nodes that together form a new cluster. They wait until every Join
	// address responds, and proceed only if none of those nodes is already in a cluster.
	//
	// With the default of 0, the node joins an existing cluster. If Join is also empty, it forms a cluster by
	// itself.
	BootstrapExpect int

	// Nonvoter makes the node a member without a vote.
	Nonvoter bool

	// ElectionTimeout is how long a leader may be silent before the other nodes replace it. A leader
	// whose port refuses connections is replaced sooner. The value must be between 200 ms and 10 s.
	// The default is 1 s.
	ElectionTimeout time.Duration

	// DeadVoterTimeout is how long a voter may be unreachable before the leader permanently removes it from
	// the cluster. At least three voters always remain. Only the leader's setting applies, so use the same
	// value on all voters. It must be at least one minute. With the default of 0, no voter is removed.
	DeadVoterTimeout time.Duration

	// TLSCert, TLSKey and TLSCA are the PEM files for TLS between nodes. They hold this node's certificate,
	// its private key, and the CAs that sign the other nodes' certificates. The files are reloaded when they
	// change. If all three are empty, nodes use plaintext.
	TLSCert, TLSKey, TLSCA string

	// TLSNames lists the names that other nodes may have. A node's certificate must contain one of them as
	// its common name or as a DNS name. TLSNames is required if TLSCert is set.
	TLSNames []string

	// AllowPlaintext allows plaintext between nodes, although any process that reaches RaftAddr can
	// then read and write everything without a key.
	AllowPlaintext bool
}

const (
	// minElectionTimeout must allow for a slow disk sync, because a leader that stalls for half the election
	// timeout steps down.
	minElectionTimeout = 200 * time.Millisecond
	// maxElectionTimeout is the longest allowed ElectionTimeout. It equals the default MaxStaleness. With a
	// longer timeout, followers would consider their data stale and stop serving before an election even
	// starts.
	maxElectionTimeout = 10 * time.Second
	// minDeadVoterAfter is the lowest allowed DeadVoterTimeout. It is long enough that a quick restart does
	// not get a voter removed.
	minDeadVoterAfter = time.Minute
)

// validate returns an error if the fields contradict each other. It also requires TLS between nodes if the
// node port is reachable from other machines or if clients must authenticate. AllowPlaintext waives that
// requirement.
func (c *ClusterConfig) validate(requiresAuth bool) error {
	tlsValues := []string{c.TLSCert, c.TLSKey, c.TLSCA, strings.Join(c.TLSNames, "")}
	// tlsFlags counts the flags for TLS between nodes that are set.
	tlsFlags := 0
	for _, s := range tlsValues {
		if s != "" {
			tlsFlags++
		}
	}

	if c.RaftAddr == "" {
		if c.AdvertiseAddr != "" || len(c.Join) > 0 || c.JoinTLSCA != "" || c.BootstrapExpect > 0 || c.Nonvoter || c.DeadVoterTimeout != 0 || tlsFlags > 0 {
			return errors.New("the flags for clusters require --raft-addr, for example 127.0.0.1:7070")
		}
		return nil
	}

	host, err := c.validateAddresses()
	if err != nil {
		return err
	}
	if err := c.validateBootstrap(); err != nil {
		return err
	}

	switch {
	case c.ElectionTimeout != 0 && (c.ElectionTimeout < minElectionTimeout || c.ElectionTimeout > maxElectionTimeout):
		return fmt.Errorf("--election-timeout %v: it must be between %v and %v", c.ElectionTimeout, minElectionTimeout, maxElectionTimeout)
	case c.DeadVoterTimeout != 0 && c.DeadVoterTimeout < minDeadVoterAfter:
		return fmt.Errorf("--dead-voter-timeout %v: it must be at least %v, and longer than any restart of a node; 0 keeps all voters",
			c.DeadVoterTimeout, minDeadVoterAfter)
	case tlsFlags != 0 && tlsFlags != len(tlsValues):
		return errors.New("--node-tls-cert, --node-tls-key, --node-tls-ca and --node-tls-names must be used together")
	case tlsFlags == 0 && !c.AllowPlaintext && (requiresAuth || !system.IsLoopback(host)):
		return fmt.Errorf("--raft-addr %s: TLS between nodes is required, because anyone who can reach this address can read and write everything; "+
			"use --node-tls-cert, --node-tls-key, --node-tls-ca and --node-tls-names, or --allow-node-plaintext to allow plaintext", c.RaftAddr)
	}
	return nil
}

// validateAddresses checks the syntax of all addresses, and returns the host part of RaftAddr.
func (c *ClusterConfig) validateAddresses() (host string, err error) {
	host, _, err = net.SplitHostPort(c.RaftAddr)
	if err != nil {
		return "", fmt.Errorf("--raft-addr %q: expected HOST:PORT, for example 127.0.0.1:7070", c.RaftAddr)
	}
	if advertised, _, err := net.SplitHostPort(c.AdvertiseAddr); c.AdvertiseAddr != "" && (err != nil || advertised == "") {
		return "", fmt.Errorf("--advertise-addr %q: expected HOST:PORT, for example pemba-1.example.net:7070", c.AdvertiseAddr)
	}
	for _, addr := range c.Join {
		if joinHost, port, err := net.SplitHostPort(addr); err != nil || joinHost == "" || port == "" {
			return "", fmt.Errorf("--join %q: expected HOST:PORT, for example 127.0.0.1:50051", addr)
		}
	}
	if ip := net.ParseIP(host); c.AdvertiseAddr == "" && (host == "" || (ip != nil && ip.IsUnspecified())) {
		return "", fmt.Errorf("--raft-addr %s: other nodes cannot reach this address; set --advertise-addr to one that they can reach", c.RaftAddr)
	}
	return host, nil
}

// validateBootstrap returns an error if BootstrapExpect and Join would form no cluster, or could form
// more than one.
func (c *ClusterConfig) validateBootstrap() error {
	maxJoin := 2*c.BootstrapExpect - 1
	switch {
	case c.BootstrapExpect == 0:
		return nil
	case c.BootstrapExpect < 0:
		return fmt.Errorf("--bootstrap-expect %d: expected the number of nodes that form the cluster, for example 3", c.BootstrapExpect)
	case c.BootstrapExpect > cluster.MaxInitialMembers:
		return fmt.Errorf("--bootstrap-expect %d: at most %d nodes can form a cluster; let the others join it", c.BootstrapExpect, cluster.MaxInitialMembers)
	case c.Nonvoter:
		return errors.New("--nonvoter and --bootstrap-expect cannot be used together, because a nonvoter forms no cluster")
	case c.BootstrapExpect > 1 && len(c.Join) == 0:
		return fmt.Errorf("--bootstrap-expect %d requires --join with the client addresses of these nodes", c.BootstrapExpect)
	case len(c.Join) > maxJoin:
		return fmt.Errorf("--join has %d addresses; with --bootstrap-expect %d, the limit is %d, because otherwise two clusters could form",
			len(c.Join), c.BootstrapExpect, maxJoin)
	}
	return nil
}

// configureCluster fills in the fields of c that only a cluster member needs, given the node's client
// address. It does nothing for a standalone node.
func (s *Server) configureCluster(c *cluster.Config, addr string) error {
	config := &s.config.Cluster
	if config.RaftAddr == "" {
		return nil
	}

	c.RaftAddr = config.RaftAddr
	c.AdvertiseAddr = config.AdvertiseAddr
	c.InsecureNodes = config.AllowPlaintext
	c.Join = config.Join
	c.BootstrapExpect = config.BootstrapExpect
	c.Nonvoter = config.Nonvoter
	c.DeadVoterTimeout = config.DeadVoterTimeout
	c.HeartbeatTimeout = config.ElectionTimeout // Raft's other timeouts are derived from this one.
	c.ClientAddr = config.reachableAddr(addr)

	c.Peers = node.New(s.log)
	c.Discovery = node.NewDiscovery(s.discoveryTLS())
	if _, err := config.joinCAs(); err != nil {
		return err
	}

	if config.TLSCert == "" {
		return nil
	}
	var err error
	s.nodeTLS, err = loadNodeTLS(s.log, config)
	if err != nil {
		return err
	}
	c.NodeTLS = nodeTLSConfig(s.nodeTLS)
	return nil
}

// reachableAddr returns clientAddr in a form that other machines can use. It replaces an empty or unspecified
// host, such as 0.0.0.0, with the host from AdvertiseAddr.
func (c *ClusterConfig) reachableAddr(clientAddr string) string {
	host, port, err := net.SplitHostPort(clientAddr)
	if ip := net.ParseIP(host); err != nil || (host != "" && (ip == nil || !ip.IsUnspecified())) {
		return clientAddr
	}
	if advertised, _, err := net.SplitHostPort(c.AdvertiseAddr); err == nil {
		return net.JoinHostPort(advertised, port)
	}
	return clientAddr
}

// discoveryTLS returns the TLS configuration for connections to other nodes' client ports. If this
// node's own client port uses plaintext, it assumes that theirs do too and returns nil.
func (s *Server) discoveryTLS() *node.DiscoveryTLS {
	if s.tls == nil {
		return nil
	}
	return &node.DiscoveryTLS{
		Roots:       s.config.Cluster.joinCAs,
		Certificate: func() (*tls.Certificate, error) { return &s.tls.current().config.Certificates[0], nil },
	}
}

// joinCAs reads the CAs to trust at other nodes' client ports. A nil pool means the system's CAs.
func (c *ClusterConfig) joinCAs() (*x509.CertPool, error) {
	file := cmp.Or(c.JoinTLSCA, c.TLSCA)
	if file == "" {
		return nil, nil
	}
	pem, err := system.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool, err := system.ParseCAs(pem, file)
	if err != nil || c.JoinTLSCA != "" {
		return pool, err
	}
	// Without JoinTLSCA, the system's CAs are trusted too.
	if systemPool, err := x509.SystemCertPool(); err == nil {
		pool = systemPool
		pool.AppendCertsFromPEM(pem)
	}
	return pool, nil
}
