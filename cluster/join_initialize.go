package cluster

import (
	"crypto/rand"
	"fmt"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/store"
)

// prepareCluster completes a bootstrap or a recovery: it initializes the store, records the initial members
// and sets the feature level. Every new leader calls it, and it skips the steps that are already done.
func (ms *membership) prepareCluster() error {
	// A sole voter can win two elections in quick succession, so the call for its previous term may still be
	// running.
	ms.preparing.Lock()
	defer ms.preparing.Unlock()

	if id, _ := ms.store.Cluster(); id == "" {
		if err := ms.initCluster(); err != nil {
			return fmt.Errorf("create the cluster: %w", err)
		}
	}
	if err := ms.recordInitialMembers(); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}

	if err := ms.finishRecovery(); err != nil {
		return fmt.Errorf("finish the recovery: %w", err)
	}

	if ms.hasPeers() {
		// Record the feature level before other nodes can join. If this node ran standalone, its log may
		// contain commands that need a level that was never recorded.
		if err := ms.raiseLevel(); err != nil {
			return fmt.Errorf("raise the feature level: %w", err)
		}
	}
	return nil
}

// initCluster proposes the first command of a new cluster.
func (ms *membership) initCluster() error {
	self := ms.disk.Identity.Get()
	id := self.Cluster()
	if id == "" {
		id = uuid.NewString()
	}
	_, err := ms.proposer.proposeLocal(store.Command{
		Kind:          store.KindInit,
		ClusterID:     id,
		ClusterSecret: newSecret(),
		Tenant:        DefaultTenant,
		Actor:         actor,
	})
	return err
}

// recordInitialMembers writes the initial feature level, and a member record for each initial member. The
// records bind each member to its disk. recordInitialMembers does nothing if this node is not an initial
// member, or if the records have already been written.
func (ms *membership) recordInitialMembers() error {
	id := ms.disk.Identity.Get()
	cluster, _ := ms.store.Cluster()
	if id.Plan == nil || id.Plan.Cluster != cluster || ms.systemRecord(levelKey) != nil {
		return nil
	}
	e := recordEdit{membership: ms}
	level := ms.cfg.level
	for _, f := range id.Plan.InitialMembers {
		e.set(memberKey+f.ID, (&record{Disk: f.Disk, Addr: f.Addr, Voter: true, Level: f.Level}).value())
		level = min(level, f.Level)
	}
	e.set(levelKey, fmt.Append(nil, level))
	return e.commit()
}

// newSecret returns a random secret for a new cluster; see store.Store.Secret.
func newSecret() []byte {
	b := make([]byte, 32)
	rand.Read(b) // never fails
	return b
}
