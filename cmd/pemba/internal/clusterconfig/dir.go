package clusterconfig

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/server"
)

// These are the names of the files in a cluster's directory and in the directories of its nodes.
// The package comment shows the layout.
const (
	CACertFile   = "ca.crt"
	CAKeyFile    = "ca.key"
	AdminKeyFile = "admin.key"
	KeysFile     = "keys.txt"
	ConfigFile   = "pemba.yaml"
	NodeCertFile = "node.crt"
	nodeKeyFile  = "node.key"
	planFile     = "cluster.yaml"
)

// Config describes a new cluster.
type Config struct {
	// Dir is the directory to write. It may exist, but it must not contain any of the new files.
	Dir string

	// Nodes has one address for each node, as HOST or HOST:PORT. See Node.Port for the ports.
	Nodes []string

	// Names are additional DNS names and IP addresses to include in every node's certificate.
	Names []string

	// Days is the lifetime of the nodes' certificates in days, from 1 to 3650.
	Days int
}

// A Dir is the directory that holds the files of a cluster. It is not safe for concurrent use.
type Dir struct {
	path string
	plan Plan
	ca   *ca

	// days is the lifetime of the certificates that this Dir issues.
	days int
}

// Create writes the files of a new cluster, with a new CA and a new admin key. It never overwrites a file. If
// it fails, it removes the files that it has written.
func Create(c Config) (*Dir, error) {
	if len(c.Nodes) > cluster.MaxInitialMembers {
		return nil, fmt.Errorf(`--nodes: at most %d nodes can form a cluster; add the others with "pemba config update"`, cluster.MaxInitialMembers)
	}
	if err := checkDays(c.Days); err != nil {
		return nil, err
	}

	plan, err := Plan{Names: c.Names}.withNodes(c.Nodes)
	if err != nil {
		return nil, err
	}
	planYAML, err := plan.marshal()
	if err != nil {
		return nil, err
	}

	ca, caKeyPEM, err := newCA()
	if err != nil {
		return nil, err
	}
	adminKey, keyLine, err := server.NewKey("admin", "scopes=all")
	if err != nil {
		return nil, err
	}
	keys := []byte(keyLine + "\n")

	d := &Dir{path: c.Dir, plan: plan, ca: ca, days: c.Days}
	files := []newFile{
		{d.Path(planFile), planYAML, publicMode},
		{d.Path(CACertFile), ca.trustedPEM, publicMode},
		{d.Path(CAKeyFile), caKeyPEM, secretMode},
		{d.Path(AdminKeyFile), []byte(adminKey + "\n"), secretMode},
		{d.Path(KeysFile), keys, publicMode},
	}
	nodeFiles, err := d.nodeFiles(plan, plan.Nodes, keys, true)
	if err != nil {
		return nil, err
	}

	if _, err := createFiles(append(files, nodeFiles...)); err != nil {
		return nil, err
	}
	return d, nil
}

// Open reads a directory that Create has written. Add and Renew will issue certificates that are valid for
// the given number of days. Open fails if the CA has expired.
func Open(path string, days int) (*Dir, error) {
	if err := checkDays(days); err != nil {
		return nil, err
	}
	plan, err := readPlan(filepath.Join(path, planFile))
	if err != nil {
		return nil, err
	}
	ca, err := readCA(filepath.Join(path, CACertFile), filepath.Join(path, CAKeyFile))
	if err != nil {
		return nil, err
	}
	return &Dir{path: path, plan: plan, ca: ca, days: days}, nil
}

func checkDays(days int) error {
	if days < 1 || days > caDays {
		return fmt.Errorf("--days must be between 1 and %d", caDays)
	}
	return nil
}

// Plan returns the nodes and names of the cluster. The caller must not modify its slices.
func (d *Dir) Plan() Plan { return d.plan }

// Path joins the path of the directory with the given elements.
func (d *Dir) Path(elems ...string) string {
	return filepath.Join(append([]string{d.path}, elems...)...)
}

// Expiry returns the time at which a certificate that is issued now would expire.
func (d *Dir) Expiry() time.Time { return d.ca.expiry(d.days) }

// Add writes a directory for each new node, records the nodes in the plan, and returns them. Each
// address is HOST or HOST:PORT. The new nodes join the existing cluster, and the files of the other
// nodes do not change. If Add fails, it removes the files that it has written.
func (d *Dir) Add(addrs []string) ([]Node, error) {
	plan, err := d.plan.withNodes(addrs)
	if err != nil {
		return nil, fmt.Errorf("--add: %w", err)
	}
	added := plan.Nodes[len(d.plan.Nodes):]
	keys, err := system.ReadFile(d.Path(KeysFile))
	if err != nil {
		return nil, err
	}
	planYAML, err := plan.marshal()
	if err != nil {
		return nil, err
	}
	files, err := d.nodeFiles(plan, added, keys, false)
	if err != nil {
		return nil, err
	}
	created, err := createFiles(files)
	if err != nil {
		return nil, err
	}
	if err := system.ReplaceFile(d.Path(planFile), planYAML); err != nil {
		removeInReverse(created)
		return nil, err
	}
	d.plan = plan
	return added, nil
}

// Renew replaces the certificate of every node, even if it has expired. The private keys stay the same, so
// each node needs only one new file. If a node's current certificate was not signed by the cluster's CA,
// Renew fails and replaces nothing.
func (d *Dir) Renew() error {
	certs := make([][]byte, len(d.plan.Nodes))
	for i, n := range d.plan.Nodes {
		key, err := d.ca.readCertifiedKey(d.Path(n.ID, NodeCertFile))
		if err != nil {
			return err
		}
		certs[i], err = d.ca.issue(n.ID, key, d.plan.certificateHosts(n), d.days)
		if err != nil {
			return err
		}
	}
	for i, n := range d.plan.Nodes {
		if err := system.ReplaceFile(d.Path(n.ID, NodeCertFile), certs[i]); err != nil {
			return err
		}
	}
	return nil
}

// nodeFiles generates the files for new nodes, without writing them. The keys argument is the content of
// keys.txt. If bootstrap is true, the nodes form a new cluster.
func (d *Dir) nodeFiles(plan Plan, nodes []Node, keys []byte, bootstrap bool) ([]newFile, error) {
	absoluteDir, err := filepath.Abs(d.path)
	if err != nil {
		return nil, err
	}

	var files []newFile
	for _, n := range nodes {
		key, keyPEM, err := newPrivateKey()
		if err != nil {
			return nil, err
		}
		cert, err := d.ca.issue(n.ID, key.Public(), plan.certificateHosts(n), d.days)
		if err != nil {
			return nil, err
		}
		config, err := plan.nodeConfig(n, absoluteDir, bootstrap)
		if err != nil {
			return nil, err
		}

		files = append(files,
			newFile{d.Path(n.ID, ConfigFile), config, publicMode},
			newFile{d.Path(n.ID, CACertFile), d.ca.trustedPEM, publicMode},
			newFile{d.Path(n.ID, NodeCertFile), cert, publicMode},
			newFile{d.Path(n.ID, nodeKeyFile), keyPEM, secretMode})
		// Local nodes share the keys file in the cluster's directory.
		if !plan.IsLocal() {
			files = append(files, newFile{d.Path(n.ID, KeysFile), keys, publicMode})
		}
	}
	return files, nil
}
