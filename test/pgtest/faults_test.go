//go:build external

package pgtest

import (
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

const listRows = "SELECT string_agg(name, ',' ORDER BY name) FROM t"

func requireRows(t *testing.T, d *Database, want string) {
	t.Helper()
	if got := d.Query(t, listRows); got != want {
		t.Fatalf("got the rows %q, want %q", got, want)
	}
}

// insertLater inserts a row on another goroutine. The channel receives the error.
func insertLater(t *testing.T, d *Database, name string) <-chan error {
	result := make(chan error, 1)
	conn := Connect(t, d.OwnerURL)
	go func() {
		_, err := conn.Exec(t.Context(), "INSERT INTO t VALUES ($1)", name)
		result <- err
	}()
	return result
}

func TestGroup_AFailoverKeepsOnlyConfirmedCommits(t *testing.T) {
	t.Parallel()
	g := StartGroup(t, GroupConfig{})
	d := g.Primary.NewDatabase(t)
	d.Exec(t, "CREATE TABLE t (name text); INSERT INTO t VALUES ('confirmed')")
	old := g.Failover(t)

	result := insertLater(t, d, "cancelled")
	harness.Eventually(t, "a commit of the old primary waits", func() bool {
		old.CancelWaits(t)
		return len(result) > 0
	})
	harness.NoError(t, <-result)
	requireRows(t, d, "cancelled,confirmed")

	d.At(g.Primary.Addr()).Exec(t, "INSERT INTO t VALUES ('new')")
	g.Rejoin(t, old)
	g.Primary.Kill(t)
	g.Failover(t)
	requireRows(t, d.At(g.Addrs()...), "confirmed,new")
}

func TestBackup_ARestoreLosesLaterCommits(t *testing.T) {
	t.Parallel()
	s := Start(t)
	d := s.NewDatabase(t)
	d.Exec(t, "CREATE TABLE t (name text); INSERT INTO t VALUES ('kept')")
	for _, timeline := range []string{"00000001", "00000002"} {
		backup := s.Backup(t)
		d.Exec(t, "INSERT INTO t VALUES ('lost')")
		if timeline == "00000001" {
			backup.Restore(t)
		} else {
			backup.RestoreOnNewTimeline(t)
		}
		requireRows(t, d, "kept")
		if got := s.Query(t, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"); got != timeline {
			t.Errorf("got the timeline %s, want %s", got, timeline)
		}
	}
}

func TestProxy_CommitsAHeldRequestOnlyWhenItIsDelivered(t *testing.T) {
	t.Parallel()
	s := Shared(t)
	p := NewProxy(t, s.Addr())
	d := s.NewDatabase(t).At(p.Addr())
	d.Exec(t, "CREATE TABLE t (name text)")
	caught := p.Intercept(t.Context(), "late")
	result := insertLater(t, d, "late")
	request := <-caught
	request.Disconnect()
	if err := <-result; err == nil {
		t.Error("got no error from a closed connection, want one")
	}
	requireRows(t, d, "")
	request.Deliver()
	requireRows(t, d, "late")

	conn := Connect(t, d.OwnerURL)
	p.Block()
	p.Unblock()
	if _, err := conn.Exec(harness.Within(t, 100*time.Millisecond), "INSERT INTO t VALUES ('blocked')"); err == nil {
		t.Error("got no error from a blocked connection, want one")
	}
	requireRows(t, d, "late")
}

func TestProxy_DeliversAHeldRequestAlthoughItsClientCancelsIt(t *testing.T) {
	t.Parallel()
	s := Shared(t)
	p := NewProxy(t, s.Addr())
	direct := s.NewDatabase(t)
	direct.Exec(t, "CREATE TABLE t (name text)")
	locker := Connect(t, direct.OwnerURL)
	harness.Must(locker.Exec(t.Context(), "BEGIN; LOCK TABLE t"))

	conn := Connect(t, direct.At(p.Addr()).OwnerURL).PgConn()
	caught := p.Intercept(t.Context(), "late")
	conn.Exec(t.Context(), "INSERT INTO t VALUES ('late')")
	var delivery sync.WaitGroup
	delivery.Go((<-caught).Deliver)
	for isWaiting := false; !isWaiting; {
		harness.NoError(t, locker.QueryRow(t.Context(), "SELECT count(*) > 0 FROM pg_locks WHERE pid = $1 AND NOT granted", conn.PID()).Scan(&isWaiting))
	}
	harness.NoError(t, conn.CancelRequest(t.Context()))
	harness.Must(locker.Exec(t.Context(), "COMMIT"))
	delivery.Wait()
	requireRows(t, direct, "late")
}
