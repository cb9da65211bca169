package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// Bootstrapping a cluster
//
// Raft needs an initial configuration, but cannot be used to agree on it. Fresh nodes start at different
// times, may each see a different subset of the others, and may crash at any point. If two overlapping
// sets of nodes each wrote an initial configuration, there would be two clusters, and both would accept
// writes.
//
// So the nodes run a form of two-phase commit (Gray, "Notes on Data Base Operating Systems", 1978), with
// ballot numbers as in Paxos so that a plan can be replaced:
//
//  1. A node waits until every address in Config.Join responds and none belongs to a cluster. It selects
//     the BootstrapExpect available nodes with the lowest IDs. If its own ID is the lowest, it is the
//     proposer, and saves a BootstrapPlan that lists these initial members and their disk IDs.
//  2. The proposer asks each initial member to promise the plan. A member saves its promise in node.json
//     before it responds, and from then on rejects the plans of other proposers.
//  3. Once all initial members have promised, the proposer alone writes the first log entry. This is the
//     commit point. The others receive the entry through ordinary Raft replication.
//
// At most 2*BootstrapExpect-1 nodes may take part, so any two plans share a node. That node holds only one
// promise at a time, so at most one plan is committed.
//
// For example, BootstrapExpect is 3, and a DNS name lists the nodes a to d, but not yet all of them to
// everyone:
//
//	a sees a, b, c    proposes P = {a, b, c}
//	b sees b, c, d    proposes Q = {b, c, d}, and so has promised Q
//	c                 promises P, and rejects Q
//	b                 rejects P; neither plan can commit
//	b sees a          withdraws Q, because a is a proposer with a lower ID
//	d                 if it has promised Q, learns from b that Q is withdrawn, and is fresh again
//	a                 retries; b promises P, and a writes the first entry
//	d                 finds the cluster, and joins it like any new node
//
// A promise never times out, because the proposer may have committed the plan. A node is released only by
// the proposer: through a higher ballot (BootstrapPlan.Replaces), or by withdrawing the plan
// (checkProposer). As in any two-phase commit, the nodes are blocked if the proposer is lost permanently.
// An operator must then reset their data directories.

// checkPlan checks that p has the expected number of initial members, sorted by ID and without duplicates.
func checkPlan(p *BootstrapPlan, expect int) error {
	ordered := slices.IsSortedFunc(p.InitialMembers, func(a, b InitialMember) int { return strings.Compare(a.ID, b.ID) })
	// Detect duplicates by counting: every member must contribute a distinct ID, disk and address.
	distinct := map[string]bool{}
	for _, f := range p.InitialMembers {
		distinct["id "+f.ID] = true
		distinct["disk "+f.Disk] = true
		distinct["addr "+f.Addr] = true
	}
	if p.Cluster == "" || len(p.InitialMembers) != expect || !ordered || len(distinct) != 3*expect {
		return &RejectedError{joinRejected, fmt.Sprintf("other nodes bootstrap a cluster of %d, but this node expects %d", len(p.InitialMembers), expect),
			"start all nodes with the same --bootstrap-expect"}
	}
	return nil
}

// promise implements Service.Promise.
func (j *joiner) promise(ctx context.Context, p BootstrapPlan) error {
	if err := checkPlan(&p, j.cfg.BootstrapExpect); err != nil {
		return err
	}
	if err := j.checkBootstrap(ctx); err != nil {
		return &RejectedError{joinRejected, fmt.Sprintf("node %s does not bootstrap an empty cluster", j.cfg.NodeID), "see its log"}
	}

	return j.disk.Identity.Change(func(id *disk.Identity) error {
		switch {
		case !slices.ContainsFunc(p.InitialMembers, func(f InitialMember) bool { return f.ID == id.NodeID && f.Disk == id.DiskID }):
			return &RejectedError{joinRejected, fmt.Sprintf("node %s has another data directory than before", id.NodeID), "try again"}
		case id.Plan != nil && id.Plan.Equal(&p):
			return nil
		case id.Plan != nil && p.Replaces(id.Plan) && !j.hasLog():
			// A later ballot replaces the promised one.
		case id.Stage(j.hasLog()) != Fresh:
			return &RejectedError{joinRejected, fmt.Sprintf("node %s is not new: %s of cluster %s", id.NodeID, id.Stage(j.hasLog()), id.Cluster()),
				"if this cluster was never bootstrapped, move the data directories of all nodes aside and start again"}
		}
		id.Plan = &p
		return nil
	})
}

