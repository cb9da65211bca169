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

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/backup"
	"github.com/pemba-authz/pemba/internal/system"
)

// BackupConfig configures scheduled backups. One node at a time makes them, so all nodes should have
// the same configuration.
type BackupConfig struct {
	// To is the directory or s3://BUCKET/PREFIX for the archives. "" = no scheduled backups.
	To string

	// Every is the time between two backups. Default one day: each midnight UTC.
	Every time.Duration

	// Keep is the number of archives of this cluster to keep. Default 7, negative = all.
	Keep int

	// EncryptTo are the age recipients of the archives. nil = they are not encrypted.
	EncryptTo []string

	// BootstrapEmpty lets new nodes create an empty cluster although To holds archives, which are
	// then those of other clusters, or cannot be listed.
	BootstrapEmpty bool
}

// minBackupPeriod is the shortest time between two backups.
const minBackupPeriod = time.Minute

// validate refuses what cannot work.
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
	if c.Every < minBackupPeriod {
		return fmt.Errorf("--backup-every %s: use at least %s", c.Every, minBackupPeriod)
	}
	if _, err := backup.ParseRecipients(c.EncryptTo); err != nil {
		return fmt.Errorf("--backup-encrypt-to: %w", err)
	}
	if _, err := backup.OpenStorage(c.To, backup.Options{}); err != nil {
		return fmt.Errorf("--backup-to: %w", err)
	}
	return nil
}

// probe returns why a directory cannot take archives. A node starts nevertheless: it must serve while
// a shared directory is not there.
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
	backupPace    = 5 * time.Second // how often a node checks whether a backup is due
	backupStagger = 2               // times the pace: the head start of each preferable node
	backupGrace   = 6               // times the pace: how long the node that makes a backup may be silent
)

// backups makes scheduled backups when it is this node's turn.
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
	b.release(ctx)
	if b.config.To == "" {
		return
	}
	if err := b.config.probe(); err != nil {
		b.log.Error("this node cannot make scheduled backups", "err", err)
	}
	tick := time.NewTicker(b.pace)
	defer tick.Stop()
	var since time.Time // when this node first saw that a backup is due; zero = none is
	for {
		old := b.node.BackupRecord()
		state := backup.ParseState(old)
		isDue := state.IsDue(b.node.Now(), b.config.Every, func(id string) bool { return b.answers(ctx, id) })
		if !isDue {
			since = time.Time{}
		} else if since.IsZero() {
			since = time.Now()
		}
		if isDue && time.Since(since) >= b.startDelay(&state) {
			since = time.Time{}
			b.make(ctx, old, state)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// release notes that this node, which has just started, does not make the backup that it made when it
// stopped. Otherwise, the others would wait for it if it now runs without --backup-to.
func (b *backups) release(ctx context.Context) {
	claim := b.node.BackupRecord()
	s := backup.ParseState(claim)
	if s.Outcome == backup.Running && s.Node == b.node.Status().NodeID {
		s.Outcome, s.Ended = backup.Failed, time.Time{}
		b.note(ctx, claim, s.Append())
	}
}

// answers reports whether another node may be making a backup.
func (b *backups) answers(ctx context.Context, id string) bool {
	nodes, err := b.node.Nodes(ctx, false)
	if err != nil || id == b.node.Status().NodeID {
		return false // a node that makes a backup does not ask
	}
	i := slices.IndexFunc(nodes, func(n cluster.NodeStatus) bool { return n.ID == id })
	return i >= 0 && nodes[i].Problem == ""
}

// startDelay returns how long this node lets others begin first: nonvoters are
// preferable to voters, and these to the leader. The node whose last backup failed comes last.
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

// make makes a backup, unless another node has begun one since the record was old.
func (b *backups) make(ctx context.Context, old []byte, s backup.State) {
	s.Begin(b.node.Now().UTC().Truncate(b.config.Every), b.node.Status().NodeID)
	claim := s.Append()
	if isClaimed, err := b.node.SwapBackupRecord(ctx, old, claim); !isClaimed || err != nil {
		if err != nil && ctx.Err() == nil {
			b.log.Warn("begin a scheduled backup", "err", err)
		}
		return
	}
	start := time.Now()
	err := b.save(ctx, &s)
	if ctx.Err() != nil {
		return // the node stops, and another takes over
	}
	s.Ended, s.Outcome, s.Error = b.node.Now().UTC(), backup.Succeeded, ""
	if err != nil {
		s.Outcome, s.Error = backup.Failed, err.Error()
		b.log.Error("the scheduled backup failed", "err", err)
	} else {
		b.log.Info("made a scheduled backup", "archive", s.Archive, "bytes", s.Size, "took", time.Since(start).Round(time.Millisecond))
	}
	b.note(ctx, claim, s.Append())
}

// save makes an archive and deletes old ones.
func (b *backups) save(ctx context.Context, s *backup.State) error {
	recipients, err := backup.ParseRecipients(b.config.EncryptTo)
	if err != nil {
		return err
	}
	storage, err := backup.OpenStorage(b.config.To, backup.Options{})
	if err != nil {
		return err
	}
	data, err := b.service.Backup(ctx, authz.Caller{Name: "system:backup"})
	if err != nil {
		return err
	}
	source := backup.NewSource(data.Data, backup.Manifest{Time: data.Time, Level: data.Level, Version: b.version})
	m := &source.Manifest
	size, err := backup.Save(ctx, storage, m.Name(), func(w io.Writer) error { return source.Write(w, recipients...) })
	if err != nil {
		return err
	}
	s.Archive, s.Time, s.Size = storage.Path(m.Name()), m.Time, size
	if b.config.Keep < 0 {
		return nil
	}
	deleted, err := backup.Prune(ctx, storage, m, b.config.Keep)
	if len(deleted) > 0 {
		b.log.Info("deleted old backups", "names", deleted)
	}
	if err != nil { // not a failed backup, which would be repeated
		b.log.Error("some old backups are damaged or cannot be deleted", "err", err)
	}
	return nil
}

// note records the result. It retries while there is no leader, and stops if another node has taken
// over.
func (b *backups) note(ctx context.Context, claim, result []byte) {
	for ctx.Err() == nil {
		done, err := b.node.SwapBackupRecord(ctx, claim, result)
		if done || err == nil {
			return
		}
		b.log.Warn("record the result of a scheduled backup", "err", err)
		select {
		case <-ctx.Done():
		case <-time.After(b.pace):
		}
	}
}
