package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/store"
)

// systemTenant holds the cluster's own records. It is created when it is first needed, so a standalone node
// may not have it.
const systemTenant = store.SystemTenant

// The keys of the records in systemTenant.
const (
	// memberKey is the key prefix of member records. The rest of the key is the node ID.
	memberKey = "member/"
	// removedKey is the key prefix for banned disks. Each record maps a disk ID to the ID of the node that
	// was removed.
	removedKey = "removed/"
	// levelKey holds the cluster's feature level as a decimal number.
	levelKey = "level"
	// heldKey names a record that exists while the feature level is frozen; see Node.HoldLevel.
	heldKey = "held"
	// markKey names the record that holds a hash round's marker; see hashRounds.
	markKey = "mark"
)

// record is what the cluster knows about a member in addition to Raft's
// configuration.
type record struct {
	Disk    string `json:"disk"` // the member's disk ID, which never changes
	Addr    string `json:"addr"`
	Client  string `json:"client,omitempty"`
	Voter   bool   `json:"voter"` // whether the member should be a voter once it has caught up
	Level   int    `json:"level"`
	Removed bool   `json:"removed,omitempty"` // whether the member's removal has begun
}

// value returns r as JSON, or nil if r is nil.
func (r *record) value() []byte {
	if r == nil {
		return nil
	}
	text, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen with strings, bools and ints
	}
	return text
}

// systemRecord returns a record of systemTenant, or nil if there is none.
func (c *core) systemRecord(key string) []byte {
	v, err := c.store.View(systemTenant, 0)
	if err != nil {
		return nil
	}
	value, _, _ := v.Record(key)
	return value
}

// memberRecord returns a member's record. The result is guaranteed to be current only on a leader that holds
// the membership lock.
func (c *core) memberRecord(id string) (record, bool, error) {
	value := c.systemRecord(memberKey + id)
	if value == nil {
		return record{}, false, nil
	}
	var r record
	if err := json.Unmarshal(value, &r); err != nil {
		return r, true, fmt.Errorf("record of member %s: %w", id, err)
	}
	return r, true, nil
}

// recordEdit changes several records of systemTenant atomically.
type recordEdit struct {
	membership    *membership
	updates       []store.RecordUpdate
	preconditions []store.Precondition
}

// set adds a record update to the edit. A nil value deletes the record. The edit will fail if the record
// changes before it is committed.
func (e *recordEdit) set(key string, value []byte) {
	e.preconditions = append(e.preconditions, store.Precondition{Kind: store.PreRecordEquals, Record: key, Value: e.membership.systemRecord(key)})
	e.updates = append(e.updates, store.RecordUpdate{Key: key, Value: value, Delete: value == nil})
}

// commit proposes the changes. It works only on a leader.
func (e *recordEdit) commit() error {
	if len(e.updates) == 0 {
		return nil
	}
	if err := e.membership.createSystemTenant(); err != nil {
		return err
	}
	c := store.Command{Kind: store.KindWrite, Tenant: systemTenant, Actor: actor, Records: e.updates, Preconditions: e.preconditions}
	if o := e.membership.operation.Load(); o != nil && o.By.Name != "" {
		c.Actor, c.Address = o.By.Name, o.By.Address
	}
	_, err := e.membership.proposer.proposeLocal(c)
	return err
}

// createSystemTenant creates systemTenant unless it exists. It works only on a leader.
func (ms *membership) createSystemTenant() error {
	if _, ok := ms.store.Tenant(systemTenant); ok {
		return nil
	}
	_, err := ms.proposer.proposeLocal(store.Command{Kind: store.KindCreateTenant, Tenant: systemTenant, Actor: actor})
	var rejected *store.OutcomeError
	if errors.As(err, &rejected) && rejected.Outcome.Code == store.CodeTenantExists {
		return nil
	}
	return err
}

// ensureSystemTenant creates systemTenant unless it exists. It works on any member, because it
// forwards the command to the leader.
func (pr *proposer) ensureSystemTenant(ctx context.Context) error {
	if _, ok := pr.store.Tenant(systemTenant); ok {
		return nil
	}
	// The outcome is ignored, because another node may have created the tenant in the meantime.
	_, err := pr.propose(ctx, store.Command{Kind: store.KindCreateTenant, Tenant: systemTenant, Actor: actor})
	return err
}

// setMember replaces a member's record with r, or deletes it if r is nil. It works only on a leader.
func (ms *membership) setMember(id string, r *record) error {
	e := recordEdit{membership: ms}
	e.set(memberKey+id, r.value())
	return e.commit()
}

// diskOf returns the disk ID of the given member, or "" if it is unknown.
//
// Until the node is ready, diskOf prefers the member records in the log, even uncommitted ones, as Raft does
// for its configuration. The store may be out of date then, because a starting node does not know which
// entries are committed.
func (ms *membership) diskOf(id string) string {
	if disk, ok := ms.loggedDisks[id]; ok && !ms.Ready() {
		return disk
	}
	r, _, err := ms.memberRecord(id)
	if err != nil {
		return ""
	}
	return r.Disk
}

// noteDisks updates a map from member IDs to disk IDs with the member records in one log entry. A deleted
// record maps to "". Entries that cannot be decoded are ignored here; Apply rejects them later.
func noteDisks(disks map[string]string, s *store.Store, data []byte) {
	if !bytes.Contains(data, []byte(systemTenant)) {
		return
	}
	entry, _ := s.DecodeEntry(data)
	for _, c := range entry.Commands {
		for _, u := range c.Records {
			id, ok := strings.CutPrefix(u.Key, memberKey)
			if !ok || c.Tenant != systemTenant {
				continue
			}
			var r record
			if u.Delete || json.Unmarshal(u.Value, &r) == nil {
				disks[id] = r.Disk
			}
		}
	}
}

// backupKey names the system record that members use to coordinate scheduled backups. Package backup defines
// the record's content.
const backupKey = "backup"

// BackupRecord returns the replicated record that members use to coordinate scheduled backups, or nil if
// there is none.
func (n *Node) BackupRecord() []byte { return n.systemRecord(backupKey) }

// SwapBackupRecord performs a compare-and-swap on the backup record. It reports whether the local store holds
// the new value afterward.
//
// If the error wraps ErrUnknownOutcome, the result still describes the local store, but the swap may take
// effect later.
func (n *Node) SwapBackupRecord(ctx context.Context, old, value []byte) (bool, error) {
	if err := n.proposer.ensureSystemTenant(ctx); err != nil {
		return false, err
	}

	out, err := n.Propose(ctx, store.Command{
		Kind:          store.KindWrite,
		Tenant:        systemTenant,
		Actor:         actor,
		Records:       []store.RecordUpdate{{Key: backupKey, Value: value}},
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: backupKey, Value: old}},
	})
	if err != nil && !errors.Is(err, ErrUnknownOutcome) {
		return false, err
	}

	if err == nil {
		if err := n.Wait(ctx, out.Revision); err != nil {
			return false, err
		}
	}
	return bytes.Equal(n.BackupRecord(), value), err
}