// checkBootstrap returns an error if this node must not take part in creating an empty cluster.
func (j *joiner) checkBootstrap(ctx context.Context) error {
	switch {
	case j.cfg.Restores:
		return ErrRestoreDue
	case j.cfg.CheckBootstrap != nil:
		return j.cfg.CheckBootstrap(ctx)
	}
	return nil
}

// planBootstrap returns the plan that this node should propose. It returns nil if too few nodes are
// available, or if another node has the lowest ID. The second argument is the plan that this node has already
// promised to follow, if any.
func (j *joiner) planBootstrap(infos []NodeInfo, promised *BootstrapPlan) *BootstrapPlan {
	self := j.Info()
	candidates := []InitialMember{{ID: self.NodeID, Disk: self.DiskID, Addr: self.Addr, Level: j.cfg.level}}
	for _, s := range infos {
		isAvailable := s.Stage == Fresh || (s.Stage == Promised && promised != nil && s.ClusterID == promised.Cluster)
		if isAvailable && s.Expect == j.cfg.BootstrapExpect {
			candidates = append(candidates, InitialMember{ID: s.NodeID, Disk: s.DiskID, Addr: s.Addr, Level: s.Level})
		}
	}
	if len(candidates) < j.cfg.BootstrapExpect {
		return nil
	}

	slices.SortFunc(candidates, func(a, b InitialMember) int { return strings.Compare(a.ID, b.ID) })
	p := &BootstrapPlan{Cluster: uuid.NewString(), Ballot: 1, InitialMembers: slices.Clone(candidates[:j.cfg.BootstrapExpect])}
	if promised != nil {
		p.Cluster = promised.Cluster
		p.Ballot = promised.Ballot + 1
	}
	if p.InitialMembers[0].ID != self.NodeID || checkPlan(p, j.cfg.BootstrapExpect) != nil {
		return nil
	}
	return p
}

// bootstrapStep makes one attempt to create a cluster with the nodes in infos. If this node has proposed a
// plan and all initial members promise to follow it, the node bootstraps the cluster. Otherwise the node
// proposes a new plan if it has the lowest ID, or withdraws its plan in favor of a proposer with a lower ID.
//
// bootstrapStep runs on fresh nodes, and on proposers that have not bootstrapped yet.
func (j *joiner) bootstrapStep(ctx context.Context, infos []NodeInfo) error {
	promised := j.disk.Identity.Get().Plan
	if err := j.checkBootstrap(ctx); err != nil {
		if promised != nil {
			err = errors.Join(err, j.withdraw(promised))
		}
		return err
	}
	if len(infos)+1 > 2*j.cfg.BootstrapExpect-1 {
		return fmt.Errorf("found %d nodes to bootstrap a cluster of %d; the limit is %d, otherwise two clusters could be bootstrapped; "+
			"use fewer --join addresses or a larger --bootstrap-expect", len(infos)+1, j.cfg.BootstrapExpect, 2*j.cfg.BootstrapExpect-1)
	}

	if promised != nil {
		err := j.collectPromises(ctx, *promised)
		if err == nil {
			return j.bootstrap(*promised)
		}
		j.log.Info("waiting for all initial members to agree to create the cluster", "err", err)
	}

	p := j.planBootstrap(infos, promised)
	switch {
	case p != nil && (promised == nil || !slices.Equal(p.InitialMembers, promised.InitialMembers)):
		j.log.Info("proposing to create a cluster", "cluster", p.Cluster, "initial_members", p.InitialMembers)
		return j.promise(ctx, *p)
	case promised != nil && slices.ContainsFunc(infos, func(info NodeInfo) bool { return info.Proposer != "" && info.Proposer < j.cfg.NodeID }):
		return j.withdraw(promised)
	}
	return j.missingInitialMembers(infos)
}

