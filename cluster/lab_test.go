package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/test/harness"
)

// lab is an in-memory network of nodes for tests in virtual time. Raft
// messages, Peers and discovery use the same links, which can be cut.
type lab struct {
	// mu guards the fields of this block.
	mu sync.Mutex
	// services and transports map the address of each running node to its endpoints.
	services   map[string]*Service
	transports map[string]*raft.InmemTransport
	// cuts contains the addresses that have no connection at all.
	cuts map[string]bool
	// raftBlocked contains the pairs of addresses between which Raft messages are lost.
	raftBlocked map[string]bool
	// blocked contains the pairs of addresses (from, to) between which all messages are lost.
	blocked map[string]bool
	// hangs maps a leader's address to a channel. Its leadership transfers hang until that is closed.
	hangs map[string]chan struct{}
	// delays maps an address to the time that heartbeats and term requests to it take.
	delays map[string]time.Duration
	// linksChanged is closed and replaced whenever a link changes.
	linksChanged chan struct{}

	// network, if it is set before the first node starts, carries all messages. It ignores blockRaft, hang, beforeInstall and batchDelay.
	network *labNetwork

	// beforeInstall, if set, is called before a node sends a snapshot.
	beforeInstall atomic.Pointer[func()]
	// unresponsive makes leaders ignore the writes and reads that followers forward.
	unresponsive atomic.Bool
	// batchDelay delays forwarded batches, and nextConfirmationDelay delays the next response of
	// Peer.AwaitedCommands. Both are in nanoseconds.
	batchDelay, nextConfirmationDelay atomic.Int64
	// slowInfo delays the calls of Peer.Info by a second.
	slowInfo atomic.Bool
	// termRequests counts the calls of Peer.Term.
	termRequests atomic.Int64
	// rejects makes cut links refuse connections, like a firewall, instead of dropping them.
	rejects atomic.Bool

	// nodes maps IDs to running nodes. Only the test's goroutine changes it, with mu held.
	nodes map[string]*labNode
	// disks is held while an identity is read or written.
	disks sync.Mutex

	// rpcTimeout limits the Raft requests of the nodes that start afterward.
	rpcTimeout time.Duration
	// epoch is the start of the nodes' monotonic clocks.
	epoch time.Time
	// clocks maps a node's ID to how far its wall clock is ahead, in nanoseconds.
	clocks map[string]*atomic.Int64
}

// labNode is a node and its state that survives restarts.
type labNode struct {
	*Node
	cfg  Config
	dead *atomic.Bool
	// writesLeft is the number of writes of the term and the vote after which the node is dead.
	writesLeft *atomic.Int64
}

// labIdentity is the identity store of one run of a node. Late requests to a
// stopped run must not change the disk of the next one.
type labIdentity struct {
	disk.IdentityStore
	mu   *sync.Mutex
	dead *atomic.Bool
}

func (i labIdentity) Load() ([]byte, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.IdentityStore.Load()
}

func (i labIdentity) Save(text []byte) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.dead.Load() {
		return errProcessExited
	}
	return i.IdentityStore.Save(text)
}

// labStable and labLog store the vote and the log during one run of a node. Once the node has been stopped,
// they ignore writes from its remaining goroutines.
type labStable struct {
	raft.StableStore
	dead       *atomic.Bool
	writesLeft *atomic.Int64
}

func (s labStable) Set(key, val []byte) error {
	if s.writesLeft.Add(-1) < 0 {
		s.dead.Store(true)
	}
	if s.dead.Load() {
		return nil // Raft would panic on an error
	}
	return s.StableStore.Set(key, val)
}

type labLog struct {
	raft.LogStore
	dead *atomic.Bool
}

func (l labLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l labLog) StoreLogs(logs []*raft.Log) error {
	if l.dead.Load() {
		return errProcessExited
	}
	return l.LogStore.StoreLogs(logs)
}

func (l labLog) DeleteRange(lo, hi uint64) error {
	if l.dead.Load() {
		return errProcessExited
	}
	return l.LogStore.DeleteRange(lo, hi)
}

var errProcessExited = errors.New("the process is gone")

