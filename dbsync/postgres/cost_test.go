//go:build external

package postgres_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// startCounted starts a follower on a server that counts statements. count returns an aggregate over the follower's
// rows of pg_stat_statements since its last call.
func startCounted(t *testing.T) (f *follower, count func(aggregate string) int) {
	d := pgtest.Start(t, "shared_preload_libraries=pg_stat_statements", "autovacuum=off").NewDatabase(t)
	d.Exec(t, shopTables)
	pgtest.Query(t, d.SuperuserURL, "CREATE EXTENSION pg_stat_statements")
	return startFollower(t, d, parse(t, shopFile)), func(aggregate string) int {
		defer pgtest.Query(t, d.SuperuserURL, "SELECT pg_stat_statements_reset()")
		query := fmt.Sprintf("SELECT coalesce(%s, 0) FROM pg_stat_statements WHERE userid = '%s'::regrole", aggregate, d.FollowerRole)
		return harness.Must(strconv.Atoi(pgtest.Query(t, d.SuperuserURL, query)))
	}
}

func TestRound_CostsLittleBesideALongTransaction(t *testing.T) {
	f, count := startCounted(t)
	app := pgtest.Connect(t, f.database.AppURL)
	team := 0
	pagesOf := func(changes int) int {
		for range changes {
			team++
			harness.Must(app.Exec(t.Context(), "INSERT INTO memberships VALUES ($1, 'ann')", team))
			f.hasWork()
			round := f.begin()
			harness.NoError(t, round.Confirm(t.Context()))
			f.finish(round, postgres.Outcome{Token: strings.Repeat("x", 1000)})
		}
		return count("sum(shared_blks_hit + shared_blks_read)") / changes
	}
	pagesOf(5)
	before := pagesOf(20)
	harness.Must(pgtest.Connect(t, f.database.AppURL).Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO users VALUES ('eve')"))
	pagesOf(300)
	if after := pagesOf(20); after > 2*before {
		t.Errorf("got %d pages for a change beside a long transaction, want at most twice the %d without it", after, before)
	}

	// The count includes the lease renewals, which run once per second. Averaging over many polls rounds them away.
	const polls = 500
	for range polls {
		f.hasWork()
	}
	if got := count("sum(calls)") / polls; got != 1 {
		t.Errorf("got %d statements for a poll, want 1", got)
	}
}

func TestSnapshot_VerifiesAFailingRelationAgainOnlyAfterAChange(t *testing.T) {
	for name, c := range map[string]struct{ migration, repair string }{
		"a lock":             {"BEGIN; LOCK users", "COMMIT"},
		"a missing column":   {"ALTER TABLE users RENAME disabled TO off", "ALTER TABLE users RENAME off TO disabled"},
		"row-level security": {"ALTER TABLE users ENABLE ROW LEVEL SECURITY", "CREATE POLICY open ON users USING (true)"},
	} {
		f := newFollower(t, shopTables, shopFile)
		migrator := pgtest.Connect(t, f.database.OwnerURL)
		harness.Must(migrator.Exec(t.Context(), c.migration))
		retry := func() (isVerified bool, err error) {
			before := postgres.RetryNow(f.DB)
			err = report(t, f.DB).Err
			return !postgres.RetryNow(f.DB).Equal(before), err
		}
		for i := range 6 {
			if isVerified, err := retry(); err == nil || (isVerified && i > 2) {
				t.Errorf("%s, attempt %d: got the error %v and a verification: %v; want an error, and at most three verifications", name, i, err, isVerified)
			}
		}
		harness.Must(migrator.Exec(t.Context(), c.repair))
		if _, err := retry(); err != nil {
			t.Errorf("%s: got %v after the repair, want no error", name, err)
		}
	}
}
