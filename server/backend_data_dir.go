package server

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/system"
)

// nodeFiles lists the entries that are allowed in a data directory that has no node.json yet. Most are left
// over from an interrupted first start, and lost+found comes from the file system. Package cluster decides
// whether a node can start with them.
var nodeFiles = []string{"LOCK", "node.json.tmp", "raft.db", "snapshots", "restore.tmp", "lost+found"}

// checkDataDir returns an error if the data directory has an unsupported format. It also rejects a directory
// with unrelated files, because the path is then probably wrong. The directory need not exist.
func (c *Config) checkDataDir() error {
	if !c.usesRaft() {
		return nil
	}
	dir := c.DataDir
	if dir == "" {
		return errors.New("--data-dir is empty; use for example /var/lib/pemba")
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("--data-dir %s: %w", dir, system.RootCause(err))
	}
	unrelated := ""
	for _, e := range entries {
		switch {
		case e.Name() == "node.json":
			return cluster.CheckFormat(dir)
		case unrelated == "" && !slices.Contains(nodeFiles, e.Name()):
			unrelated = e.Name()
		}
	}
	if unrelated != "" {
		return fmt.Errorf("--data-dir %s is not a data directory of pemba and contains other files, such as %s; use an empty or new directory", dir, unrelated)
	}
	return nil
}

// openError wraps an error from opening the node, adding the flag or the advice that helps to fix it.
func (c *Config) openError(err error) error {
	var socket *net.OpError
	switch {
	case errors.As(err, &socket) && socket.Op == "listen":
		return fmt.Errorf("--raft-addr: listen on %s: %w", c.Cluster.RaftAddr, system.RootCause(err))
	case errors.Is(err, cluster.ErrFailed):
		return fmt.Errorf("%w: %w", ErrFailed, err)
	case errors.Is(err, cluster.ErrForeignDir):
		return fmt.Errorf("open %s: %w; use the --node-id of this directory, or another --data-dir", c.DataDir, err)
	case errors.Is(err, cluster.ErrLocked):
		return fmt.Errorf("open %s: %w; each node needs its own directory", c.DataDir, cluster.ErrLocked)
	}
	return fmt.Errorf("open %s: %w", c.DataDir, err)
}
