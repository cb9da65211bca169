//go:build external

package postgres_test

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

func TestErrors_NeverQuoteTheURL(t *testing.T) {
	d := pgtest.Shared(t).NewDatabase(t)
	for url, isSetupError := range map[string]bool{
		"postgres://u:hidden@host:port/db": true,
		"hidden":                           true,
		"postgres://u@localhost/db?sslrootcert=/hidden":                                   true,
		strings.Replace(d.FollowerURL, d.FollowerRole, "hidden", 1):                       true,
		strings.Replace(d.FollowerURL, "/"+d.Name+"?", "/hidden?", 1):                     true,
		strings.Replace(d.FollowerURL, "=disable", "=require&application_name=hidden", 1): false,
		"postgres://hidden:hidden@127.0.0.1:1/hidden":                                     false,
		"postgres:///db?host=/hidden":                                                     false,
	} {
		db, err := postgres.New(pgconnect.Config{URL: url}, "shop")
		if err == nil {
			_, err = db.Source(t.Context())
			db.Close()
		}
		if err == nil || errors.As(err, new(*postgres.SetupError)) != isSetupError {
			t.Errorf("%s: got %v, want an error that is a SetupError: %v", url, err, isSetupError)
			continue
		}
		for _, secret := range []string{"hidden", pgtest.Password, "127.0.0.1"} {
			if strings.Contains(err.Error(), secret) {
				t.Errorf("%s: got %q, want no %q", url, err, secret)
			}
		}
	}
}

func TestDB_AfterARestartAndOnAStandby(t *testing.T) {
	server := pgtest.Start(t)
	d := server.NewDatabase(t)
	d.Exec(t, shopTables+"INSERT INTO memberships VALUES (1, 'ann')")
	f := startFollower(t, d, parse(t, shopFile))
	// A lease renewal that runs into a restart would release the lease and reconnect, in the middle of the steps below.
	f.resign()
	postgres.HoldLease(t, f.DB)

	source, err := f.Source(t.Context())
	harness.NoError(t, err)
	other, err := open(t, server.NewDatabase(t).FollowerURL, f.file).Source(t.Context())
	if err != nil || other == source {
		t.Errorf("got the source %q, %v for another database, want another than %q", other, err, source)
	}

	round := f.begin()
	d.Exec(t, "CREATE TABLE flushes_the_registration ()")
	server.Pause(t)
	server.Resume(t)
	server.Restart(t)
	if err := rowsError(t, round); err == nil {
		t.Error("got no error from a snapshot that was lost")
	}
	wantError(t, "Finish after a restart", round.Finish(t.Context(), postgres.Outcome{Fence: f.fence}), postgres.ErrFenced)
	_, err = f.Begin(t.Context())
	wantError(t, "Begin after a restart", err, postgres.ErrChanged)

	// After the crash of one backend, the server recovers without a new main process.
	f.register()
	round = f.begin()
	round.Close()
	d.Exec(t, "DROP TABLE flushes_the_registration")
	harness.NoError(t, syscall.Kill(int(pgtest.Connect(t, d.AppURL).PgConn().PID()), syscall.SIGKILL))
	harness.Eventually(t, "the follower to notice the recovery", func() bool {
		next, err := f.Begin(t.Context())
		if err == nil {
			next.Close()
		}
		return errors.Is(err, postgres.ErrChanged)
	})
	wantError(t, "Finish after a recovery", round.Finish(t.Context(), postgres.Outcome{Fence: f.fence}), postgres.ErrFenced)

	server.RestartAsStandby(t)
	_, err = pgtest.TryQuery(t.Context(), d.AppURL, "SELECT pemba_shop.token('2s')")
	wantErrorText(t, "pemba_shop.token on a standby", err, "cannot run on a standby")
	_, err = open(t, d.FollowerURL, f.file).Source(t.Context())
	wantErrorText(t, "a follower on a standby", err, "accepts writes")

	db := harness.Must(postgres.New(pgconnect.Config{URL: d.FollowerURL, AcceptsStandby: true}, "shop"))
	db.Use(f.file)
	defer db.Close()
	if got, err := db.Source(t.Context()); err != nil || got != source {
		t.Errorf("got the source %q, %v on the standby, want %q", got, err, source)
	}

	s, err := db.Snapshot(t.Context())
	harness.NoError(t, err)
	if got := pairs(t, s, postgres.Keys{IsAll: true}); got != "1@ann" {
		t.Errorf("got the rows %q on the standby, want 1@ann", got)
	}
}

