package pglog

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/store"
)

// After the database has lost entries, new ones get the revisions of the lost ones. A token of a lost write
// would then seem to be satisfied. So the log begins a new incarnation, in two steps. First beginRecovery marks
// the head. Then the first node that reads the head appends an entry that records the incarnation.

// beginRecovery is the statement that marks heads. Its caller appends a condition that selects them. Entries
// before the timeline $1 and before the revision $2 are older than the loss, so their tokens stay valid. The
// new incarnation is above $3. It is also the time, because the database may have forgotten earlier recoveries.
const beginRecovery = `
	UPDATE pemba_log.heads AS h SET
		version = 1 + (random() * 4e18)::bigint,
		incarnation = greatest(incarnation + 1, $3::bigint + 1, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint),
		safe_revision = least(safe_revision, coalesce((
			SELECT max(revision) FROM pemba_log.entries WHERE tenant = h.tenant AND timeline < least($1, pemba_log.timeline()) AND revision < $2
		), 0))
	WHERE `

// reportLoss begins the recovery of a log whose last entry the database no longer has. h is the current
// head. The result is errLost if the next attempt may load the tenant again.
func (l *Log) reportLoss(h *head) error {
	n, c := l.node, &l.copy
	if l.isReady.Swap(false) {
		n.log.Warn("the database has lost acknowledged writes of a tenant", "tenant", l.tenant, "revision", c.applied.revision)
	}
	// Other tenants may have lost writes, too. So all nodes raise an alarm, unless an operator has recovered the database since.
	_, err := n.db.commit(n.running, n.db.other, scanEach(nil, nil),
		`SELECT pemba_log.note_loss($1) FROM pemba_log.shared_state WHERE recovered IS NULL OR recovered < clock_timestamp() - $2::interval`,
		c.applied.timeline, l.LastContact())
	if err != nil {
		// The copy keeps its position, so that the next attempt finds the loss again.
		return fmt.Errorf("record the loss: %w", err)
	}
	if h.identity == c.base.identity {
		incarnation := cmp.Or(l.head.incarnation, c.base.incarnation)
		// If the head has a later incarnation, another node or an operator has already begun the recovery.
		_, err := n.db.commit(n.running, n.db.other, scanEach(nil), beginRecovery+`tenant = $4 AND incarnation <= $3`,
			c.applied.timeline+1, c.applied.revision, incarnation, l.tenant)
		if err != nil {
			return fmt.Errorf("begin the recovery of the tenant: %w", err)
		}
	}
	c.store, c.applied = nil, position{}
	return errLost
}

// finishRecovery appends the entry that begins the incarnation of h. The working copy must have reached h.
// The result is errRecovering if the next attempt may find that entry.
func (l *Log) finishRecovery(h *head) error {
	s := l.copy.store
	system, err := s.View(store.SystemTenant, 0)
	if err != nil {
		return err
	}
	record, _, _ := system.Record(store.PredecessorsRecord)
	digest, incarnation := s.Identity()
	record = store.AppendPredecessor(record, store.Predecessor{Cluster: digest, Incarnation: incarnation, Revision: h.safeRevision})
	commands := []store.Command{
		{Kind: store.KindWrite, Tenant: store.SystemTenant, Records: []store.RecordUpdate{{Key: store.PredecessorsRecord, Value: record}}},
		{Kind: store.KindIncarnation, NewIncarnation: h.incarnation},
	}
	if recordsOf := l.node.config.RecoveryRecords[l.tenant]; recordsOf != nil {
		commands = append(commands, store.Command{Kind: store.KindWrite, Tenant: l.tenant, Records: recordsOf(fmt.Sprint(h.incarnation))})
	}
	for i := range commands {
		commands[i].Actor = actor
		if err := l.prepare(l.node.running, &commands[i]); err != nil {
			return err
		}
	}
	_, err = l.node.changeHead(&headChange{head: *h, commands: commands, name: h.name, endsRecovery: true})
	if err != nil && !errors.Is(err, errLocked) {
		return fmt.Errorf("finish the recovery of the tenant: %w", err)
	}
	return errRecovering
}
