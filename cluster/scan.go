package cluster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// scanner reads the whole log before Raft does and verifies every entry. It
// returns a CorruptError where Raft would panic, silently skip data or wait for
// ever. It also initializes the statistics of logStore.
type scanner struct {
	log    *logStore
	stable raft.StableStore
	store  *store.Store // only decodes entries
	nodeID string
	file   string // name of the log in errors
	// alone says that the node has no peers, so nobody could add it to the configuration.
	alone bool

	// scan sets the fields below.

	// snap describes the newest snapshot. It is zero if there is none.
	snap raft.SnapshotMeta
	// members is the latest Raft configuration.
	members raft.Configuration
	// term is the highest term in the log and the snapshot.
	term uint64
	// disks maps member IDs to disk IDs according to the entries after the snapshot. A removed member
	// maps to "".
	disks map[string]string
	// lastDamaged is the index of the last damaged entry that the snapshot covers, or 0 if there is none.
	lastDamaged uint64
}

// scan verifies that the log continues the newest snapshot in snaps, and that its entries are
// intact. It removes damaged entries that the snapshot covers. Every failure, including a panic, is returned as a *CorruptError.
func (s *scanner) scan(snaps *snapshotStore) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
		if err != nil && !errors.As(err, new(*CorruptError)) {
			err = &CorruptError{s.file, err}
		}
	}()
	s.snap, err = snaps.newestMeta()
	if err != nil {
		return err
	}
	s.members, s.term = s.snap.Configuration, s.snap.Term
	s.disks = map[string]string{}
	if err := s.log.verified.open(); err != nil {
		return err
	}
	span := s.log.verified.currentSpan()
	first, last := span.first, span.last
	if last == 0 && s.snap.Index == 0 {
		return nil
	}
	if last > s.snap.Index && first > s.snap.Index+1 {
		return fmt.Errorf("entries %d to %d are in neither the log nor a snapshot", s.snap.Index+1, first-1)
	}
	if last > 0 {
		if err := s.checkEntries(first, last); err != nil {
			return err
		}
	}
	if err := s.checkMember(); err != nil {
		return err
	}
	return s.dropCovered(span)
}

// dropCovered removes entries that the snapshot covers if they are damaged, or if they end before
// it. The latter happens after a crash in the installation of a snapshot, and would leave a hole.
func (s *scanner) dropCovered(span logSpan) error {
	log := s.log.verified
	if span.last > 0 && span.last < s.snap.Index {
		return log.DeleteRange(span.first, span.last)
	}
	if s.lastDamaged > 0 {
		log.damage.log.Error("a file is damaged; the node continues, because its snapshot covers the damage", "file", s.file, "entry", s.lastDamaged)
		return log.DeleteRange(span.first, s.lastDamaged)
	}
	return nil
}

// checkEntries verifies the entries first to last.
func (s *scanner) checkEntries(first, last uint64) error {
	var term uint64
	var lastCommand []byte
	for i := first; i <= last; i++ {
		var e raft.Log
		damage := s.log.verified.read(i, &e)
		switch {
		case damage != nil && i <= s.snap.Index:
			s.lastDamaged = i
			continue
		case damage != nil:
			return damage
		case e.Term < term:
			return fmt.Errorf("the term %d of entry %d is older than its predecessor's", e.Term, i)
		}
		term = e.Term
		if i <= s.snap.Index {
			continue
		}
		s.log.count(&e)
		noteDisks(s.disks, s.store, &e)
		if e.Type == raft.LogCommand {
			lastCommand = e.Data
		}
		if e.Type == raft.LogConfiguration {
			s.members = raft.DecodeConfiguration(e.Data) // panics on invalid data; scan recovers
		}
	}
	s.term = max(s.term, term)
	// Refuse a log from another version now, because Apply would panic on it. Checking the last
	// command is enough, because the feature level of commands never falls.
	if _, err := s.store.DecodeEntry(lastCommand); store.IsOtherVersion(err) {
		return err
	}
	return nil
}

// checkMember checks that Raft can resume: the current term is not older than
// the data, and the node is a member. Otherwise it would wait for a leader for
// ever.
func (s *scanner) checkMember() error {
	current, err := s.stable.GetUint64([]byte("CurrentTerm"))
	if err != nil || current < s.term {
		return fmt.Errorf("the current term %d is older than the data's %d (%v)", current, s.term, err) //nolint:errorlint // err may be nil
	}
	if !s.alone {
		return nil
	}
	isSelf := func(m raft.Server) bool { return m.ID == raft.ServerID(s.nodeID) }
	if !slices.ContainsFunc(s.members.Servers, isSelf) {
		return fmt.Errorf("node %q is not a member of the cluster, by the latest configuration in log and snapshot", s.nodeID)
	}
	return nil
}
