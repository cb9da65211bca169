package main

import (
	"context"
	"errors"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
)

// measureDatabase measures checks and writes on nodes that keep their data in PostgreSQL. It starts three
// nodes, so that the results are comparable with a three-node Raft cluster.
func measureDatabase(ctx context.Context, p *publisher, s *results.Section) (err error) {
	c := &comparison{options: p.options}
	defer func() { err = errors.Join(err, c.end(ctx)) }()
	db, _, err := c.startPostgres()
	if err != nil {
		return err
	}
	var addrs []string
	for range 3 {
		node, err := bench.StartNode(ctx, c.spawn, "--database", db.URI())
		if err != nil {
			return err
		}
		c.cleanups = append(c.cleanups, node.Close)
		addrs = append(addrs, node.Addr)
	}
	s.Text = "Three nodes store one tenant in PostgreSQL. The database syncs every commit to disk. It has no standby; adding one would slow commits.\n\n"
	return p.runCommands(ctx, s, "--addr "+strings.Join(addrs, ","), []command{
		{"ROUNDS --populate", []quoted{{"any-rate", bench.Check, rate, "checks per second at `any`"}}},
		{"ROUNDS --consistency latest", []quoted{{"latest-rate", bench.Check, rate, "checks per second at `latest`"}}},
		{"ROUNDS --op write --callers 16,256", []quoted{{"write-rate", bench.Write, rate, "writes per second to one tenant, at the best concurrency"}}},
	})
}