func newLab(t testing.TB) *lab {
	if harness.UnderRace {
		// The race detector has one context for all timers of a synctest bubble, and crashes when two CPUs
		// use it (Go 1.26, runtime/time.go, unlockAndRun).
		cpus := runtime.GOMAXPROCS(1)
		t.Cleanup(func() { runtime.GOMAXPROCS(cpus) })
	}
	l := &lab{
		services: map[string]*Service{}, transports: map[string]*raft.InmemTransport{},
		cuts: map[string]bool{}, raftBlocked: map[string]bool{}, blocked: map[string]bool{},
		hangs: map[string]chan struct{}{}, delays: map[string]time.Duration{},
		linksChanged: make(chan struct{}), nodes: map[string]*labNode{}, clocks: map[string]*atomic.Int64{}, epoch: time.Now(),
		rpcTimeout: 500 * time.Millisecond,
	}
	t.Cleanup(l.close)
	return l
}

// labDisk returns a disk that survives restarts.
func labDisk() *Disk {
	d := inMemory()
	d.Identity = &disk.MemoryIdentity{}
	return d
}

// valuesOf returns the term and the vote as they are now stored on d.
func valuesOf(d *Disk) *disk.Values {
	values, err := disk.OpenValues(d.Stable)
	if err != nil {
		panic(err)
	}
	return values
}

// config returns the configuration of a node. Its client address is its ID.
func (l *lab) config(id string, join ...string) Config {
	cfg := testConfig("")
	if os.Getenv("PEMBA_LAB_LOG") != "" {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	cfg.NodeID, cfg.Disk, cfg.Join, cfg.ClientAddr = id, labDisk(), join, id
	cfg.AdvertiseAddr, cfg.CommitTimeout = id+":7", labCommitTimeout
	clock := l.clock(id)
	cfg.Now = func() int64 { return time.Now().UnixNano() + clock.Load() }
	cfg.Mono = func() int64 { return int64(time.Since(l.epoch)) }
	return cfg
}

// labCommitTimeout is the CommitTimeout of lab nodes. It sets how many messages an idle cluster sends.
const labCommitTimeout = 25 * time.Millisecond

// clock returns how far id's clock is ahead. It survives restarts.
func (l *lab) clock(id string) *atomic.Int64 {
	if l.clocks[id] == nil {
		l.clocks[id] = new(atomic.Int64)
	}
	return l.clocks[id]
}

// setClock sets id's clock ahead of the real time by d.
func (l *lab) setClock(id string, d time.Duration) { l.clock(id).Store(int64(d)) }

// labTransport does not pipeline under the race detector. When a pipeline fails,
// Raft logs the peer without its lock, which races with a change of the peer's
// address (hashicorp/raft v1.7.3, replication.go:521).
type labTransport struct {
	*raft.InmemTransport
	lab *lab
}

func (t labTransport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if err := t.handshake(target); err != nil {
		return err
	}
	if before := t.lab.beforeInstall.Load(); before != nil {
		(*before)()
	}
	return t.InmemTransport.InstallSnapshot(id, target, args, resp, data)
}

// TimeoutNow blocks while hang is in effect.
func (t labTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	t.lab.mu.Lock()
	hangs := t.lab.hangs[string(t.LocalAddr())]
	t.lab.mu.Unlock()
	if hangs != nil {
		<-hangs
	}
	return t.InmemTransport.TimeoutNow(id, target, args, resp)
}

// hang makes the leadership transfers of node id wait for their target until release is called.
// release must be called exactly once.
func (l *lab) hang(id string) (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	addr, hangs := l.nodes[id].cfg.AdvertiseAddr, make(chan struct{})
	l.hangs[addr] = hangs
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.hangs, addr)
		close(hangs)
	}
}

// handshake rejects nodes of another cluster or recovery epoch, as the real node port does.
func (t labTransport) handshake(target raft.ServerAddress) error {
	t.lab.mu.Lock()
	from, to := t.lab.services[string(t.LocalAddr())], t.lab.services[string(target)]
	t.lab.mu.Unlock()
	if from == nil || to == nil {
		return nil
	}
	if lineage := to.node.transport.Lineage(); lineage.Cluster == "" || lineage != from.node.transport.Lineage() {
		return errors.New("the node has another lineage")
	}
	return nil
}

func (t labTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.handshake(target); err != nil {
		return err
	}
	t.lab.mu.Lock()
	delay := t.lab.delays[string(target)]
	t.lab.mu.Unlock()
	if delay > 0 {
		<-time.After(delay)
	}
	return t.InmemTransport.AppendEntries(id, target, args, resp)
}

