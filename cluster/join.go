package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/apierr"
)

const (
	// joinInterval is the average pause between two attempts to become a member.
	joinInterval = 500 * time.Millisecond
	// joinStepTimeout limits one attempt.
	joinStepTimeout = 5 * time.Second
	// leaderLostAfter is how long a member may be without a leader before it asks whether it is still
	// a member.
	leaderLostAfter = 5 * time.Second
)

var errNoLeader = errors.New("the cluster has no leader")

// joinLoop runs until the node stops. It makes the node a member: it looks for
// a cluster to join or for nodes to create one with, and announces this node to
// the leader until the configuration is up to date.
func (n *Node) joinLoop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var problem joinProblem
	for {
		select {
		case <-timer.C:
		case <-n.invitations.wake():
		case <-n.failed:
			return
		case <-n.stop:
			return
		}
		done, err := n.joinStep()
		problem.log(n.log, n.stage(), err)
		n.joinErr.Store(&err)
		timer.Reset(n.joinDelay(done && err == nil))
	}
}

// joinProblem tracks why a node is not a member yet, or cannot reach its
// leader.
type joinProblem struct {
	since  time.Time // when the problems began; zero while there are none
	logged string    // the last problem that was logged, with its level
}

// log logs err unless it repeats the last message. During the first seconds, problems are normal,
// because the other nodes may be starting, too. So they become warnings only after leaderLostAfter.
func (e *joinProblem) log(log *slog.Logger, stage Stage, err error) {
	if err == nil {
		*e = joinProblem{}
		return
	}
	if e.since.IsZero() {
		e.since = time.Now()
	}
	level := slog.LevelInfo
	if time.Since(e.since) >= leaderLostAfter {
		level = slog.LevelWarn
	}
	problem := level.String() + " " + err.Error()
	if problem == e.logged || stage == InCluster && level == slog.LevelInfo {
		return
	}
	e.logged = problem
	if stage == InCluster {
		log.Warn("this member cannot reach a leader", "since", time.Since(e.since).Round(time.Second), "err", err)
		return
	}
	log.Log(context.Background(), level, "not a member yet", "stage", stage, "err", err)
}

// joinDelay returns a random pause before the next attempt. It is longer if the last one left
// nothing to do.
func (n *Node) joinDelay(done bool) time.Duration {
	pace := joinInterval
	if done {
		pace = leaderLostAfter
	}
	return pace/2 + rand.N(pace)
}

// joinStep makes one attempt to advance this node towards membership. done reports that the leader's
// configuration is up to date for this node.
func (n *Node) joinStep() (done bool, err error) {
	if voteStatus(n.voteStatus.Load()) == unverified {
		// The node has not checked yet whether it runs on a copied disk or was recovered by mistake.
		return false, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), joinStepTimeout)
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	id := n.disk.identity.get()
	switch stage := stageOf(id, n.hasLog()); {
	case stage == Fresh, n.mayWithdraw(&id):
		return false, n.findCluster(ctx)
	case stage == Promised && !id.Bootstrapped && !id.isProposer():
		if err := n.checkProposer(ctx, id.Plan); err != nil {
			return false, err
		}
	case n.announced.Load() && n.LastContact() < leaderLostAfter:
		// The leader knows this node and is reachable, so there is nothing to announce.
		return true, nil
	}
	return n.announce(ctx)
}

// cancelOnStop cancels ctx when the node stops.
func (n *Node) cancelOnStop(ctx context.Context, cancel context.CancelFunc) {
	n.loops.Go(func() {
		select {
		case <-n.stop:
			cancel()
		case <-ctx.Done():
		}
	})
}

// findCluster makes one attempt to join or create a cluster. It runs on nodes
// that belong to none.
func (n *Node) findCluster(ctx context.Context) error {
	infos, err := n.discover(ctx)
	// Pick one member of each cluster, preferably a member that knows its leader.
	clusters := map[string]NodeInfo{}
	for _, s := range infos {
		if s.Stage == InCluster && s.ClusterID != "" && clusters[s.ClusterID].Leader == "" {
			clusters[s.ClusterID] = s
		}
	}
	switch {
	case len(clusters) > 1:
		return fmt.Errorf("the --join addresses belong to %d different clusters", len(clusters))
	case len(clusters) == 1:
		for _, s := range clusters {
			return n.askToJoin(ctx, s)
		}
	case n.cfg.BootstrapExpect > 0, n.cfg.Restores:
		// A member whose disk is not mounted looks fresh. Do not create a
		// cluster before every address has had the chance to report an existing
		// one.
		if err := errors.Join(checkFresh(infos), err); err != nil {
			return fmt.Errorf("waiting to bootstrap a cluster until every --join address answers and belongs to no cluster: %w", err)
		}
		if n.cfg.Restores {
			return n.restoreStep(infos)
		}
		return n.bootstrapStep(ctx, infos)
	}
	if err == nil {
		err = fmt.Errorf("found %d nodes, but none belongs to a cluster", len(infos))
	}
	return err
}

