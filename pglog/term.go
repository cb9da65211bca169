package pglog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

// termActor is the actor for commands that begin a routine new term, for example after a database restart.
// Such a term has no known data loss, and its commands are not audited.
const termActor = "system:term"

// addTerm adds the commands that begin a new term to the given change, if the current term has ended. See
// TERMS.md.
func (l *Log) addTerm(ctx context.Context, change *headChange) error {
	h := &change.head
	if !h.hasEnded || change.name == "" {
		return nil
	}
	template := store.Command{Kind: store.KindWrite, Tenant: store.SystemTenant, Actor: termActor}
	if err := l.prepare(ctx, &template); err != nil {
		return err
	}
	old := store.Predecessor{Cluster: store.ClusterDigest(h.identity.clusterID()), Incarnation: h.incarnation, Revision: h.revision}

	// Choose an incarnation that is higher than the old one. The random part keeps it distinct from any lost
	// incarnations, even if the clock has jumped backward.
	h.incarnation = max(h.incarnation, uint64(max(template.Time, 0)/1000)) + 1 + rand.Uint64N(1<<24)

	begin, end := template, template
	begin.Kind = store.KindIncarnation
	begin.Tenant = ""
	begin.NewIncarnation = h.incarnation
	if h.isRecovering {
		begin.Actor = actor
		old.Revision = min(h.safeRevision, h.revision)
	}
	end.Records = []store.RecordUpdate{store.EndTerm(old)}
	change.commands = append(change.commands, begin, end)

	if recordsOf := l.node.config.RecoveryRecords[h.name]; recordsOf != nil && h.isRecovering {
		template.Tenant = h.name
		template.Actor = actor
		template.Records = recordsOf(fmt.Sprint(h.incarnation))
		change.commands = append(change.commands, template)
	}
	return nil
}

// renewTerm appends an entry that begins a new term. It does nothing if the current term has not ended, or if
// another node begins the new term first. It neither loads the tenant nor brings the log up to date.
func (l *Log) renewTerm() error {
	n := l.node
	ctx, cancel := context.WithTimeout(n.running, statementTimeout)
	defer cancel()
	for {
		h, _, err := n.readHead(head{tenant: l.tenant})
		if err != nil || !h.exists() || !h.hasEnded {
			return err
		}
		change := headChange{head: h, name: h.name}
		if err := l.addTerm(ctx, &change); err != nil {
			return err
		}
		revision, err := n.changeHead(&change)
		if (err == nil && revision > 0) || (err != nil && !errors.Is(err, errLocked)) {
			return err
		}
		if !wait.Sleep(ctx, retryDelay) {
			return unavailable(errLocked)
		}
	}
}

// reportLoss alerts all nodes that the database has lost this log's last applied entry. On success, it
// returns errLost, which makes Log.sync retry and reload the tenant.
func (l *Log) reportLoss() error {
	n := l.node
	c := &l.copy
	if l.isReady.Swap(false) {
		n.log.Warn("the database has lost acknowledged writes of a tenant", "tenant", l.tenant, "revision", c.applied.revision)
	}
	_, err := n.db.commit(n.running, n.db.other, scanEach(nil, nil), `SELECT pemba_log.note_lost_entry($1, $2, $3, $4)`,
		l.tenant, l.head.identity[:], l.head.incarnation, l.LastContact())
	if err != nil {
		// Keep the working copy's position, so that the next attempt detects the loss again.
		return fmt.Errorf("record the loss: %w", err)
	}
	c.store = nil
	c.applied = position{}
	return errLost
}
