package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/server/restore"
	"github.com/pemba-authz/pemba/store/backup"
)

// RestoreConfig makes new nodes restore a backup instead of bootstrapping an empty cluster. It has no
// effect on a node that belongs to a cluster or finds one to join. All nodes can use the same values.
type RestoreConfig struct {
	// From is the location of an archive. It can also be a directory or s3://BUCKET/PREFIX that holds
	// the archives of one cluster, in which case the newest is used. If From is empty, nothing is
	// restored.
	From string

	// NodeID is the ID of the one node that restores the backup. The other nodes then join it. NodeID is
	// required if ClusterConfig.Join is set, and defaults to this node otherwise.
	NodeID string

	// Identity names the file with the private key for decrypting the archive, in the identity format of the
	// age encryption tool. It is read only when a restore takes place.
	Identity string
}

// validateRestore checks the restore settings. They must select exactly one node to perform the restore.
func (c *Config) validateRestore() error {
	r := &c.Restore
	joins := len(c.Cluster.Join) > 0
	switch {
	case r.From == "" && (r.NodeID != "" || r.Identity != ""):
		return errors.New("--restore-node-id and --restore-identity require --restore-from")
	case r.From == "":
		return nil
	case c.Backup.BootstrapEmpty:
		return errors.New("--restore-from and --bootstrap-empty cannot be used together: a new cluster either has the data of a backup or is empty")
	case joins && r.NodeID == "":
		return errors.New("--restore-from with --join requires --restore-node-id, the ID of the one node that restores; the others join it")
	case r.NodeID != "" && CheckNodeID(r.NodeID) != nil:
		return fmt.Errorf("--restore-node-id %q: expected the --node-id of a node", r.NodeID)
	case !joins && !c.restores():
		return fmt.Errorf("--restore-node-id %s: this is node %s, which needs --join to find the restored cluster", r.NodeID, c.NodeID)
	case c.Cluster.Nonvoter && c.restores():
		return errors.New("--restore-node-id names this node, but a nonvoter (--nonvoter) forms no cluster")
	}
	if _, err := backup.OpenStorage(r.From, backup.Options{}); err != nil {
		return fmt.Errorf("--restore-from: %w", err)
	}
	return nil
}

// restores reports whether this is the node that restores a backup if there is no cluster.
func (c *Config) restores() bool {
	return c.Restore.From != "" && cmp.Or(c.Restore.NodeID, c.NodeID) == c.NodeID
}

// bootstrapCheck returns a function that decides whether this node may create an empty cluster. The function
// returns an error if a restore is configured, or if the backup location holds archives. Existing archives
// suggest that a cluster has lost all its disks, and an empty replacement would wrongly look healthy.
func (c *Config) bootstrapCheck() func(context.Context) error {
	open := sync.OnceValues(func() (backup.Storage, error) { return backup.OpenStorage(c.Backup.To, backup.Options{}) })
	listing := make(chan struct{}, 1)
	return func(ctx context.Context) error {
		if c.Restore.From != "" {
			return fmt.Errorf("waiting for node %s to restore a backup (--restore-node-id)", cmp.Or(c.Restore.NodeID, c.NodeID))
		}
		if c.Backup.To == "" || c.Backup.BootstrapEmpty {
			return nil
		}

		storage, err := open()
		archive := ""
		if err == nil {
			archive, err = findArchive(ctx, storage, listing)
		}
		switch {
		case archive != "":
			return fmt.Errorf("this node has no data, but --backup-to holds archives of another cluster, such as %s; "+
				"mount the node's disk, restore with --restore-from, or create an empty cluster with --bootstrap-empty", archive)
		case err != nil && ctx.Err() != nil:
			// Do not suggest --bootstrap-empty, because the listing may be slow precisely because there are many archives.
			return fmt.Errorf("this node has no data, and --backup-to did not list its archives in time: %w; "+
				"check the mount or the network, and if this node had data, mount its disk or restore with --restore-from", err)
		case err != nil && !errors.Is(err, os.ErrNotExist):
			return fmt.Errorf("this node has no data and cannot tell whether --backup-to holds archives of an earlier cluster: %w; "+
				"fix that, or create an empty cluster with --bootstrap-empty", err)
		}
		return nil
	}
}

// findArchive is like backup.Any, but returns when ctx ends even if the storage is a hung mount. It holds the
// semaphore until the storage responds, so that repeated attempts do not pile up blocked threads.
func findArchive(ctx context.Context, storage backup.Storage, semaphore chan struct{}) (string, error) {
	select {
	case semaphore <- struct{}{}:
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}

	return wait.For(ctx, func() (string, error) {
		defer func() { <-semaphore }()
		return backup.Any(ctx, storage)
	})
}

// restore creates the data directory from Config.Restore. Once ctx has ended, it does not wait for the archive,
// which may be on a hung mount.
func (s *Server) restore(ctx context.Context) (err error) {
	c := &s.config
	var o backup.Options
	if c.Restore.Identity != "" {
		o.Identities, err = backup.ReadIdentities(c.Restore.Identity)
		if err != nil {
			return fmt.Errorf("--restore-identity: %w", err)
		}
	}

	location, err := wait.For(ctx, func() (string, error) { return backup.Newest(ctx, c.Restore.From, o) })
	if err != nil {
		return fmt.Errorf("--restore-from: %w", err)
	}

	s.log.Info("restoring a backup because there is no cluster", "archive", location)
	archive, err := wait.For(ctx, func() (*backup.Archive, error) { return backup.Open(ctx, location, o) })
	if err != nil {
		return fmt.Errorf("--restore-from: %w", err)
	}

	restored, err := restore.CreateDataDir(ctx, archive, c.DataDir, c.NodeID, s.log)
	if errors.Is(err, backup.ErrEncrypted) {
		return fmt.Errorf("--restore-from: %w; use --restore-identity", err)
	}
	if err != nil {
		return fmt.Errorf("--restore-from: %w", err)
	}

	// Free the restored data now, because the node is about to load it again.
	debug.FreeOSMemory()
	s.log.Warn("restored a backup as a new cluster; revoke again what was revoked after its time",
		"archive", location, "as_of", archive.Manifest.Time, "old_cluster", archive.Manifest.Cluster, "cluster", restored.ClusterID)
	return nil
}
