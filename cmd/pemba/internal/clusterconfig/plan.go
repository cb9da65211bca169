package clusterconfig

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/server"
)

// A Plan lists the nodes of a cluster and their addresses. It is stored in cluster.yaml, which
// operators may edit.
type Plan struct {
	Nodes []Node `yaml:"nodes"`

	// Names are additional DNS names and IP addresses to include in every node's certificate, such as the
	// name of a load balancer.
	Names []string `yaml:"extra-names,omitempty"`
}

// A Node is one server in a Plan.
type Node struct {
	// ID is the node's ID in the cluster, and the name of its directory.
	ID string `yaml:"id"`

	// Host is a DNS name or an IP address without brackets.
	Host string `yaml:"host"`

	// Port is the client port. The node also uses Port+1 for traffic between nodes and Port+2 for metrics. If
	// Port is 0, the three ports are 50051, 7070 and 9464.
	Port int `yaml:"port,omitempty"`
}

// ports returns the three ports on which the node listens.
func (n Node) ports() (client, node, admin int) {
	if n.Port == 0 {
		// These are the defaults that Node.Port describes.
		return 50051, 7070, 9464
	}
	return n.Port, n.Port + 1, n.Port + 2
}

// clientAddr returns the address at which clients reach the node.
func (n Node) clientAddr() string {
	port, _, _ := n.ports()
	return hostPort(n.Host, port)
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// parseNode parses HOST or HOST:PORT. It normalizes the spelling of the host, so that
// Plan.validate finds duplicates.
func parseNode(id, addr string) (Node, error) {
	n := Node{ID: id, Host: addr}
	if host, port, err := net.SplitHostPort(addr); err == nil {
		n.Host = host
		n.Port, err = strconv.Atoi(port)
		if err != nil || n.Port == 0 {
			return Node{}, fmt.Errorf("%q: expected HOST or HOST:PORT", addr)
		}
	}
	n.Host = strings.ToLower(n.Host)
	if ip := net.ParseIP(strings.TrimSuffix(strings.TrimPrefix(n.Host, "["), "]")); ip != nil {
		n.Host = ip.String()
	}
	return n, nil
}

// readPlan reads and validates a plan.
func readPlan(file string) (Plan, error) {
	text, err := system.ReadFile(file)
	if err != nil {
		return Plan{}, fmt.Errorf(`%w; --dir must be a directory that "pemba config init" has written`, err)
	}
	var p Plan
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&p); err != nil {
		return Plan{}, fmt.Errorf("%s: %w", file, err)
	}
	if err := p.validate(); err != nil {
		return Plan{}, fmt.Errorf("%s: %w", file, err)
	}
	return p, nil
}

// marshal returns the content of cluster.yaml.
func (p Plan) marshal() ([]byte, error) {
	text, err := yaml.Marshal(p)
	if err != nil {
		return nil, err
	}
	const header = "# For \"pemba config update\". Delete the entry of a node that you have removed.\n"
	return append([]byte(header), text...), nil
}

// withNodes returns a copy of the plan with a new node for each address, and validates it. The new nodes are
// named n1, n2 and so on, continuing after the highest number in use.
func (p Plan) withNodes(addrs []string) (Plan, error) {
	highest := 0
	for _, n := range p.Nodes {
		if number, err := strconv.Atoi(strings.TrimPrefix(n.ID, "n")); err == nil {
			highest = max(highest, number)
		}
	}
	p.Nodes = slices.Clone(p.Nodes)
	for i, addr := range addrs {
		n, err := parseNode(fmt.Sprintf("n%d", highest+1+i), addr)
		if err != nil {
			return Plan{}, err
		}
		p.Nodes = append(p.Nodes, n)
	}
	return p, p.validate()
}