func (t labTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.handshake(target); err != nil {
		return err
	}
	return t.InmemTransport.RequestVote(id, target, args, resp)
}

func (t labTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.handshake(target); err != nil {
		return err
	}
	return t.InmemTransport.RequestPreVote(id, target, args, resp)
}

func (t labTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	if err := t.handshake(target); err != nil {
		return nil, err
	}
	if harness.UnderRace {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return t.InmemTransport.AppendEntriesPipeline(id, target)
}

// start starts a node on its disk at cfg.AdvertiseAddr.
func (l *lab) start(t testing.TB, cfg Config) *Node {
	t.Helper()
	if err := l.tryStart(cfg); err != nil {
		t.Fatal(err)
	}
	return l.nodes[cfg.NodeID].Node
}

func (l *lab) tryStart(cfg Config) error {
	addr := cfg.AdvertiseAddr
	_, wire := raft.NewInmemTransportWithTimeout(raft.ServerAddress(addr), l.rpcTimeout)
	l.mu.Lock()
	l.transports[addr] = wire
	l.connect()
	l.mu.Unlock()
	cfg.Transport, cfg.Peers, cfg.Discovery = labTransport{wire, l}, &labPeers{l, addr}, &labDiscovery{l, addr}
	if l.network != nil {
		cfg.Transport = networkTransport{labTransport{wire, l}, make(chan raft.RPC, 16)}
	}
	cfg.Probe = func(ctx context.Context, to string) error { return l.probe(ctx, addr, to) }
	run, dead, writesLeft := cfg, new(atomic.Bool), new(atomic.Int64)
	writesLeft.Store(math.MaxInt64)
	disk := *cfg.Disk
	disk.Identity = labIdentity{disk.Identity, &l.disks, dead}
	disk.Stable, disk.Log = labStable{disk.Stable, dead, writesLeft}, labLog{disk.Log, dead}
	run.Disk = &disk
	n, err := Start(run)
	if err == nil {
		l.mu.Lock()
		l.nodes[cfg.NodeID] = &labNode{n, cfg, dead, writesLeft}
		l.mu.Unlock()
	}
	return err
}

// probe simulates an attempt to open a TCP connection between two addresses.
func (l *lab) probe(ctx context.Context, from, to string) error {
	l.mu.Lock()
	isCut, isDown := l.isCut(from, to), l.transports[to] == nil
	l.mu.Unlock()
	switch {
	case isCut && !l.rejects.Load():
		<-ctx.Done()
		return ctx.Err()
	case isCut || isDown:
		return syscall.ECONNREFUSED
	}
	return nil
}

// running returns the running node called id, or nil if there is none. Any
// goroutine may call it.
func (l *lab) running(id string) *Node {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := l.nodes[id]; n != nil {
		return n.Node
	}
	return nil
}

// connect updates Raft's links according to cuts. The caller must hold mu.
func (l *lab) connect() {
	for a, w := range l.transports {
		for b, v := range l.transports {
			switch {
			case a == b:
			case l.raftBlocked[a+" "+b] || l.isCut(a, b):
				w.Disconnect(v.LocalAddr())
			default:
				w.Connect(v.LocalAddr(), v)
			}
		}
	}
	if l.network != nil {
		l.breakConns()
	}
	close(l.linksChanged)
	l.linksChanged = make(chan struct{})
}

// isCut reports whether a cannot send to b. The caller must hold mu.
func (l *lab) isCut(a, b string) bool { return l.cuts[a] || l.cuts[b] || l.blocked[a+" "+b] }

// block drops all messages that the node from sends to the nodes in to.
func (l *lab) block(from string, to ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range to {
		l.blocked[l.nodes[from].cfg.AdvertiseAddr+" "+l.nodes[b].cfg.AdvertiseAddr] = true
	}
	l.connect()
}

// partition drops all messages between two sets of nodes, in both directions.
func (l *lab) partition(these, those []string) {
	for _, a := range these {
		l.block(a, those...)
	}
	for _, b := range those {
		l.block(b, these...)
	}
}

// cut disconnects a node from the network.
func (l *lab) cut(id string) { l.link(id, true) }

// reconnect undoes cut.
func (l *lab) reconnect(id string) { l.link(id, false) }

func (l *lab) link(id string, cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cuts[l.nodes[id].cfg.AdvertiseAddr] = cut
	l.connect()
}

// blockRaft drops the Raft messages between two nodes.
func (l *lab) blockRaft(a, b string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a, b = l.nodes[a].cfg.AdvertiseAddr, l.nodes[b].cfg.AdvertiseAddr
	l.raftBlocked[a+" "+b], l.raftBlocked[b+" "+a] = true, true
	l.connect()
}

// delay makes heartbeats to these nodes, and requests for their terms, take d.
func (l *lab) delay(d time.Duration, ids ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		l.delays[l.nodes[id].cfg.AdvertiseAddr] = d
	}
}