func TestLead_TakesOverFromASilentHolder(t *testing.T) {
	for name, silence := range map[string]string{
		"after the lease":           "renewed = renewed - interval '2 hours', expires = expires - interval '2 hours'",
		"after the clock was reset": "renewed = renewed + interval '2 hours', expires = expires + interval '2 hours'",
	} {
		t.Run(name, func(t *testing.T) {
			// The holder is inside a round, and does not renew its lease of an hour during the test.
			holder := newFollower(t, shopTables, shopFile)
			round := holder.begin()
			second := open(t, holder.database.ThroughPgBouncer(t).FollowerURL, holder.file)
			attempts := 0
			waiting := func() {
				attempts++
				if attempts == 3 {
					holder.database.Exec(t, "UPDATE pemba_shop.lease SET "+silence)
				}
			}
			harness.NoError(t, second.Lead(t.Context(), 50*time.Millisecond, waiting, func(ctx context.Context) error {
				fence := holder.fence
				fence.RegistrationID = "second"
				return second.Register(ctx, "here", fence)
			}))
			if attempts != 3 {
				t.Errorf("got the lease after %d refusals, want 3", attempts)
			}
			wantError(t, "Finish of the old holder", round.Finish(t.Context(), postgres.Outcome{Fence: holder.fence}), postgres.ErrFenced)
			if got := holder.database.Query(t, "SELECT holder FROM pemba_shop.lease"); got != "" {
				t.Errorf("got the holder %q after Lead returned, want none", got)
			}
		})
	}
}

func TestLead_RenewsTheLeaseUntilItIsLost(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	f.resign()
	err := f.Lead(t.Context(), 50*time.Millisecond, func() {}, func(ctx context.Context) error {
		defer f.begin().Close()
		first := f.database.Query(t, "SELECT expires FROM pemba_shop.lease")
		harness.Eventually(t, "a renewal during a round", func() bool { return f.database.Query(t, "SELECT expires FROM pemba_shop.lease") != first })
		f.database.Exec(t, "UPDATE pemba_shop.lease SET holder = 'other'")
		<-ctx.Done()
		return ctx.Err()
	})
	wantError(t, "Lead", err, postgres.ErrFenced)
}

func TestLead_GivesUpTheLeaseWithoutProgress(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	f.resign()
	postgres.SetStallTimeout(f.DB, 100*time.Millisecond)
	err := f.Lead(harness.Context(t), 50*time.Millisecond, func() {}, func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})
	wantError(t, "Lead", err, postgres.ErrStalled)
	if got := f.database.Query(t, "SELECT holder FROM pemba_shop.lease"); got != "" {
		t.Errorf("got the holder %q, want none", got)
	}
}

// A primary that was replaced has no synchronous standby, but reports success if the wait for the standby is
// canceled.
func TestDB_NeedsTheSynchronousStandby(t *testing.T) {
	server := pgtest.Start(t)
	d := server.NewDatabase(t)
	d.Exec(t, shopTables+"ALTER DATABASE "+d.Name+" SET synchronous_commit = off")
	f := startFollower(t, d, parse(t, shopFile))
	round := f.begin()
	server.Set(t, "synchronous_standby_names", "absent")
	// A commit waits only once the checkpointer has read the setting.
	server.Query(t, "CHECKPOINT")
	wantUnconfirmed := func(what string, call func() error) {
		result := make(chan error, 1)
		go func() { result <- call() }()
		harness.Eventually(t, what+" to wait or to end", func() bool { return len(result) > 0 || server.CancelWaits(t) > 0 })
		wantErrorText(t, what, <-result, "has not confirmed a commit")
	}
	wantUnconfirmed("Confirm", func() error { return round.Confirm(t.Context()) })
	wantUnconfirmed("Register", func() error { return f.Register(t.Context(), "here", f.fence) })
	d.Exec(t, "UPDATE pemba_shop.lease SET holder = NULL")
	wantUnconfirmed("Lead", func() error {
		return open(t, d.FollowerURL, f.file).Lead(t.Context(), time.Hour, func() {}, func(context.Context) error { return nil })
	})
}