// dnsName matches a DNS name whose last label begins with a letter. A mistyped IP address, such as
// 10.0.0.300, does not match.
var dnsName = regexp.MustCompile(`^(?i)([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

// checkHost returns an error unless host is a DNS name or the IP address of a single machine.
func checkHost(host string) error {
	ip := net.ParseIP(host)
	isAddress := ip.IsGlobalUnicast() || ip.IsLoopback() || ip.To4().IsLinkLocalUnicast()
	isName := len(host) <= 253 && dnsName.MatchString(host)
	if !isAddress && !isName {
		return fmt.Errorf("%q is not the DNS name or IP address of a machine; expected one such as pemba1.example.com or 10.0.0.1", host)
	}
	return nil
}

// validate checks that the nodes can reach each other, and that no two of them use the same port on
// the same host.
func (p Plan) validate() error {
	if len(p.Nodes) == 0 {
		return errors.New("there are no nodes")
	}
	for _, name := range p.Names {
		if err := checkHost(name); err != nil {
			return err
		}
	}

	nodeIDByAddr := map[string]string{}
	for _, n := range p.Nodes {
		if err := cmp.Or(checkHost(n.Host), server.CheckNodeID(n.ID)); err != nil {
			return err
		}
		// The node also needs the next two ports.
		if n.Port < 0 || n.Port > 65533 {
			return fmt.Errorf("%s: the port must be between 1 and 65533", n.clientAddr())
		}
		if system.IsLoopback(n.Host) != p.IsLocal() {
			return fmt.Errorf("%s and %s cannot reach each other; use loopback addresses for all nodes or for none", p.Nodes[0].Host, n.Host)
		}

		host := n.Host
		if host == "localhost" {
			host = "127.0.0.1"
		}
		clientPort, nodePort, adminPort := n.ports()
		for _, port := range []int{clientPort, nodePort, adminPort} {
			addr := hostPort(host, port)
			if other := nodeIDByAddr[addr]; other != "" {
				return fmt.Errorf("%s and %s would both use %s; give each node its own host, or ports that differ by at least 3", other, n.ID, addr)
			}
			nodeIDByAddr[addr] = n.ID
		}
	}
	return nil
}

// IsLocal reports whether the nodes have loopback addresses. Local nodes run on this machine,
// directly from the cluster's directory. The files of other nodes must be copied to
// InstalledConfigDir on their machines.
func (p Plan) IsLocal() bool { return system.IsLoopback(p.Nodes[0].Host) }

// ClientAddrs returns the address at which clients reach each node.
func (p Plan) ClientAddrs() []string {
	var addrs []string
	for _, n := range p.Nodes {
		addrs = append(addrs, n.clientAddr())
	}
	return addrs
}

// Warnings describes settings that are valid but probably unintended. It checks the total number of nodes,
// and the hosts and ports of the newly added nodes.
func (p Plan) Warnings(added []Node) []string {
	var warnings []string
	if size := len(p.Nodes); size%2 == 0 {
		warnings = append(warnings, fmt.Sprintf("%d nodes tolerate no more failures than %d", size, size-1))
	}
	if p.IsLocal() {
		return warnings
	}
	for _, n := range added {
		if port, _, _ := n.ports(); port < 1024 {
			warnings = append(warnings, fmt.Sprintf("%s needs a privilege for port %d, which the package's unit does not have", n.ID, port))
		}
		firstOnHost := slices.IndexFunc(p.Nodes, func(other Node) bool { return other.Host == n.Host })
		if firstOnHost < slices.Index(p.Nodes, n) {
			warnings = append(warnings, fmt.Sprintf("%s and %s would share %s and %s on %s; change the paths in %s",
				p.Nodes[firstOnHost].ID, n.ID, InstalledConfigDir, installedDataDir, n.Host, path.Join(n.ID, ConfigFile)))
		}
	}
	return warnings
}

// certificateHosts returns the names and addresses for which the certificate of a node is valid.
func (p Plan) certificateHosts(n Node) []string {
	return append([]string{n.Host, "localhost", "127.0.0.1"}, p.Names...)
}
