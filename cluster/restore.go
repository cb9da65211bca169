package cluster

import (
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/store"
)

// ErrRestoreDue is returned when a node starts with Config.Restores set and finds no cluster. The caller
// should close the node, call Restore, and start the node again.
var ErrRestoreDue = errors.New("there is no cluster, so this node has to restore one")

// Restored is the result of Restore.
type Restored struct {
	ClusterID string // ID of the new cluster
	Revision  uint64
}

// A Loader fills an empty store, for example from a backup, and returns commands to apply afterward. Its
// second argument is the ID of the new cluster.
type Loader func(s *store.Store, cluster string) ([]store.Command, error)

// Restore creates the data directory for the first node of a new cluster, with the state that the Loader
// provides.
//
// cfg.DataDir must be missing or empty. It may also belong to a node that was never in a cluster, in which
// case Restore deletes that node's files. Restore writes nothing until the Loader has returned, and removes
// its own files after an error.
func Restore(cfg Config, load Loader) (Restored, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	if err := disk.PrepareRestore(cfg.diskOptions()); err != nil {
		return Restored{}, fmt.Errorf("restore to %s: %w", cfg.DataDir, err)
	}
	s := store.New(cfg.Store)
	id := uuid.NewString()
	if err := load.loadInto(s, id); err != nil {
		return Restored{}, err
	}
	if err := disk.Restore(cfg.diskOptions(), cfg.recoveredAddr(), s); err != nil {
		return Restored{}, fmt.Errorf("restore to %s: %w", cfg.DataDir, err)
	}
	return Restored{id, s.Revision()}, nil
}

// CheckRestore is a dry run of Restore. It loads the state into memory, and returns an error if Restore would
// reject that state. It writes nothing.
func CheckRestore(load Loader) error {
	return load.loadInto(store.New(store.Options{}), uuid.NewString())
}

// loadInto runs the Loader on s, and turns the result into the state of a new cluster with the given ID.
func (load Loader) loadInto(s *store.Store, id string) error {
	commands, err := load(s, id)
	if err != nil {
		return err
	}
	if err := resetCluster(s, id, commands); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return nil
}

// resetCluster makes s the state of a new cluster with the given ID, and applies commands to it. It deletes
// the old cluster's internal records, such as its members. It keeps only the list of predecessors, and adds
// the old cluster to that list.
func resetCluster(s *store.Store, id string, commands []store.Command) error {
	old, incarnation := s.Cluster()
	if old == "" {
		return errors.New("the state is empty")
	}

	var predecessors []byte
	if v, err := s.View(systemTenant, 0); err == nil {
		predecessors, _, _ = v.Record(store.PredecessorsRecord)
		commands = append(commands, store.Command{Kind: store.KindDeleteTenant, Tenant: systemTenant, Actor: actor})
	}
	predecessors = store.AppendPredecessor(predecessors, store.Predecessor{Cluster: store.ClusterDigest(old), Incarnation: incarnation, Revision: s.Revision()})
	commands = append(commands,
		store.Command{Kind: store.KindCreateTenant, Tenant: systemTenant, Actor: actor},
		store.Command{Kind: store.KindWrite, Tenant: systemTenant, Actor: actor, Records: []store.RecordUpdate{{Key: store.PredecessorsRecord, Value: predecessors}}})

	s.SetCluster(id, newSecret())
	// Each command gets its own entry, because one entry cannot delete and create the same tenant.
	for _, c := range commands {
		e := store.Entry{Commands: []store.Command{c}}
		if err := s.Apply(s.Revision()+1, e.AppendAt(nil, s.FeatureLevel()))[0].Err(); err != nil {
			return err
		}
	}
	return nil
}
