//go:build unix

package server

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store/backup"
	"github.com/pemba-authz/pemba/test/harness"
)

// A backupStallingLog blocks the goroutine of the scheduled backups until resumed is closed. It has the same
// effect as a hung mount, which only root could create.
type backupStallingLog struct {
	slog.Handler
	isStalled atomic.Bool
	resumed   <-chan struct{}
}

func (l *backupStallingLog) Handle(ctx context.Context, record slog.Record) error {
	if record.Message == "made a scheduled backup" {
		l.isStalled.Store(true)
		<-l.resumed
	}
	return l.Handler.Handle(ctx, record)
}

func TestHungMount_DoesNotPreventAShutdown(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for backupStopTimeout")
	}
	t.Parallel()

	var output harness.Buffer
	log := &backupStallingLog{Handler: slog.NewTextHandler(&output, nil), resumed: harness.Context(t).Done()}
	s, err := Open(t.Context(), Config{DataDir: t.TempDir(), Log: slog.New(log), Backup: BackupConfig{To: t.TempDir()}})
	harness.NoError(t, err)
	harness.Eventually(t, "the backup hangs", log.isStalled.Load)

	harness.NoError(t, s.Close())
	if !output.Contains("abandoned the scheduled backup") {
		t.Errorf("got the log\n%s\nwant a warning about the abandoned backup", &output)
	}
}

func TestHungMount_IsNotConfusedWithASlowCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scheduled := newJobs()
		scheduled.start(func(ctx context.Context) {
			<-ctx.Done()
			time.Sleep(backupStopTimeout - time.Millisecond)
		})

		if !scheduled.stopWithin(backupStopTimeout) {
			t.Error("a job that ends in time was abandoned")
		}
	})
}

// A slowStorage takes an hour to list its files, and cannot be interrupted.
type slowStorage struct {
	backup.Storage
	calls atomic.Int32
}

func (s *slowStorage) List(context.Context) ([]backup.File, error) {
	s.calls.Add(1)
	time.Sleep(time.Hour)
	return nil, nil
}

func TestHungMount_BlocksOnlyOneSearchForArchives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := &slowStorage{}
		semaphore := make(chan struct{}, 1)
		for range 3 {
			if _, err := findArchive(harness.Within(t, time.Second), storage, semaphore); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want a timeout", err)
			}
		}
		if got := storage.calls.Load(); got != 1 {
			t.Errorf("got %d blocked calls, want 1", got)
		}

		// Without a deadline, a slow search finishes.
		_, err := findArchive(t.Context(), storage, semaphore)
		harness.NoError(t, err)
	})
}

func TestHungMount_IsNoReasonToCreateAnEmptyCluster(t *testing.T) {
	// Listing a file fails, so the result is the same if the listing wins the race with the deadline.
	config := Config{Backup: BackupConfig{To: harness.WriteFile(t, filepath.Join(t.TempDir(), "file"), "")}}

	err := config.bootstrapCheck()(harness.Within(t, 0))
	if err == nil || strings.Contains(err.Error(), "--bootstrap-empty") {
		t.Errorf("got %v, want an error that does not suggest an empty cluster", err)
	}
}

func TestHungMount_DoesNotPreventCancelingARestore(t *testing.T) {
	t.Parallel()
	archive := filepath.Join(t.TempDir(), "hung.backup")
	harness.NoError(t, syscall.Mkfifo(archive, 0o600))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := newServer(Config{DataDir: t.TempDir(), Log: discard, Restore: RestoreConfig{From: archive}})
	result := make(chan error, 1)
	go func() { result <- s.restore(ctx) }()

	// Opening the pipe for writing blocks until the restore opens it for reading.
	pipe := harness.Must(os.OpenFile(archive, os.O_WRONLY, 0))
	defer pipe.Close()
	cancel()

	harness.Eventually(t, "the restore ends", func() bool { return len(result) > 0 })
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a cancellation", err)
	}
}
