package cluster

import (
	"context"
	"net"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/store"
)

// Peers connects this node to other members. Package api/node implements it
// over gRPC; tests use an in-memory implementation.
type Peers interface {
	// Serve starts serving s on lis, and uses dial to connect to other members. lis and dial are nil if there
	// is no node port. Serve is called once, before all other methods.
	Serve(s *Service, lis net.Listener, dial DialFunc)
	// Peer returns a client for the named node at addr. It does not connect yet.
	//
	// Calls verify the recipient with NodeName.Check. If a different node responds, the call has no effect
	// and returns that error. The methods of OpenPeer skip this check.
	Peer(addr string, name NodeName) Peer
	// Close stops serving and closes all connections. Calls in progress get a moment to complete.
	Close() error
}

// DialFunc connects to the node service of the member at addr.
type DialFunc func(ctx context.Context, addr string) (net.Conn, error)

// OpenPeer holds the methods that any node may call on any other node, even outside its cluster. Nodes need
// them to form a cluster. They are safe to expose: Info is read-only, and Promise accepts a new plan only on
// a node without a cluster.
type OpenPeer interface {
	Info(ctx context.Context) (NodeInfo, error)
	// Promise asks the node to commit to the bootstrap plan p. ErrNotProposed means that the node rejected
	// the plan.
	Promise(ctx context.Context, p BootstrapPlan) error
}

// Peer is a client for another member's Service. Unless a method says
// otherwise, the outcome is unknown after an error.
type Peer interface {
	OpenPeer
	// Propose opens an ordered stream of commands, which is closed when ctx is done. If Propose fails,
	// nothing has been sent.
	Propose(ctx context.Context) (Proposals, error)
	Timestamp(ctx context.Context) (int64, error)
	AwaitedCommands(ctx context.Context, batchID uint64) ([]bool, error)
	ReadIndex(ctx context.Context, caller TermReport) (uint64, error)
	// Term returns the member's current Raft term.
	Term(ctx context.Context) (TermReport, error)
	Join(ctx context.Context, r JoinRequest) (Joined, error)
	Operate(ctx context.Context, o Operation) (string, error)
	Status(ctx context.Context) (NodeStatus, error)
	ReportRollback(ctx context.Context, acked LogPosition) error
	Disk(ctx context.Context, probe bool) (DiskReport, error)
	Mark(ctx context.Context, marker string) error
	Hash(ctx context.Context, marker string) (HashReport, error)
	Audit(ctx context.Context, rejected bool, request audit.Request) (audit.Part, error)
}

// Proposals is a stream of commands to a leader. One goroutine may call Send
// while another one calls Recv.
type Proposals interface {
	// Send sends a batch of commands. The leader proposes batches in the order of the calls.
	// After an error, it is unknown which commands have arrived.
	Send(b Batch) error
	// Recv returns the results of the oldest outstanding Send, one per command. After an error, the outcomes
	// are unknown.
	Recv() ([]Result, error)
}

// A Batch is a sequence of commands that a node sends to the leader together.
type Batch struct {
	Entry []byte // the commands, encoded as a store entry
	// Sender is the ID of the forwarding node, and ID identifies the batch on that node.
	Sender string
	ID     uint64
	// Timestamp is a value obtained from the leader's Service.Timestamp. The sender guarantees that all
	// callers in the batch were still waiting at that time.
	Timestamp int64
}

// Result is the outcome of one command. See Node.Propose for the possible errors.
type Result struct {
	Outcome store.Outcome
	Err     error
}

// Discovery finds nodes by their client addresses, so that operators do not
// need to know node ports.
type Discovery interface {
	// Discover queries all nodes at addr, a host:port whose host may resolve to several IP addresses. It
	// returns the nodes that respond, along with an error if any node does not.
	Discover(ctx context.Context, addr string) ([]NodeInfo, error)
}
