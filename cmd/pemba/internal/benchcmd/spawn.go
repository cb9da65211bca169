package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/internal/system/proc"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A spawnedCluster lists the server processes that --spawn has started.
type spawnedCluster []*bench.Node

// start starts n nodes and waits until all of them are voters. The caller must call stop.
func (c *spawnedCluster) start(ctx context.Context, n int, flags ...string) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the server binary: %w", err)
	}
	*c, err = bench.StartCluster(ctx, self, n, flags...)
	return err
}

// addrs returns the nodes' client addresses in the format of --addr.
func (c spawnedCluster) addrs() string {
	var all []string
	for _, node := range c {
		all = append(all, node.Addr)
	}
	return strings.Join(all, ",")
}

// killLeader finds the leader and kills its process. conns[i] must be connected to node i.
func (c spawnedCluster) killLeader(ctx context.Context, conns []*grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for i := 0; ctx.Err() == nil; i = (i + 1) % len(c) {
		// If this node does not respond, go on to the next one.
		status, _ := pb.NewClusterServiceClient(conns[i]).GetStatus(ctx, &pb.GetStatusRequest{})
		if status.GetState() == pb.NodeState_NODE_STATE_LEADER {
			return c[i].Process().Kill()
		}
	}
	return errors.New("the cluster has no leader to kill")
}

// resident returns the resident memory of the first node in bytes, or 0 if it is not known.
func (c spawnedCluster) resident() int64 {
	if len(c) == 0 {
		return 0
	}
	return proc.ResidentMemory(c[0].Process().Pid)
}

// stop kills the nodes and removes their data.
func (c spawnedCluster) stop() {
	for _, node := range c {
		node.Close()
	}
}
