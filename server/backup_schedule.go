package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store/backup"
)

// BackupConfig configures scheduled backups. One node at a time makes them, so all nodes should have
// the same configuration.
type BackupConfig struct {
	// To is where archives are stored: a directory or a URL of the form s3://BUCKET/PREFIX. If it is empty,
	// the node makes no scheduled backups.
	To string

	// Interval is the time between two backups, at least one minute. The default is one day, which
	// means a backup at each midnight UTC.
	Interval time.Duration

	// RetentionCount is the number of this cluster's archives to keep. The default is 7. A negative value
	// keeps all archives.
	RetentionCount int

	// EncryptTo lists the public keys with which archives are encrypted, in the recipient format of the age
	// encryption tool. If it is empty, archives are not encrypted.
	EncryptTo []string

	// BootstrapEmpty lets new nodes create an empty cluster even if the backup location already holds
	// archives or cannot be listed. By default they refuse, because existing archives suggest that a cluster
	// has lost its disks and should be restored.
	BootstrapEmpty bool
}

// minBackupPeriod is the shortest time between two backups.
const minBackupPeriod = time.Minute

// validate returns an error if a field is invalid, or if backup options are given without a backup location.
func (c *BackupConfig) validate() error {
	if c.To == "" {
		if len(c.EncryptTo) > 0 {
			return errors.New("--backup-encrypt-to requires --backup-to")
		}
		if c.BootstrapEmpty {
			return errors.New("--bootstrap-empty requires --backup-to")
		}
		return nil
	}
	if c.Interval < minBackupPeriod {
		return fmt.Errorf("--backup-interval %s: use at least %s", c.Interval, minBackupPeriod)
	}
	if _, err := backup.ParseRecipients(c.EncryptTo); err != nil {
		return fmt.Errorf("--backup-encrypt-to: %w", err)
	}
	if _, err := backup.OpenStorage(c.To, backup.Options{}); err != nil {
		return fmt.Errorf("--backup-to: %w", err)
	}
	return nil
}

