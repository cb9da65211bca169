// Package restore starts a new cluster from a backup archive. Both the server and the CLI use it.
// This package is not part of the supported API and may change in any version.
package restore

import (
	"context"
	"errors"
	"log/slog"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
)

// CreateDataDir restores an archive into a data directory, which becomes the first node of a new cluster. The
// directory must be new or empty, or belong to a node that has never been part of a cluster.
func CreateDataDir(ctx context.Context, a *backup.Archive, dataDir, nodeID string, log *slog.Logger) (cluster.Restored, error) {
	if a.Manifest.Partial {
		return cluster.Restored{}, errors.New(`the archive holds only one tenant; restore it into a running cluster with "pemba tenant restore"`)
	}
	return cluster.Restore(cluster.Config{DataDir: dataDir, NodeID: nodeID, Logger: log}, loader(ctx, a))
}

// Check returns an error if the data of the archive cannot be restored. It loads all data into memory but
// writes nothing to disk.
func Check(ctx context.Context, a *backup.Archive) error {
	return cluster.CheckRestore(loader(ctx, a))
}

// loader returns a cluster.Loader that restores the archive into a store. If the archive has IAM data,
// the loader also returns a command that tells the IAM layer that it was restored.
func loader(ctx context.Context, a *backup.Archive) cluster.Loader {
	return func(s *store.Store, id string) ([]store.Command, error) {
		// The archive may be on a hung mount. After an error, the caller discards the store.
		_, err := wait.For(ctx, func() (struct{}, error) { return struct{}{}, a.Restore(ctx, s) })
		if err != nil {
			return nil, err
		}
		if _, hasIAM := s.Tenant(iam.Tenant); !hasIAM {
			return nil, nil
		}
		return []store.Command{{Kind: store.KindWrite, Tenant: iam.Tenant, Actor: "system:restore", Records: iam.RestoredRecords(id)}}, nil
	}
}
