package bench

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// StartCluster starts n nodes and waits until all of them are voters. The caller must close each node.
func StartCluster(ctx context.Context, binary string, n int, flags ...string) (_ []*Node, err error) {
	var nodes []*Node
	var addrs []string
	defer func() {
		if err != nil {
			for _, node := range nodes {
				node.Close()
			}
		}
	}()

	for i := range n {
		args := slices.Clone(flags)
		if n > 1 {
			addr, err := FreeAddress()
			if err != nil {
				return nil, err
			}
			args = append(args, "--node-id", fmt.Sprint("n", i+1), "--raft-addr", addr, "--allow-node-plaintext")
			// Nodes log warnings about each other when they are stopped.
			args = append(args, "--log-level", "error")
		}
		if i > 0 {
			args = append(args, "--join", strings.Join(addrs, ","))
		}

		node, err := StartNode(ctx, binary, args...)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
		addrs = append(addrs, node.Addr)
	}

	if n > 1 {
		if err := awaitVoters(ctx, addrs[0], n); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// awaitVoters waits until the node at addr knows of n voters.
func awaitVoters(ctx context.Context, addr string, n int) error {
	conn, err := failover.Dial(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for tick := time.Tick(50 * time.Millisecond); ; <-tick {
		status, err := pb.NewClusterServiceClient(conn).GetStatus(ctx, &pb.GetStatusRequest{})
		if err != nil {
			return fmt.Errorf("wait for %d voters: %w", n, err)
		}
		voters := 0
		for _, m := range status.GetMembers() {
			if m.GetVoter() {
				voters++
			}
		}
		if voters == n {
			return nil
		}
	}
}