// restoreStep decides whether it is time to restore a backup, and if so fails startup with ErrRestoreDue. It
// first waits until enough nodes have reported that they belong to no cluster. DNS may not list every node
// yet, and an unlisted node may still have the data.
func (j *joiner) restoreStep(infos []NodeInfo) error {
	if len(infos)+1 < j.cfg.BootstrapExpect {
		return fmt.Errorf("found %d of %d nodes; waiting for the others before this node restores a backup", len(infos)+1, j.cfg.BootstrapExpect)
	}
	if q := j.disk.Identity.Get().Plan; q != nil {
		if err := j.withdraw(q); err != nil {
			return err
		}
	}
	j.failStart(ErrRestoreDue)
	return nil
}

// missingInitialMembers returns an error that lists the available nodes if there are
// too few to create a cluster.
func (j *joiner) missingInitialMembers(infos []NodeInfo) error {
	found := []string{j.cfg.NodeID}
	var mismatch error
	for _, s := range infos {
		if s.Expect == j.cfg.BootstrapExpect {
			found = append(found, s.NodeID)
		} else {
			mismatch = fmt.Errorf("node %s has --bootstrap-expect %d, but this node has %d; use the same on all nodes", s.NodeID, s.Expect, j.cfg.BootstrapExpect)
		}
	}
	if len(found) >= j.cfg.BootstrapExpect {
		return nil
	}
	return errors.Join(fmt.Errorf("found %d of %d nodes to bootstrap a cluster: %s", len(found), j.cfg.BootstrapExpect, strings.Join(found, ", ")), mismatch)
}

// mayWithdraw reports whether this node may abandon its bootstrap plan. Only the proposer may do so, and only
// until it has bootstrapped the cluster.
func (j *joiner) mayWithdraw(id *disk.Identity) bool { return id.IsProposer() && !j.hasLog() }

// withdraw abandons this node's bootstrap plan. The nodes that promised to follow the plan can then follow
// another proposer, or join a restored cluster.
func (j *joiner) withdraw(plan *BootstrapPlan) error {
	j.log.Info("withdrawing the proposal to create a cluster", "cluster", plan.Cluster)
	return j.disk.Identity.Change(func(id *disk.Identity) error {
		if j.mayWithdraw(id) {
			id.Plan = nil
		}
		return nil
	})
}

// checkProposer asks the proposer whether it has withdrawn plan p, and if so releases this node from its
// promise.
//
// This is safe because the request is sent after the promise was made. A proposer that belongs to no cluster
// or to a different cluster at that point will never bootstrap p.
func (j *joiner) checkProposer(ctx context.Context, p *BootstrapPlan) error {
	proposer := p.InitialMembers[0]
	s, err := j.anyNodeAt(proposer.Addr).Info(ctx)
	switch {
	case err != nil || (s.DiskID == proposer.Disk && s.ClusterID == p.Cluster):
		return nil
	case s.DiskID != proposer.Disk:
		return fmt.Errorf("cluster %s cannot be bootstrapped without node %s, but at its address %s a node with another data directory answers; "+
			"if the node is lost permanently, move the data directory of this node aside and start it again", p.Cluster, proposer.ID, proposer.Addr)
	}
	j.log.Info("the proposer canceled the bootstrap of the cluster", "cluster", p.Cluster, "by", proposer.ID)
	return j.disk.Identity.Change(func(id *disk.Identity) error {
		if id.Plan == p && !id.Bootstrapped && !j.hasLog() {
			id.Plan = nil
		}
		return nil
	})
}

// collectPromises asks the other initial members to promise p, and returns nil if all of them do.
func (j *joiner) collectPromises(ctx context.Context, p BootstrapPlan) error {
	errs := make([]error, len(p.InitialMembers))
	var wg sync.WaitGroup
	for i, f := range p.InitialMembers[1:] {
		wg.Go(func() {
			if err := j.anyNodeAt(f.Addr).Promise(ctx, p); err != nil {
				errs[i] = fmt.Errorf("initial member %s at %s: %w", f.ID, f.Addr, err)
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

// bootstrap creates the cluster by writing the first log entry. All initial members must have promised p.
func (j *joiner) bootstrap(p BootstrapPlan) error {
	var c raft.Configuration
	for _, f := range p.InitialMembers {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(f.ID), Address: raft.ServerAddress(f.Addr)})
	}
	if err := j.raft.BootstrapCluster(c).Error(); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	j.transport.Campaign()
	return nil
}
