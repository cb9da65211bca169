package main

import (
	"context"

	"github.com/pemba-authz/pemba/bench"
)

// spawned is a pemba process that this program has started.
type spawned struct {
	*bench.Node
	admin   string
	version string // empty if unknown
}

// spawn starts a pemba binary on free loopback ports and waits until it is ready. The caller must
// call Close.
func spawn(ctx context.Context, binary string, flags ...string) (*spawned, error) {
	admin, err := bench.FreeAddress()
	if err != nil {
		return nil, err
	}
	node, err := bench.StartNode(ctx, binary, append([]string{"--listen", "127.0.0.1:0", "--admin-addr", admin, "--log-level", "warn"}, flags...)...)
	if err != nil {
		return nil, err
	}
	return &spawned{node, admin, versionOf(ctx, binary)}, nil
}
