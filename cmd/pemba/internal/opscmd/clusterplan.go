package opscmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/server"
)

// A clusterPlan is what "config init" and "config update" know about a cluster. They keep it in planFile.
type clusterPlan struct {
	Nodes []plannedNode `yaml:"nodes"`
	Names []string      `yaml:"names,omitempty"` // in every certificate
}

const planFile = "cluster.yaml"

type plannedNode struct {
	ID   string `yaml:"id"` // also the name of its directory
	Host string `yaml:"host"`
	Port int    `yaml:"port,omitempty"` // the first of its three ports; 0 = the defaults
}

// ports returns the client port, the node port and the admin port.
func (n plannedNode) ports() [3]int {
	if n.Port == 0 {
		return [3]int{50051, 7070, 9464}
	}
	return [3]int{n.Port, n.Port + 1, n.Port + 2}
}

func (n plannedNode) addr() string { return hostPort(n.Host, n.ports()[0]) }

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

func readPlan(dir string) (*clusterPlan, error) {
	file := filepath.Join(dir, planFile)
	text, err := system.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf(`%w; --dir must be a directory that "pemba config init" has written`, err)
	}
	var p clusterPlan
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err = decoder.Decode(&p); err == nil {
		err = p.validate()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return &p, nil
}

func (p *clusterPlan) text() ([]byte, error) {
	text, err := yaml.Marshal(p)
	return append([]byte("# For \"pemba config update\". Delete the entry of a node that you have removed.\n"), text...), err
}

// add appends nodes, HOST or HOST:PORT, and returns them.
func (p *clusterPlan) add(addrs []string) ([]plannedNode, error) {
	last, before := 0, len(p.Nodes)
	for _, n := range p.Nodes {
		number, _ := strconv.Atoi(strings.TrimPrefix(n.ID, "n")) // 0 for other IDs
		last = max(last, number)
	}
	for i, addr := range addrs {
		n := plannedNode{ID: fmt.Sprintf("n%d", last+1+i), Host: addr}
		if host, port, err := net.SplitHostPort(addr); err == nil {
			if n.Port, err = strconv.Atoi(port); err != nil || n.Port == 0 {
				return nil, fmt.Errorf("%q: expected HOST or HOST:PORT", addr)
			}
			n.Host = host
		}
		n.Host = strings.ToLower(n.Host)
		if ip := net.ParseIP(strings.TrimSuffix(strings.TrimPrefix(n.Host, "["), "]")); ip != nil {
			n.Host = ip.String() // one spelling, so that validate finds duplicates
		}
		p.Nodes = append(p.Nodes, n)
	}
	return p.Nodes[before:], p.validate()
}

// dnsName matches names whose last label is not a number.
var dnsName = regexp.MustCompile(`^(?i)([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

func checkHost(host string) error {
	if ip := net.ParseIP(host); ip.IsGlobalUnicast() || ip.IsLoopback() || ip.To4().IsLinkLocalUnicast() || len(host) <= 253 && dnsName.MatchString(host) {
		return nil
	}
	return fmt.Errorf("%q is not the DNS name or IP address of a machine; expected one such as pemba1.example.com or 10.0.0.1", host)
}

func (p *clusterPlan) validate() error {
	if len(p.Nodes) == 0 {
		return errors.New("there are no nodes")
	}
	for _, name := range p.Names {
		if err := checkHost(name); err != nil {
			return err
		}
	}
	owners := map[string]string{} // of addresses
	for _, n := range p.Nodes {
		if err := cmp.Or(checkHost(n.Host), server.CheckNodeID(n.ID)); err != nil {
			return err
		}
		if n.Port < 0 || n.Port > 65533 {
			return fmt.Errorf("%s: the port must be between 1 and 65533", n.addr())
		}
		if system.IsLoopback(n.Host) != p.isLocal() {
			return fmt.Errorf("%s and %s cannot reach each other; use loopback addresses for all nodes or for none", p.Nodes[0].Host, n.Host)
		}
		host := n.Host
		if host == "localhost" {
			host = "127.0.0.1"
		}
		for _, port := range n.ports() {
			addr := hostPort(host, port)
			if other := owners[addr]; other != "" {
				return fmt.Errorf("%s and %s would both use %s; give each node its own host, or ports that differ by at least 3", other, n.ID, addr)
			}
			owners[addr] = n.ID
		}
	}
	return nil
}

// isLocal reports whether the nodes run on this machine, from the directories in which they are written.
func (p *clusterPlan) isLocal() bool { return system.IsLoopback(p.Nodes[0].Host) }

func (p *clusterPlan) addrs() (all []string) {
	for _, n := range p.Nodes {
		all = append(all, n.addr())
	}
	return all
}

// hostsOf returns the names and addresses in the certificate of a node.
func (p *clusterPlan) hostsOf(n plannedNode) []string {
	return append([]string{n.Host, "localhost", "127.0.0.1"}, p.Names...)
}

// Where the packages of pemba keep their files.
const installedConfig, installedData = "/etc/pemba", "/var/lib/pemba"

// configOf returns the configuration of a node. dir is the absolute path of the cluster's directory.
// isFirst says that the node forms the cluster together with all others.
func (p *clusterPlan) configOf(n plannedNode, dir string, isFirst bool) ([]byte, error) {
	// A name may resolve to an address that the machine does not have, or there to loopback.
	home, keys, data, listen, admin := installedConfig, installedConfig, installedData, "0.0.0.0", "127.0.0.1"
	if p.isLocal() {
		home, keys, data, listen, admin = path.Join(dir, n.ID), dir, path.Join(dir, n.ID, "data"), n.Host, n.Host
	}
	config := &yaml.Node{Kind: yaml.MappingNode}
	set := func(flag, value, comment string) {
		config.Content = append(config.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: flag, HeadComment: comment}, textNode(value))
	}
	ports := n.ports()
	set("node-id", n.ID, `The flags of "pemba serve". "pemba config check --config FILE" checks this file.`)
	set("data-dir", data, "")
	set("listen", hostPort(listen, ports[0]), "")
	set("raft-addr", hostPort(listen, ports[1]), "")
	set("advertise-addr", hostPort(n.Host, ports[1]), "")
	set("admin-addr", hostPort(admin, ports[2]), "Metrics and probes, without authentication. For Prometheus on another machine, use a private address.")
	set("join", strings.Join(p.addrs(), ","), "")
	if isFirst {
		set("bootstrap-expect", strconv.Itoa(len(p.Nodes)), "Delete bootstrap-expect once the cluster exists.")
	}
	set("keys-file", path.Join(keys, keysName), "")
	for _, prefix := range []string{"", "node-"} {
		set(prefix+"tls-cert", path.Join(home, nodeCertName), "")
		set(prefix+"tls-key", path.Join(home, nodeKeyName), "")
	}
	set("node-tls-ca", path.Join(home, authorityCertName), "")
	set("node-names", nodeName, "")
	return yaml.Marshal(config)
}
