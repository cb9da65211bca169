package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// BootstrapPlan describes a cluster that fresh nodes, the founders, create together.
//
// The founder with the lowest ID is the proposer. It asks each founder to promise, durably, that it
// will follow this plan and create no other cluster. Once all have promised the newest ballot, the
// proposer alone bootstraps the cluster. Two clusters could only result if one node promised both.
type BootstrapPlan struct {
	// Cluster is the UUID of the new cluster.
	Cluster string `json:"cluster"`
	// Ballot numbers the versions of the plan. A higher ballot of the same proposer replaces a lower one.
	Ballot uint64 `json:"ballot"`
	// Founders is sorted by ID, so the proposer comes first.
	Founders []Founder `json:"founders"`
}

// Founder is one of the initial members of a cluster.
type Founder struct {
	ID    string `json:"id"`
	Disk  string `json:"disk"`
	Addr  string `json:"addr"` // address of the node port
	Level int    `json:"level"`
}

func (p *BootstrapPlan) equal(q *BootstrapPlan) bool {
	return p.Cluster == q.Cluster && p.Ballot == q.Ballot && slices.Equal(p.Founders, q.Founders)
}

// replaces reports whether p is a later ballot of the plan q, from the same proposer. It is then
// safe to give up q: only that proposer could have bootstrapped q, and it would not propose p if
// it had.
func (p *BootstrapPlan) replaces(q *BootstrapPlan) bool {
	return p.Cluster == q.Cluster && p.Ballot > q.Ballot && p.Founders[0].Disk == q.Founders[0].Disk
}

// hasFounder reports whether the node called id is one of the founders.
func (p *BootstrapPlan) hasFounder(id string) bool {
	return slices.ContainsFunc(p.Founders, func(f Founder) bool { return f.ID == id })
}

// check returns an error for invalid plans: founders must be distinct, sorted
// by ID, and as many as expected.
func (p *BootstrapPlan) check(expect int) error {
	ordered := slices.IsSortedFunc(p.Founders, func(a, b Founder) int { return strings.Compare(a.ID, b.ID) })
	// If no two founders share an ID, a disk or an address, each of them adds three keys.
	distinct := map[string]bool{}
	for _, f := range p.Founders {
		distinct["id "+f.ID] = true
		distinct["disk "+f.Disk] = true
		distinct["addr "+f.Addr] = true
	}
	if p.Cluster == "" || len(p.Founders) != expect || !ordered || len(distinct) != 3*expect {
		return &RefusedError{apierr.OtherFounders, fmt.Sprintf("other nodes bootstrap a cluster of %d, but this node expects %d", len(p.Founders), expect),
			"start all nodes with the same --bootstrap-expect"}
	}
	return nil
}

// Promise durably commits this node to the plan p. It returns a *RefusedError if the node cannot
// take part, for example because it belongs to a cluster or has promised another plan.
func (s *Service) Promise(ctx context.Context, p BootstrapPlan) error {
	n := s.node
	if err := p.check(n.cfg.BootstrapExpect); err != nil {
		return err
	}
	if err := n.checkBootstrap(ctx); err != nil {
		return &RefusedError{apierr.NotFresh, fmt.Sprintf("node %s does not bootstrap an empty cluster", n.cfg.NodeID), "see its log"}
	}
	return n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		switch {
		case !slices.ContainsFunc(p.Founders, func(f Founder) bool { return f.ID == id.NodeID && f.Disk == id.DiskID }):
			return &RefusedError{apierr.OtherDisk, fmt.Sprintf("node %s has another data directory than before", id.NodeID), "try again"}
		case id.Plan != nil && id.Plan.equal(&p):
			return nil
		case id.Plan != nil && p.replaces(id.Plan) && !n.hasLog():
			// A later ballot replaces the promised one.
		case stageOf(*id, n.hasLog()) != Fresh:
			return &RefusedError{apierr.NotFresh, fmt.Sprintf("node %s is not new: %s of cluster %s", id.NodeID, stageOf(*id, n.hasLog()), id.cluster()),
				"if this cluster was never bootstrapped, move the data directories of all nodes aside and start again"}
		}
		id.Plan = &p
		return nil
	}))
}