// checkFresh returns an error that names a node that already belongs to a
// cluster.
func checkFresh(infos []NodeInfo) error {
	for _, s := range infos {
		if s.Stage != Fresh && s.Stage != Promised {
			return fmt.Errorf("node %s at %s has the stage %s", s.NodeID, s.Addr, s.Stage)
		}
	}
	return nil
}

// askToJoin asks the cluster of s to accept this node, and saves that it has.
func (n *Node) askToJoin(ctx context.Context, s NodeInfo) error {
	r := n.joinRequest()
	r.Cluster = ""
	reply, err := n.memberOf(s, cmp.Or(s.Leader, s.Addr)).Join(ctx, r)
	if s.Leader == "" && errors.Is(err, ErrNotLeader) {
		return fmt.Errorf("node %s of cluster %s has no leader", s.NodeID, s.ClusterID)
	}
	if err != nil {
		return fmt.Errorf("join cluster %s: %w", s.ClusterID, err)
	}
	return n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		if stage := stageOf(*id, n.hasLog()); stage != Fresh && !n.mayWithdraw(id) {
			return fmt.Errorf("join cluster %s: the node has become %s", reply.Cluster, stage)
		}
		id.Plan = nil
		id.Joining, id.Generation = reply.Cluster, reply.Generation
		return nil
	}))
}

// joinRequest describes this node.
func (n *Node) joinRequest() JoinRequest {
	id := n.disk.identity.get()
	return JoinRequest{
		ID:         id.NodeID,
		Disk:       id.DiskID,
		Addr:       n.addr(),
		ClientAddr: n.cfg.ClientAddr,
		Voter:      !n.cfg.Nonvoter,
		Level:      n.cfg.level,
		Cluster:    id.cluster(),
		Generation: id.Generation,
		Ready:      n.Ready(),
		Revision:   n.store.Revision(),
		Process:    n.process,
	}
}

// announce sends this node's description to the leader. done reports that the
// configuration is up to date.
func (n *Node) announce(ctx context.Context) (done bool, err error) {
	r := n.joinRequest()
	if r.Cluster == "" { // a single member that has not saved its cluster's ID yet
		return false, nil
	}
	reply, err := n.sendJoin(ctx, r)
	var refused *RefusedError
	if errors.As(err, &refused) {
		// These refusals are final, so the node stops.
		switch refused.Reason {
		case apierr.Removed:
			n.fail(fmt.Errorf("%w; %s", ErrRemoved, refused.Fix))
		case apierr.Copied:
			n.fail(fmt.Errorf("%w: %w", ErrCopied, refused))
		case apierr.Level:
			n.fail(fmt.Errorf("%w: %w", ErrTooOld, refused))
		}
	}
	if errors.Is(err, errNoLeader) {
		return false, err
	}
	if err != nil {
		return false, fmt.Errorf("announce this node to cluster %s: %w", r.Cluster, err)
	}
	if err := n.markBootstrapped(reply); err != nil {
		return false, err
	}
	n.announced.Store(reply.Done)
	return reply.Done, nil
}

// markBootstrapped saves that the cluster that this node promised to create
// exists.
func (n *Node) markBootstrapped(reply Joined) error {
	return n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		switch {
		case stageOf(*id, n.hasLog()) != Promised || id.Bootstrapped:
			// The node is not waiting for a bootstrap.
		case reply.Known:
			id.Bootstrapped = true
		default: // the cluster was created without this node
			id.Joining = reply.Cluster
		}
		return nil
	}))
}

// sendJoin sends r to the leader, which it may have to find through other nodes.
func (n *Node) sendJoin(ctx context.Context, r JoinRequest) (Joined, error) {
	switch to := n.route(); {
	case to.local:
		return (&Service{n}).Join(ctx, r)
	case to.addr != "":
		return n.leaderPeer(to).Join(ctx, r)
	}
	infos, err := n.discover(ctx)
	for _, s := range infos {
		if s.ClusterID == r.Cluster && s.Leader != "" && s.Leader != r.Addr {
			return n.memberOf(s, s.Leader).Join(ctx, r)
		}
	}
	if absent := n.missingVoters(infos); len(absent) > 0 {
		err = errors.New(strings.Join(absent, ", "))
	}
	if err == nil {
		err = errors.New("no node has a leader yet")
	}
	return Joined{}, fmt.Errorf("%w: %w", errNoLeader, err)
}

