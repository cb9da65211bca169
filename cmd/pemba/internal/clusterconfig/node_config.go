package clusterconfig

import (
	"path"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// These are the directories that the Linux packages of pemba use.
const (
	InstalledConfigDir = "/etc/pemba"
	installedDataDir   = "/var/lib/pemba"
)

// nodeConfig returns the content of pemba.yaml for a node. clusterDir is the absolute path of the
// cluster's directory. If bootstrap is true, the node forms a new cluster with all nodes of the
// plan. Otherwise it joins an existing cluster.
func (p Plan) nodeConfig(n Node, clusterDir string, bootstrap bool) ([]byte, error) {
	certDir := InstalledConfigDir
	keysDir := InstalledConfigDir
	dataDir := installedDataDir
	// Listen on all interfaces instead of the node's host name. On the node's own machine, that name may
	// resolve to loopback, or to an address that the machine does not have.
	listenHost := "0.0.0.0"
	adminHost := "127.0.0.1"
	if p.IsLocal() {
		certDir = path.Join(clusterDir, n.ID)
		keysDir = clusterDir
		dataDir = path.Join(clusterDir, n.ID, "data")
		listenHost = n.Host
		adminHost = n.Host
	}

	config := &yaml.Node{Kind: yaml.MappingNode}
	set := func(flag, value, comment string) {
		config.Content = append(config.Content,
			&yaml.Node{Kind: yaml.ScalarNode, Value: flag, HeadComment: comment},
			&yaml.Node{Kind: yaml.ScalarNode, Value: value})
	}

	clientPort, nodePort, adminPort := n.ports()
	set("node-id", n.ID, `The flags of "pemba serve". "pemba config check --config FILE" checks this file.`)
	set("data-dir", dataDir, "")
	set("listen", hostPort(listenHost, clientPort), "")
	set("raft-addr", hostPort(listenHost, nodePort), "")
	set("advertise-addr", hostPort(n.Host, nodePort), "")
	set("admin-addr", hostPort(adminHost, adminPort),
		"Metrics and probes, without authentication. For Prometheus on another machine, use a private address.")

	set("join", strings.Join(p.ClientAddrs(), ","), "")
	if bootstrap {
		set("bootstrap-expect", strconv.Itoa(len(p.Nodes)), "Delete bootstrap-expect once the cluster exists.")
	}

	set("keys-file", path.Join(keysDir, KeysFile), "")
	for _, prefix := range []string{"", "node-"} {
		set(prefix+"tls-cert", path.Join(certDir, NodeCertFile), "")
		set(prefix+"tls-key", path.Join(certDir, nodeKeyFile), "")
	}
	set("node-tls-ca", path.Join(certDir, CACertFile), "")
	set("node-tls-names", nodeCommonName, "")
	return yaml.Marshal(config)
}
