package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// statusTimeout is how long a member may take to report its status.
const statusTimeout = time.Second

var errNoPeers = errors.New("this node has no port for other nodes")

// statusesOf returns the status of each member. It takes up to statusTimeout.
func (c *core) statusesOf(ctx context.Context, members []raft.Server) []NodeStatus {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	nodes := make([]NodeStatus, len(members))
	for i, m := range members {
		nodes[i] = NodeStatus{ID: string(m.ID), Addr: string(m.Address), Voter: m.Suffrage == raft.Voter, Problem: errNoPeers.Error()}
	}
	c.forEachMember(members, func(i int, p Peer) { nodes[i] = c.statusOf(ctx, members[i], p) })
	return nodes
}

// forEachMember calls f concurrently for each member, and waits for the calls to return. For the local node,
// it passes a nil Peer. If Config.Peers is not set, it skips the other members.
func (c *core) forEachMember(members []raft.Server, f func(i int, p Peer)) {
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			if string(m.ID) == c.cfg.NodeID {
				f(i, nil)
			} else if c.hasPeers() {
				f(i, c.peer(m))
			}
		})
	}
	wg.Wait()
}

// statusOf fetches the status of the given member through p. If that fails, the result's Problem field holds the
// error.
func (c *core) statusOf(ctx context.Context, server raft.Server, p Peer) NodeStatus {
	var s NodeStatus
	var err error
	if p == nil {
		s = c.ownStatus()
	} else {
		s, err = p.Status(ctx)
	}
	if err != nil {
		s = NodeStatus{Problem: problemText(err)}
	}
	s.ID = string(server.ID)
	s.Addr = string(c.transport.Addresses.Current(server.ID, server.Address))
	s.Voter = server.Suffrage == raft.Voter
	return s
}

// problemText returns the text of err for NodeStatus.Problem.
func problemText(err error) string { return strings.ToValidUTF8(err.Error(), "?") }
