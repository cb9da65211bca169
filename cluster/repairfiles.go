package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/audit"
)

const (
	// scrubInterval is how often a node reads its log and snapshot to find damage. It can repair them
	// only while it runs, so it must not leave that to the next start.
	scrubInterval = time.Hour
	// The pause after a failed repair doubles from minFileRepairPause to maxFileRepairPause.
	minFileRepairPause = time.Second
	maxFileRepairPause = 30 * time.Second
	// fileRepairRest times the duration of the failed repair is added to that pause.
	fileRepairRest = 2
)

// repairDamage runs until the node stops. It looks for damage in the log and the snapshot, and
// repairs what it or others have found.
func (n *Node) repairDamage() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	scrub := time.NewTicker(scrubInterval)
	defer scrub.Stop()
	for {
		select {
		case <-n.damage.reported:
		case <-scrub.C:
			n.scrub(ctx)
		case <-ctx.Done():
			return
		}
		for pause := minFileRepairPause; n.Err() == nil; pause = min(2*pause, maxFileRepairPause) {
			began := time.Now()
			err := n.repairFiles(ctx)
			if err == nil || ctx.Err() != nil {
				break
			}
			n.damage.noteObstacle(err)
			// An attempt may have made all members hash their data, which they must not do all the time.
			if !sleep(ctx, pause+fileRepairRest*time.Since(began)) {
				return
			}
		}
	}
}

// scrub reads everything that the node would need after a restart, and reports any damage.
func (n *Node) scrub(ctx context.Context) {
	n.restoreIdentity()
	// Both calls report damage themselves, and no other error is of interest.
	_ = n.disk.snaps.verifyNewest()
	span := n.logs.verified.currentSpan()
	for i := span.first; span.contains(i) && ctx.Err() == nil; i++ {
		_ = n.logs.GetLog(i, new(raft.Log))
	}
	if n.disk.bolt == nil {
		return
	}
	if err := n.disk.bolt.verify(); err != nil {
		n.damage.report(damagedLog, n.logs.verified.corrupt(err))
	}
}

// restoreIdentity writes node.json again if it is damaged.
func (n *Node) restoreIdentity() {
	file := n.disk.identity.store
	// The function changes nothing. It only keeps others from saving at the same time.
	err := n.disk.identity.change(func(id *identity) error {
		text, err := file.Load()
		if err == nil {
			_, err = readIdentity(text, id.NodeID)
		}
		if err == nil {
			return nil
		}
		n.log.Error("a file is damaged", "file", "node.json", "err", err, "repair", "the node writes it again")
		return saveIdentity(file, *id)
	})
	if err != nil {
		n.log.Error("write node.json again", "err", err)
	}
}

// repairFiles makes one attempt to repair the log and the snapshot, if they are damaged. It relies
// on the state in memory only if the files do not have all the data.
func (n *Node) repairFiles(ctx context.Context) error {
	if n.damage.has(damagedSnapshot) {
		if n.disk.snaps.verifyNewest() != nil {
			return n.replaceFiles(ctx, false)
		}
		// A newer snapshot has been written since, or the error was temporary.
		if err := n.disk.snaps.removeOlder(); err != nil {
			return err
		}
		n.damage.resolve(damagedSnapshot)
	}
	if !n.damage.has(damagedLog) {
		return nil
	}
	// The new log lacks most entries that the snapshot covers, so that must be intact.
	err := n.disk.snaps.verifyNewest()
	if err == nil {
		err = n.rewriteLog()
	}
	if errors.As(err, new(*CorruptError)) {
		return n.replaceFiles(ctx, false)
	}
	return err
}

// replaceFiles verifies the state in memory, and then replaces the snapshot and the log by new files.
// force has the same meaning as in verifyMemory.
func (n *Node) replaceFiles(ctx context.Context, force bool) error {
	if err := n.verifyMemory(ctx, force); err != nil {
		return err
	}
	if err := n.Snapshot(); err != nil {
		return err
	}
	if err := n.disk.snaps.verifyNewest(); err != nil {
		return fmt.Errorf("verify the new snapshot: %w", err)
	}
	// An older snapshot is of no use without the entries after it, and may be damaged.
	if err := n.disk.snaps.removeOlder(); err != nil {
		return err
	}
	n.damage.resolve(damagedSnapshot)
	return n.rewriteLog()
}

// rewriteLog replaces the log by one without damage. Its error is that of verifiedLog.rewrite.
func (n *Node) rewriteLog() error {
	if err := n.logs.verified.rewrite(); err != nil {
		return fmt.Errorf("rewrite the log: %w", err)
	}
	n.damage.resolve(damagedLog)
	return nil
}

// repairAudit runs until the node stops. It repairs the files of the audit trail in which readers
// have found damage.
func (n *Node) repairAudit() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	trail := n.disk.trail
	var retry <-chan time.Time
	for {
		select {
		case <-trail.DamageFound():
		case <-retry:
		case <-ctx.Done():
			return
		}
		if files := trail.DamagedFiles(); len(files) > 0 {
			n.damage.report(damagedAudit, &CorruptError{File: strings.Join(files, ", "), Err: errors.New("its records cannot be read")})
		}
		var members []audit.Reader
		for _, m := range n.otherMembers() {
			members = append(members, n.auditOf(m, false, backfillTimeout))
		}
		if err := trail.Repair(ctx, members); err != nil {
			n.log.Error("repair the audit trail", "err", err)
		}
		if len(trail.DamagedFiles()) == 0 {
			n.damage.resolve(damagedAudit)
		} else {
			retry = time.After(maxFileRepairPause)
		}
	}
}