// probe returns an error if the node cannot create files in the backup directory. It does not test S3
// buckets. A failed probe does not stop the node from starting, because the node must serve even while a
// shared directory is unavailable.
func (c *BackupConfig) probe() error {
	if c.To == "" || backup.IsS3(c.To) {
		return nil
	}
	probe, err := os.CreateTemp(c.To, ".pemba-probe*")
	if err != nil {
		return fmt.Errorf("--backup-to %s: %w; use an existing directory in which the node can create files", c.To, system.RootCause(err))
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

const (
	// backupPace is how often a node checks whether a backup is due.
	backupPace = 5 * time.Second
	// backupStagger spaces out the nodes' attempts to claim a backup. Each node waits this many backupPace
	// intervals longer than the node before it. See startDelay.
	backupStagger = 2
	// backupGrace is how many extra backupPace intervals a node waits before it takes over a backup from an
	// unreachable node.
	backupGrace = 6
	// backupStopTimeout is how long a shutdown waits for a canceled backup to remove its unfinished archive. A
	// system call on a hung mount cannot be canceled, and may never return.
	backupStopTimeout = 5 * time.Second
)

// backups runs the scheduled backups on this node. The nodes take turns by means of the backup record, which
// is a replicated backup.State. A node claims a backup with a compare-and-swap on the record, and stores the
// result in the same way.
type backups struct {
	config  BackupConfig
	version string
	node    *cluster.Node
	service *authz.Service
	log     *slog.Logger
	pace    time.Duration // backupPace, except in tests
}

// run makes backups until ctx ends.
func (b *backups) run(ctx context.Context) {
	b.releaseClaim(ctx)
	if b.config.To == "" {
		return
	}
	if err := b.config.probe(); err != nil {
		b.log.Error("this node cannot make scheduled backups", "err", err)
	}

	tick := time.NewTicker(b.pace)
	defer tick.Stop()

	// dueSince is when this node first saw that a backup is due. It is zero while no backup is due.
	var dueSince time.Time
	// If the probe hung, the node may have been closed in the meantime.
	for ctx.Err() == nil {
		old := b.node.BackupRecord()
		state := backup.ParseState(old)
		// A node that is not ready may have old data, and must leave the backup to the others.
		isDue := b.node.Ready() && state.IsDue(b.node.Clock().Now(), b.config.Interval, func(id string) bool { return b.isReachablePeer(ctx, id) })
		if !isDue {
			dueSince = time.Time{}
		} else if dueSince.IsZero() {
			dueSince = time.Now()
		}

		if isDue && time.Since(dueSince) >= b.startDelay(&state) {
			dueSince = time.Time{}
			b.makeBackup(ctx, old, state)
		}

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// releaseClaim cleans up a backup that this node was making when it last stopped, by marking the backup as
// failed. It runs at startup, even if backups are now disabled on this node. Otherwise the other nodes could
// wait for that backup forever.
func (b *backups) releaseClaim(ctx context.Context) {
	claim := b.node.BackupRecord()
	s := backup.ParseState(claim)
	if s.Outcome == backup.Running && s.Node == b.node.Status().NodeID {
		s.Outcome = backup.Failed
		// Without an end time, the backup is retried at once.
		s.Ended = time.Time{}
		b.recordResult(ctx, claim, s.Encode())
	}
}

// isReachablePeer reports whether id names another node that is responding. Only such a node can still be
// working on a backup that it has claimed.
func (b *backups) isReachablePeer(ctx context.Context, id string) bool {
	if id == b.node.Status().NodeID {
		// This node is not making a backup, or it would not be running this code. Its claim must be left over
		// from earlier.
		return false
	}
	nodes := b.node.Nodes(ctx)
	i := slices.IndexFunc(nodes, func(n cluster.NodeStatus) bool { return n.ID == id })
	return i >= 0 && nodes[i].Problem == ""
}

// startDelay returns how long this node waits before it starts a due backup. The delay gives better-suited
// nodes a chance to claim the backup first. Nonvoters are preferred, then followers, then the leader. If the
// previous backup did not succeed, the node that ran it goes last.
func (b *backups) startDelay(s *backup.State) time.Duration {
	status := b.node.Status()
	rank := func(m cluster.Member) int {
		switch {
		case m.ID == s.Node && s.Outcome != backup.Succeeded:
			return 3
		case m.ID == status.Leader:
			return 2
		case m.Voter:
			return 1
		}
		return 0
	}
	slices.SortFunc(status.Members, func(x, y cluster.Member) int { return cmp.Or(rank(x)-rank(y), cmp.Compare(x.ID, y.ID)) })
	position := slices.IndexFunc(status.Members, func(m cluster.Member) bool { return m.ID == status.NodeID })
	wait := time.Duration(max(position, 0)) * backupStagger * b.pace
	if s.Outcome == backup.Running && s.Node != status.NodeID {
		wait += backupGrace * b.pace
	}
	return wait
}

// makeBackup claims a backup, saves it and records the result. The caller passes the current backup record in
// both encoded and parsed form. If another node has changed the record in the meantime, makeBackup does
// nothing.
func (b *backups) makeBackup(ctx context.Context, old []byte, s backup.State) {
	now := b.node.Clock().Now().UTC()
	// FirstAttempt can be in the future if the clocks were ahead when it was set. Reset it in that case.
	if s.Archive == "" && (s.FirstAttempt.IsZero() || s.FirstAttempt.After(now)) {
		s.FirstAttempt = now
	}

	s.Begin(now.Truncate(b.config.Interval), b.node.Status().NodeID)
	claim := s.Encode()
	if isClaimed, err := b.node.SwapBackupRecord(ctx, old, claim); !isClaimed || err != nil {
		if err != nil && ctx.Err() == nil {
			b.log.Warn("failed to start a scheduled backup", "err", err)
		}
		return
	}

	start := time.Now()
	err := b.save(ctx, &s)
	if ctx.Err() != nil {
		// This node is stopping. Another node will take over.
		return
	}

	s.Ended = b.node.Clock().Now().UTC()
	s.Outcome = backup.Succeeded
	s.Error = ""
	if err != nil {
		s.Outcome = backup.Failed
		s.Error = err.Error()
		b.log.Error("the scheduled backup failed", "err", err)
	} else {
		b.log.Info("made a scheduled backup", "archive", s.Archive, "bytes", s.Size, "took", time.Since(start).Round(time.Millisecond))
	}
	b.recordResult(ctx, claim, s.Encode())
}

// save writes an archive, describes it in s, and deletes old archives.
func (b *backups) save(ctx context.Context, s *backup.State) error {
	recipients, err := backup.ParseRecipients(b.config.EncryptTo)
	if err != nil {
		return err
	}
	storage, err := backup.OpenStorage(b.config.To, backup.Options{})
	if err != nil {
		return err
	}

	data, err := b.service.Backup(ctx, authz.Caller{Name: "system:backup"}, b.node)
	if err != nil {
		return err
	}
	source := backup.NewSource(data.Data, backup.Manifest{Time: data.Time, Version: b.version})
	m := &source.Manifest
	size, err := backup.Save(ctx, storage, m.Name(), func(w io.Writer) error { return source.Write(w, recipients...) })
	if err != nil {
		return err
	}

	s.Archive = storage.Path(m.Name())
	s.Time = m.Time
	s.Size = size
	s.FirstAttempt = time.Time{}

	if b.config.RetentionCount < 0 {
		return nil
	}
	deleted, err := backup.Prune(ctx, storage, m, b.config.RetentionCount, time.Unix(0, b.node.Clock().Read().Watermark.Time))
	if len(deleted) > 0 {
		b.log.Info("deleted old backups", "names", deleted)
	}
	// A failure to prune must not fail the backup, because the backup would then be retried.
	if err != nil {
		b.log.Error("some old backups are corrupt or cannot be deleted", "err", err)
	}
	return nil
}

// recordResult replaces this node's claim in the backup record with the result of the backup. It retries
// after errors, for example while there is no leader. It gives up if another node has taken over the backup.
func (b *backups) recordResult(ctx context.Context, claim, result []byte) {
	for ctx.Err() == nil {
		done, err := b.node.SwapBackupRecord(ctx, claim, result)
		if done || err == nil {
			return
		}
		b.log.Warn("failed to record the result of a scheduled backup", "err", err)
		wait.Sleep(ctx, b.pace)
	}
}