// checkBootstrap returns an error if this node must not take part in creating an empty cluster.
func (n *Node) checkBootstrap(ctx context.Context) error {
	switch {
	case n.cfg.Restores:
		return ErrRestoreDue
	case n.cfg.CheckBootstrap != nil:
		return n.cfg.CheckBootstrap(ctx)
	}
	return nil
}

// planBootstrap returns the plan that this node should propose. It returns nil
// if there are too few nodes or if another node has the lowest ID. promised is the
// plan that this node has promised, if any.
func (n *Node) planBootstrap(infos []NodeInfo, promised *BootstrapPlan) *BootstrapPlan {
	self := n.Info()
	candidates := []Founder{{ID: self.NodeID, Disk: self.DiskID, Addr: self.Addr, Level: n.cfg.level}}
	for _, s := range infos {
		isAvailable := s.Stage == Fresh || s.Stage == Promised && promised != nil && s.ClusterID == promised.Cluster
		if isAvailable && s.Expect == n.cfg.BootstrapExpect {
			candidates = append(candidates, Founder{ID: s.NodeID, Disk: s.DiskID, Addr: s.Addr, Level: s.Level})
		}
	}
	if len(candidates) < n.cfg.BootstrapExpect {
		return nil
	}
	slices.SortFunc(candidates, func(a, b Founder) int { return strings.Compare(a.ID, b.ID) })
	p := &BootstrapPlan{Cluster: newUUID(), Ballot: 1, Founders: slices.Clone(candidates[:n.cfg.BootstrapExpect])}
	if promised != nil {
		p.Cluster, p.Ballot = promised.Cluster, promised.Ballot+1
	}
	if p.Founders[0].ID != self.NodeID || p.check(n.cfg.BootstrapExpect) != nil {
		return nil
	}
	return p
}

// bootstrapStep makes one attempt to create a cluster with the nodes in infos. If this node has
// proposed a plan and all founders promise it, the node bootstraps the cluster. Otherwise it
// proposes a new plan if it has the lowest ID, or withdraws its plan in favor of a proposer with a
// lower ID. It runs on fresh nodes, and on proposers that have not bootstrapped yet.
func (n *Node) bootstrapStep(ctx context.Context, infos []NodeInfo) error {
	promised := n.disk.identity.get().Plan
	if err := n.checkBootstrap(ctx); err != nil {
		if promised != nil {
			err = errors.Join(err, n.withdraw(promised))
		}
		return err
	}
	if len(infos)+1 > 2*n.cfg.BootstrapExpect-1 {
		return fmt.Errorf("found %d nodes to bootstrap a cluster of %d; the limit is %d, otherwise two clusters could be bootstrapped; "+
			"use fewer --join addresses or a larger --bootstrap-expect", len(infos)+1, n.cfg.BootstrapExpect, 2*n.cfg.BootstrapExpect-1)
	}
	if promised != nil {
		err := n.collectPromises(ctx, *promised)
		if err == nil {
			return n.bootstrap(*promised)
		}
		n.log.Info("not all founders have promised yet", "err", err)
	}
	p := n.planBootstrap(infos, promised)
	switch {
	case p != nil && (promised == nil || !slices.Equal(p.Founders, promised.Founders)):
		n.log.Info("propose to create a cluster", "cluster", p.Cluster, "founders", p.Founders)
		return (&Service{n}).Promise(ctx, *p)
	case promised != nil && slices.ContainsFunc(infos, func(s NodeInfo) bool { return s.Proposer != "" && s.Proposer < n.cfg.NodeID }):
		return n.withdraw(promised)
	}
	return n.missingFounders(infos)
}

// restoreStep ends the start of the node with ErrRestoreDue if enough nodes have
// answered that they belong to no cluster. A DNS name may not list all nodes yet,
// and the missing ones may have the data.
func (n *Node) restoreStep(infos []NodeInfo) error {
	if len(infos)+1 < n.cfg.BootstrapExpect {
		return fmt.Errorf("found %d of %d nodes; waiting for the others before this node restores a backup", len(infos)+1, n.cfg.BootstrapExpect)
	}
	if q := n.disk.identity.get().Plan; q != nil {
		if err := n.withdraw(q); err != nil {
			return err
		}
	}
	n.failStart(ErrRestoreDue)
	return nil
}

