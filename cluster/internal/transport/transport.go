// Package transport connects a node's Raft instance to the other members. It decides which messages Raft
// receives, responds to heartbeats while Raft is busy, replaces a lost leader quickly, and works around known
// bugs in Raft. Only this package and package disk depend on internals of hashicorp/raft.
package transport

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

const (
	// poolSize is the number of connections that Raft keeps to each member.
	poolSize = 3
	// rpcTimeout is the timeout for one Raft request to another member.
	rpcTimeout = 10 * time.Second
)

// Options configures a Transport. See the fields of the same names in cluster.Config for details.
type Options struct {
	RaftAddr, AdvertiseAddr string
	TLS                     *TLS
	// Inner, if set, is used instead of a network transport.
	Inner raft.Transport
	Probe func(ctx context.Context, addr string) error
	// Raft supplies the node's ID and Raft's timeouts.
	Raft   *raft.Config
	Disk   *disk.Disk
	Logger *slog.Logger
	Node   Node
}

// Node holds the callbacks that a Transport uses to query its node. They may be called from any goroutine.
type Node struct {
	// Err returns why the node has failed, or nil.
	Err func() error
	// MayCampaign reports whether the node may start an election. MayTakeOver reports whether it accepts a
	// leadership transfer.
	MayCampaign, MayTakeOver func() bool
	// IsHangingButNeeded reports whether the node's disk is hung and the cluster cannot continue without the
	// node.
	IsHangingButNeeded func() bool
	// NextRevision returns a channel that is closed when the store's revision changes, and a function that
	// cancels the wait. The channel is nil if the revision has changed during the call.
	NextRevision func() (<-chan struct{}, func())
	// ReportRollback tells a follower that it seems to have lost acknowledged entries. The position is the
	// last entry that it acknowledged.
	ReportRollback func(follower raft.Server, acked disk.Position) error
	// FetchAvailableSpace asks a follower how many bytes of disk space it has left.
	FetchAvailableSpace func(follower raft.Server) (int64, error)
}

// Transport implements raft.Transport. It is safe for concurrent use after Run.
type Transport struct {
	raft.Transport
	// Followers records, on a leader, the latest responses of the followers.
	Followers Followers
	// Addresses holds the current addresses of members whose address has changed.
	Addresses AddressBook
	// TransferTimeout is how long the target of a leadership transfer may take to respond. Only tests change
	// it.
	TransferTimeout time.Duration

	// ctx ends when the node stops.
	ctx context.Context
	// conf has the configured timeouts. It does not change.
	conf *raft.Config
	disk *disk.Disk
	log  *slog.Logger
	node Node
	// port is nil if the node has no node port.
	port *port
	raft *raft.Raft
	// started is closed by Run. Outgoing requests block until then.
	started chan struct{}

	inbox     inbox
	leader    leaderView
	elections elections
	failover  failover
	transfers transferState
}

// Open returns a Transport that listens on opts.RaftAddr. If the address is empty, the cluster has a single
// member, and Open uses an in-memory transport. The caller must cancel ctx before shutting down Raft.
func Open(ctx context.Context, opts Options) (*Transport, error) {
	t := &Transport{
		Transport:       opts.Inner,
		ctx:             ctx,
		conf:            opts.Raft,
		disk:            opts.Disk,
		log:             opts.Logger,
		node:            opts.Node,
		started:         make(chan struct{}),
		inbox:           inbox{admitted: make(chan raft.RPC)},
		failover:        failover{probe: opts.Probe, closed: make(chan struct{}, 1)},
		TransferTimeout: opts.Raft.ElectionTimeout,
	}

	switch {
	case opts.Inner != nil:
		// The configuration has supplied a transport.
	case opts.RaftAddr == "":
		_, t.Transport = raft.NewInmemTransport(raft.ServerAddress(t.conf.LocalID))
	default:
		var err error
		t.port, err = listen(opts, t.Lineage)
		if err != nil {
			return nil, fmt.Errorf("listen on raft address %s: %w", opts.RaftAddr, err)
		}
		if opts.Probe == nil {
			t.failover.probe = probeTCP
		}
		t.Transport = withFaults(t.newNetwork())
	}
	return t, nil
}

// StartRaft starts Raft on the node's disk. If isUnverified is true, the node does not vote until AllowVotes is
// called. Unless StartRaft fails, the caller must call Run next.
func (t *Transport) StartRaft(fsm raft.FSM, isUnverified bool) (r *raft.Raft, err error) {
	// Raft panics if it cannot read its log.
	defer func() {
		if cause := recover(); cause != nil {
			err = t.disk.Corrupt(fmt.Errorf("%v", cause))
		}
	}()

	conf := *t.conf
	if isUnverified {
		t.elections.status.Store(int32(Unverified))
		conf.HeartbeatTimeout, conf.ElectionTimeout = never, never
	}

	t.raft, err = raft.NewRaft(&conf, fsm, t.disk.Log, t.disk.Stable, t.disk.Snapshots, t)
	if err != nil {
		return nil, cmp.Or(t.disk.Snapshots.Corruption(), fmt.Errorf("start raft: %w", err))
	}
	t.disk.Attach(t.raft, t.firstNeeded)

	// Handle observations in the filter, which Raft calls synchronously. This avoids a channel and a
	// goroutine.
	t.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if _, ok := o.Data.(raft.LeaderObservation); ok {
			t.LeaderChange().Notify()
		}
		return false
	}))
	return t.raft, nil
}

// Run starts the transport's goroutines and adds them to the wait group. They exit when the node stops.
func (t *Transport) Run(loops *sync.WaitGroup) {
	close(t.started)
	queue := make(chan raft.RPC, maxQueuedRequests)
	t.inbox.dequeuedAt.Store(new(time.Now()))
	loops.Go(func() { t.receive(queue) })
	loops.Go(func() { t.forward(queue) })
}

// NodeService returns the listener for the node service, and a function that dials the node service of
// another node. Both are nil if the node has no node port.
func (t *Transport) NodeService() (net.Listener, func(ctx context.Context, addr string) (net.Conn, error)) {
	if t.port == nil {
		return nil, nil
	}
	return t.port.node, t.port.dialNode
}

// Lineage returns the lineage that peers must have to exchange Raft messages with this node.
func (t *Transport) Lineage() Lineage {
	id := t.disk.Identity.Get()
	return Lineage{id.Cluster(), id.RecoveryEpoch}
}

// Members returns the members in the latest configuration, which may not be committed. Callers must not change the slice.
func (t *Transport) Members() []raft.Server { return t.raft.GetConfiguration().Configuration().Servers }

// Member returns the member with the given ID.
func (t *Transport) Member(id raft.ServerID) (raft.Server, bool) {
	for _, m := range t.Members() {
		if m.ID == id {
			return m, true
		}
	}
	return raft.Server{}, false
}

// Voters returns the voters in the latest configuration.
func (t *Transport) Voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(t.Members()), func(server raft.Server) bool { return server.Suffrage != raft.Voter })
}

// Close stops listening. Raft calls it on shutdown.
func (t *Transport) Close() error {
	if c, ok := t.Transport.(raft.WithClose); ok {
		return c.Close()
	}
	return nil
}

// header returns the header of the Raft messages that this node creates itself.
func (t *Transport) header() raft.RPCHeader {
	self := t.conf.LocalID
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self), Addr: t.EncodePeer(self, t.LocalAddr())}
}
