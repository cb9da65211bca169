//go:build external

package pgtest

import (
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestNewDatabase_DeniesWhatManagedServersDeny(t *testing.T) {
	db := Shared(t).NewDatabase(t)
	for _, call := range []string{
		"pg_current_wal_lsn()", "pg_current_wal_flush_lsn()", "pg_current_wal_insert_lsn()", "pg_last_wal_replay_lsn()", "pg_walfile_name('0/1')",
		"pg_control_checkpoint()", "pg_create_physical_replication_slot('slot')", "pg_switch_wal()", "pg_read_file('PG_VERSION')",
	} {
		if _, err := TryQuery(t.Context(), db.OwnerURL, "SELECT "+call); err == nil || !strings.Contains(err.Error(), "permission denied for function") {
			t.Errorf("the owner got %v for %s, want a refusal", err, call)
		}
	}
}

// The end of the test binary closes the watchdog's input in the same way.
func TestWatchdog_StopsAPausedServerAndRemovesItsData(t *testing.T) {
	s := Start(t)
	s.Pause(t)
	harness.NoError(t, s.process.trigger.Close())
	harness.NoError(t, s.process.watchdog.Wait())
	<-s.process.exited
	if _, err := os.Stat(s.dir); !os.IsNotExist(err) {
		t.Errorf("got %v for the server's directory, want it to be gone", err)
	}
}
