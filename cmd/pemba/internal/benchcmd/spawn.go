package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// spawnedCluster has the nodes that this program has started.
type spawnedCluster []*bench.Node

// start starts n nodes, and returns when all are voters. The caller calls stop, also after an error.
func (c *spawnedCluster) start(ctx context.Context, n int, flags ...string) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the server program: %w", err)
	}
	signal.Ignore(syscall.SIGPIPE) // otherwise "| head" would end this program, and leave the nodes running
	level := "warn"
	if n > 1 { // nodes warn of each other when they stop
		level = "error"
	}
	for i := range n {
		args := append([]string{"--listen", "127.0.0.1:0", "--admin-addr", "off", "--log-level", level}, flags...)
		if n > 1 {
			addr, err := bench.FreeAddress()
			if err != nil {
				return err
			}
			args = append(args, "--node-id", fmt.Sprint("n", i+1), "--raft-addr", addr, "--insecure-nodes")
		}
		if i > 0 {
			args = append(args, "--join", c.addrs())
		}
		node, err := bench.StartNode(ctx, self, args...)
		if err != nil {
			return err
		}
		*c = append(*c, node)
	}
	if n == 1 {
		return nil
	}
	return c.awaitVoters(ctx)
}

func (c spawnedCluster) awaitVoters(ctx context.Context) error {
	conn, err := failover.Dial(c[0].Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for tick := time.Tick(50 * time.Millisecond); ; <-tick {
		status, err := pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return fmt.Errorf("wait for %d voters: %w", len(c), err)
		}
		voters := 0
		for _, m := range status.GetMembers() {
			if m.GetVoter() {
				voters++
			}
		}
		if voters == len(c) {
			return nil
		}
	}
}

// addrs returns the client addresses as for --addr.
func (c spawnedCluster) addrs() string {
	var all []string
	for _, node := range c {
		all = append(all, node.Addr)
	}
	return strings.Join(all, ",")
}

// killLeader ends the leader as kill -9 does. conns[i] leads to node i.
func (c spawnedCluster) killLeader(ctx context.Context, conns []*grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for i := 0; ctx.Err() == nil; i = (i + 1) % len(c) {
		status, _ := pb.NewClusterServiceClient(conns[i]).Status(ctx, &pb.StatusRequest{}) // another node may answer
		if status.GetState() == pb.NodeState_NODE_STATE_LEADER {
			return c[i].Process().Kill()
		}
	}
	return errors.New("the cluster has no leader to kill")
}

// resident is the memory of the first node, in bytes; 0 = not known.
func (c spawnedCluster) resident() int64 {
	if len(c) == 0 {
		return 0
	}
	return bench.ResidentMemory(c[0].Process().Pid)
}

// stop ends the nodes and removes their data.
func (c spawnedCluster) stop() {
	for _, node := range c {
		node.Close()
	}
}
