package opscmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/server"
)

// The files of a clusterDir, and of the directories of its nodes.
const (
	authorityCertName = "ca.crt"
	authorityKeyName  = "ca.key" // in no node's directory
	adminKeyName      = "admin.key"
	keysName          = "keys.txt"
	configName        = "pemba.yaml"
	nodeCertName      = "node.crt"
	nodeKeyName       = "node.key"
)

// A clusterDir is the directory that "config init" writes: the authority, the first key, the plan, and a
// directory for each node.
type clusterDir struct {
	name string // as the user has given it
	days int    // for which new certificates are valid
	plan *clusterPlan
	ca   *authority
}

func (d *clusterDir) path(parts ...string) string {
	return filepath.Join(append([]string{d.name}, parts...)...)
}

// create writes a new cluster with the nodes of the plan.
func (d *clusterDir) create() error {
	ca, caKey, err := newAuthority()
	if err != nil {
		return err
	}
	d.ca = ca
	key, line, err := server.NewKey("admin", "may=all")
	if err != nil {
		return err
	}
	plan, err := d.plan.text()
	if err != nil {
		return err
	}
	keys := []byte(line + "\n")
	files, err := d.filesOf(d.plan.Nodes, keys, true)
	if err != nil {
		return err
	}
	return createFiles(append([]newFile{
		{d.path(planFile), plan, 0o644}, {d.path(authorityCertName), ca.file, 0o644}, {d.path(authorityKeyName), caKey, 0o600},
		{d.path(adminKeyName), []byte(key + "\n"), 0o600}, {d.path(keysName), keys, 0o644},
	}, files...), nil)
}

// open reads what create has written.
func (d *clusterDir) open() (err error) {
	if d.plan, err = readPlan(d.name); err == nil {
		d.ca, err = readAuthority(d.path(authorityCertName), d.path(authorityKeyName))
	}
	return err
}

// add writes the directories of further nodes, and returns them.
func (d *clusterDir) add(addrs []string) ([]plannedNode, error) {
	nodes, err := d.plan.add(addrs)
	if err != nil {
		return nil, fmt.Errorf("--add: %w", err)
	}
	keys, err := system.ReadFile(d.path(keysName))
	if err != nil {
		return nil, err
	}
	plan, err := d.plan.text()
	if err != nil {
		return nil, err
	}
	files, err := d.filesOf(nodes, keys, false)
	if err != nil {
		return nil, err
	}
	return nodes, createFiles(files, func() error { return cli.ReplaceFile(d.path(planFile), string(plan)) })
}

// renew replaces the certificate of each node. Their keys stay, so that a node needs only one new file.
func (d *clusterDir) renew() error {
	certs := make([][]byte, len(d.plan.Nodes))
	for i, n := range d.plan.Nodes {
		key, err := d.ca.signedKey(d.path(n.ID, nodeCertName))
		if err != nil {
			return err
		}
		if certs[i], err = d.ca.issue(n.ID, key, d.plan.hostsOf(n), d.days); err != nil {
			return err
		}
	}
	for i, n := range d.plan.Nodes {
		if err := cli.ReplaceFile(d.path(n.ID, nodeCertName), string(certs[i])); err != nil {
			return err
		}
	}
	return nil
}

// filesOf returns the files of new nodes. areFirst says that they form the cluster.
func (d *clusterDir) filesOf(nodes []plannedNode, keys []byte, areFirst bool) (files []newFile, err error) {
	absolute, err := filepath.Abs(d.name)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		key, keyPEM, err := newPrivateKey()
		if err != nil {
			return nil, err
		}
		cert, err := d.ca.issue(n.ID, key.Public(), d.plan.hostsOf(n), d.days)
		if err != nil {
			return nil, err
		}
		config, err := d.plan.configOf(n, absolute, areFirst)
		if err != nil {
			return nil, err
		}
		files = append(files, newFile{d.path(n.ID, configName), config, 0o644}, newFile{d.path(n.ID, authorityCertName), d.ca.file, 0o644},
			newFile{d.path(n.ID, nodeCertName), cert, 0o644}, newFile{d.path(n.ID, nodeKeyName), keyPEM, 0o600})
		if !d.plan.isLocal() { // local nodes share the file
			files = append(files, newFile{d.path(n.ID, keysName), keys, 0o644})
		}
	}
	return files, nil
}

type newFile struct {
	name string
	data []byte
	mode fs.FileMode
}

// createFiles creates files that do not exist, and their directories. Then it calls commit, unless that is
// nil. After an error, it removes what it has created.
func createFiles(files []newFile, commit func() error) (err error) {
	var created []string
	defer func() {
		if err != nil {
			for _, name := range slices.Backward(created) {
				os.Remove(name)
			}
		}
	}()
	for _, file := range files {
		dir := filepath.Dir(file.name)
		if _, err := os.Stat(dir); err != nil {
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return fmt.Errorf("create %s: %w", dir, system.RootCause(err))
			}
			created = append(created, dir)
		}
		f, err := os.OpenFile(file.name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, file.mode)
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s exists and is not overwritten; move it away, or use another directory", file.name)
		}
		if err == nil {
			created = append(created, file.name)
			_, err = f.Write(file.data)
			err = errors.Join(err, f.Sync(), f.Close())
		}
		if err != nil {
			return fmt.Errorf("write %s: %w", file.name, system.RootCause(err))
		}
	}
	if commit == nil {
		return nil
	}
	return commit()
}
