package native

import (
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Config configures the API. Its limits are those of the guard.
type Config struct {
	// Service answers. Required.
	Service *authz.Service

	// Version is shown by ClusterService.Status.
	Version string

	// BackupRecord returns the encoded backup.State of the cluster; nil = there are no scheduled backups.
	BackupRecord func() []byte

	// Heartbeat is the time after which a watch without changes sends its token.
	// Default 5 s.
	Heartbeat time.Duration
}