// missingFounders returns an error that lists the available nodes if there are
// too few to create a cluster.
func (n *Node) missingFounders(infos []NodeInfo) error {
	found := []string{n.cfg.NodeID}
	var mismatch error
	for _, s := range infos {
		if s.Expect == n.cfg.BootstrapExpect {
			found = append(found, s.NodeID)
		} else {
			mismatch = fmt.Errorf("node %s has --bootstrap-expect %d, but this node has %d; use the same on all nodes", s.NodeID, s.Expect, n.cfg.BootstrapExpect)
		}
	}
	if len(found) >= n.cfg.BootstrapExpect {
		return nil
	}
	return errors.Join(fmt.Errorf("found %d of %d nodes to bootstrap a cluster: %s", len(found), n.cfg.BootstrapExpect, strings.Join(found, ", ")), mismatch)
}

// isProposer reports whether this node is the proposer of the plan that it has promised.
func (id *identity) isProposer() bool {
	return id.Plan != nil && id.Plan.Founders[0].Disk == id.DiskID
}

// mayWithdraw reports whether this node may abandon its plan. Only the proposer may, and only as
// long as it has not bootstrapped the cluster.
func (n *Node) mayWithdraw(id *identity) bool { return id.isProposer() && !n.hasLog() }

// withdraw abandons this node's plan, so that founders that have promised it
// can follow another proposer or join a restored cluster.
func (n *Node) withdraw(q *BootstrapPlan) error {
	n.log.Info("withdraw the proposal to create a cluster", "cluster", q.Cluster)
	return n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		if n.mayWithdraw(id) {
			id.Plan = nil
		}
		return nil
	}))
}

// checkProposer releases this node from its promise if the proposer has
// withdrawn the plan. The proposer is asked after this node has promised. If it
// then belongs to no cluster or to another one, it will never bootstrap this
// plan.
func (n *Node) checkProposer(ctx context.Context, p *BootstrapPlan) error {
	proposer := p.Founders[0]
	s, err := n.anyNodeAt(proposer.Addr).Info(ctx)
	switch {
	case err != nil || s.DiskID == proposer.Disk && s.ClusterID == p.Cluster:
		return nil
	case s.DiskID != proposer.Disk:
		return fmt.Errorf("cluster %s cannot be bootstrapped without node %s, but at its address %s a node with another data directory answers; "+
			"if the node is lost permanently, move the data directory of this node aside and start it again", p.Cluster, proposer.ID, proposer.Addr)
	}
	n.log.Info("the proposer canceled the bootstrap of the cluster", "cluster", p.Cluster, "by", proposer.ID)
	return n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		if id.Plan == p && !id.Bootstrapped && !n.hasLog() {
			id.Plan = nil
		}
		return nil
	}))
}

// collectPromises asks all founders to promise p and returns nil if they have.
func (n *Node) collectPromises(ctx context.Context, p BootstrapPlan) error {
	errs := make([]error, len(p.Founders))
	var wg sync.WaitGroup
	for i, f := range p.Founders[1:] {
		wg.Go(func() {
			if err := n.anyNodeAt(f.Addr).Promise(ctx, p); err != nil {
				errs[i] = fmt.Errorf("founder %s at %s: %w", f.ID, f.Addr, err)
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// bootstrap writes the first log entry, after all founders have promised. From
// here on, the cluster exists.
func (n *Node) bootstrap(p BootstrapPlan) error {
	var c raft.Configuration
	for _, f := range p.Founders {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(f.ID), Address: raft.ServerAddress(f.Addr)})
	}
	if err := n.raft.BootstrapCluster(c).Error(); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	n.transport.campaign()
	return nil
}

// recordFounders writes the member records of all founders and the initial feature level. The
// records bind each member to its disk. It does nothing if this node is not a founder, or if the
// records have been written before.
func (n *Node) recordFounders() error {
	id := n.disk.identity.get()
	cluster, _ := n.store.Cluster()
	if id.Plan == nil || id.Plan.Cluster != cluster || n.systemRecord(levelKey) != nil {
		return nil
	}
	e := recordEdit{node: n}
	level := n.cfg.level
	for _, f := range id.Plan.Founders {
		e.set(memberKey+f.ID, (&record{Disk: f.Disk, Addr: f.Addr, Voter: true, Level: f.Level}).value())
		level = min(level, f.Level)
	}
	e.set(levelKey, fmt.Append(nil, level))
	return e.commit()
}
