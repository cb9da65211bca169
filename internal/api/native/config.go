package native

import (
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Config configures a Server. Limits that are zero have their defaults.
type Config struct {
	// Service answers. Required.
	Service *authz.Service

	// Version is shown by ClusterService.Status.
	Version string

	// MaxReads is the maximum number of concurrent reads, exports, lists, expansions, explanations
	// and deletions; more get RESOURCE_EXHAUSTED. Each keeps its view in memory. Default 64.
	MaxReads int

	// MaxWatches is the maximum number of concurrent watches, imports and streams of checks; more
	// get RESOURCE_EXHAUSTED. Default 4,096.
	MaxWatches int

	// MaxStall is how long a client may take to receive one message of a stream. Then the stream
	// ends. Default 30 s.
	MaxStall time.Duration

	// Heartbeat is the time after which a watch without changes sends its token.
	// Default 5 s.
	Heartbeat time.Duration

	// MaxWait is how long requests without a deadline may wait for other nodes or the disk. Default
	// 30 s.
	MaxWait time.Duration
}

// withDefaults returns c with every limit set.
func (c Config) withDefaults() Config {
	if c.MaxReads <= 0 {
		c.MaxReads = 64
	}
	if c.MaxWatches <= 0 {
		c.MaxWatches = 4096
	}
	if c.Heartbeat <= 0 {
		c.Heartbeat = 5 * time.Second
	}
	if c.MaxStall <= 0 {
		c.MaxStall = 30 * time.Second
	}
	if c.MaxWait <= 0 {
		c.MaxWait = 30 * time.Second
	}
	return c
}