// missingVoters describes the voters that are not among infos.
func (n *Node) missingVoters(infos []NodeInfo) []string {
	var out []string
	for _, m := range n.members() {
		id := string(m.ID)
		if m.Suffrage != raft.Voter || id == n.cfg.NodeID {
			continue
		}
		i := slices.IndexFunc(infos, func(s NodeInfo) bool { return s.NodeID == id })
		if i < 0 {
			out = append(out, fmt.Sprintf("node %s does not answer", id))
		} else if disk := n.diskOf(id); disk != "" && disk != infos[i].DiskID {
			out = append(out, fmt.Sprintf("node %s answers with another data directory than before", id))
		}
	}
	return out
}

// discover returns the NodeInfo of the nodes at the addresses in Config.Join and at all known node
// ports. The error lists the Join addresses that did not answer.
func (n *Node) discover(ctx context.Context) ([]NodeInfo, error) {
	return n.askNodes(ctx, n.cfg.Join, n.knownAddrs())
}

// askNodes asks the nodes at the given client addresses and node ports for their NodeInfo, in
// parallel. The result contains each other node once. It is valid even if there is an error, which
// lists the client addresses that did not answer and the nodes that use this node's ID.
func (n *Node) askNodes(ctx context.Context, clients, ports []string) ([]NodeInfo, error) {
	var mu sync.Mutex
	var all []NodeInfo
	var errs []error
	add := func(s []NodeInfo, err error) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, s...)
		if err != nil {
			errs = append(errs, err)
		}
	}
	var wg sync.WaitGroup
	for _, addr := range clients {
		wg.Go(func() { add(n.cfg.Discovery.Discover(ctx, addr)) })
	}
	for _, addr := range ports {
		wg.Go(func() {
			if s, err := n.anyNodeAt(addr).Info(ctx); err == nil {
				add([]NodeInfo{s}, nil)
			}
		})
	}
	wg.Wait()
	// Sort the errors so that the same problems result in the same text, which is logged only once.
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	// Remove duplicates and this node itself.
	key := func(s NodeInfo) string { return s.DiskID + s.Process }
	slices.SortFunc(all, func(a, b NodeInfo) int { return strings.Compare(key(a), key(b)) })
	all = slices.CompactFunc(all, func(a, b NodeInfo) bool { return key(a) == key(b) })
	all = slices.DeleteFunc(all, func(s NodeInfo) bool { return s.Process == n.process })
	for _, s := range all {
		if s.NodeID == n.cfg.NodeID {
			errs = append(errs, fmt.Errorf("another node with the ID %s runs at %s", s.NodeID, s.Addr))
		}
	}
	return all, errors.Join(errs...)
}

// knownAddrs lists the node ports of members, founders, and clusters that have
// invited this node.
func (n *Node) knownAddrs() []string {
	addrs := append(n.memberAddrs(), n.invitations.all()...)
	if p := n.disk.identity.get().Plan; p != nil {
		for _, f := range p.Founders {
			addrs = append(addrs, f.Addr)
		}
	}
	slices.Sort(addrs)
	addrs = slices.Compact(addrs)
	return slices.DeleteFunc(addrs, func(a string) bool { return a == n.addr() })
}

// invitations are the node ports of clusters that have invited this node to
// join.
type invitations struct {
	mu    sync.Mutex
	addrs []string      // guarded by mu
	woken chan struct{} // guarded by mu; capacity 1
}

// maxInvitations bounds the memory that invitations can take.
const maxInvitations = 16

// wake returns the channel that signals a new invitation.
func (i *invitations) wake() <-chan struct{} {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.channel()
}

// channel returns i.woken, which it creates on first use. The caller must hold mu.
func (i *invitations) channel() chan struct{} {
	if i.woken == nil {
		i.woken = make(chan struct{}, 1)
	}
	return i.woken
}

func (i *invitations) all() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.addrs)
}

// add stores addr and wakes joinLoop.
func (i *invitations) add(addr string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !slices.Contains(i.addrs, addr) && len(i.addrs) < maxInvitations {
		i.addrs = append(i.addrs, addr)
	}
	select {
	case i.channel() <- struct{}{}:
	default:
	}
}

// Invite asks this node to join the cluster of the member at addr.
func (s *Service) Invite(_ context.Context, addr string) error {
	if stage := s.node.stage(); stage != Fresh {
		return &RefusedError{apierr.NotFresh, fmt.Sprintf("node %s is not new: %s", s.node.cfg.NodeID, stage),
			"start the node with --join and a new data directory; without --join it bootstraps its own cluster"}
	}
	s.node.invitations.add(addr)
	return nil
}