// heal restores all links.
func (l *lab) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.cuts)
	clear(l.raftBlocked)
	clear(l.blocked)
	if l.network != nil {
		clear(l.network.faults)
	}
	l.connect()
}

// kill disconnects and stops a node, so that it cannot transfer leadership.
func (l *lab) kill(id string) {
	l.cut(id)
	l.stop(id)
}

// stop shuts a node down in an orderly way.
func (l *lab) stop(id string) {
	n := l.nodes[id]
	if n.Close() != nil {
		// The node leads and cannot commit. A real process would exit here.
		_ = n.raft.Shutdown().Error()
		if n.disk.Trail != nil {
			_ = n.disk.Trail.Close()
		}
	}
	n.dead.Store(true)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.transports, n.cfg.AdvertiseAddr)
	delete(l.cuts, n.cfg.AdvertiseAddr)
	delete(l.nodes, id)
	l.connect()
}

// eventually polls until ok returns true.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for range 600 {
		if ok() {
			return
		}
		<-time.After(100 * time.Millisecond)
	}
	t.Fatalf("not within a minute: %s", what)
}

func (l *lab) awaitReady(t testing.TB, ids ...string) {
	t.Helper()
	for _, id := range ids {
		eventually(t, id+" is ready", l.nodes[id].Ready)
	}
}

// leaderOf waits until the nodes agree on a leader that serves requests, and
// returns it.
func (l *lab) leaderOf(t testing.TB, ids ...string) string {
	t.Helper()
	var leader string
	eventually(t, "a leader", func() bool {
		for i, id := range ids {
			now, _ := l.nodes[id].transport.Leader()
			if (i > 0 && now != leader) || now == "" {
				return false
			}
			leader = now
		}
		n, ok := l.nodes[leader]
		if !ok || !n.IsLeader() {
			return false
		}
		_, err := n.reader.joinRound(t.Context())
		return err == nil
	})
	return leader
}

// startThree starts three nodes that create a cluster together.
func (l *lab) startThree(t testing.TB, change func(*Config)) []string {
	t.Helper()
	ids := []string{"n1", "n2", "n3"}
	for _, id := range ids {
		cfg := l.config(id, ids...)
		cfg.BootstrapExpect = 3
		if change != nil {
			change(&cfg)
		}
		l.start(t, cfg)
	}
	l.awaitReady(t, ids...)
	return ids
}

// awaitVoters waits until the configuration on id has these voters.
func (l *lab) awaitVoters(t testing.TB, id string, voters ...string) {
	t.Helper()
	eventually(t, fmt.Sprint("voters ", voters), func() bool {
		got := map[string]bool{}
		for _, v := range l.nodes[id].voters() {
			got[string(v)] = true
		}
		for _, v := range voters {
			if !got[v] {
				return false
			}
		}
		return len(got) == len(voters)
	})
}

// end waits until all running nodes have the same state, and stops them.
func (l *lab) end(t testing.TB) {
	t.Helper()
	eventually(t, "equal states", func() bool {
		states := map[state]bool{}
		for _, n := range l.nodes {
			states[stateOf(t, n.Node)] = true
		}
		return len(states) == 1
	})
	l.close()
}

// close stops all nodes and waits until their pending requests have timed out.
func (l *lab) close() {
	for id := range l.nodes {
		l.stop(id)
	}
	drain()
}

// labTest runs f in virtual time, and finally checks that all nodes have the
// same state.
func labTest(t *testing.T, f func(t *testing.T, l *lab)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		f(t, l)
		l.end(t)
	})
}
