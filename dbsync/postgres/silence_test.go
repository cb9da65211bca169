//go:build external

package postgres_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// openAt installs the shop's sync on the shared server, and returns a DB that connects through the given addresses.
func openAt(t *testing.T, addrs ...string) (*postgres.DB, *pgtest.Database) {
	t.Helper()
	d := pgtest.Shared(t).NewDatabase(t)
	d.Exec(t, shopTables)

	file := parse(t, shopFile)
	installSync(t, d, file)
	return open(t, d.At(addrs...).FollowerURL+"&connect_timeout=10", file), d
}

const offerLease = "UPDATE pemba_shop.lease SET holder = 'other', is_offered = true, renewed = now(), expires = now() + '1 hour'"

// takeLease runs the queries of a follower up to the moment at which it leads.
func takeLease(ctx context.Context, db *postgres.DB) error {
	if _, err := db.Source(ctx); err != nil {
		return err
	}
	if _, err := db.Load(ctx); err != nil {
		return err
	}
	return db.Lead(ctx, time.Second, func() {}, func(context.Context) error { return nil })
}

func TestDB_GivesUpASilentQueryBeforeItLeads(t *testing.T) {
	t.Parallel()
	for _, query := range []string{"has_function_privilege", "system_identifier", "default_transaction_isolation", "REPEATABLE READ", "EXPLAIN"} {
		t.Run(query, func(t *testing.T) {
			proxy := pgtest.NewProxy(t, pgtest.Shared(t).Addr())
			db, d := openAt(t, proxy.Addr())
			d.Exec(t, offerLease)
			postgres.SetStallTimeout(db, time.Second)

			ctx := harness.Context(t)
			silenced := proxy.Intercept(ctx, query)
			harness.Eventually(t, "the lease", func() bool { return takeLease(ctx, db) == nil })
			if len(silenced) == 0 {
				t.Error("got no such query, want one that gets no response")
			}
		})
	}
}

func TestDB_LeavesASilentServerAfterOneTimeout(t *testing.T) {
	t.Parallel()
	proxy := pgtest.NewProxy(t, pgtest.Shared(t).Addr())
	db, _ := openAt(t, proxy.Addr())
	postgres.SetStallTimeout(db, time.Hour)
	ctx := harness.Context(t)
	harness.NoError(t, takeLease(ctx, db))

	proxy.Block()
	proxy.Unblock()
	err := db.Lead(ctx, time.Hour, func() {}, func(context.Context) error { return nil })
	wantErrorText(t, "Lead", err, "has not confirmed a commit")

	harness.NoError(t, takeLease(ctx, db))
}

func TestDB_MayConnectForLongerThanAQueryMayRun(t *testing.T) {
	t.Parallel()
	dead := pgtest.NewProxy(t, pgtest.Shared(t).Addr())
	dead.Block()
	db, _ := openAt(t, dead.Addr(), pgtest.Shared(t).Addr())
	postgres.SetStallTimeout(db, 9*time.Second)

	harness.NoError(t, takeLease(harness.Context(t), db))
}

func TestLoad_CanBeRetriedUntilALongInstallationEnds(t *testing.T) {
	t.Parallel()
	db, d := openAt(t, pgtest.Shared(t).Addr())
	migration := pgtest.Connect(t, d.OwnerURL)
	harness.Must(migration.Exec(t.Context(), "BEGIN; LOCK pemba_shop.marks;"+postgres.InstallSQL(parse(t, shopFile), d.FollowerRole)))

	postgres.SetStallTimeout(db, 100*time.Millisecond)
	_, err := db.Load(harness.Context(t))
	wantErrorText(t, "Load", err, "has not responded")
	if errors.As(err, new(*postgres.SetupError)) {
		t.Errorf("got the SetupError %v, want an error after which a follower retries", err)
	}

	harness.Must(migration.Exec(t.Context(), "COMMIT"))
	postgres.SetStallTimeout(db, time.Hour)
	harness.NoError(t, takeLease(harness.Context(t), db))
}

func TestLead_AcceptsAnOfferAfterALongVerification(t *testing.T) {
	t.Parallel()
	link := faultproxy.Start(t, pgtest.Shared(t).Addr())
	db, d := openAt(t, link.Addr())
	ctx := harness.Context(t)
	harness.NoError(t, takeLease(ctx, db))

	const timeout = 10 * time.Second
	postgres.SetStallTimeout(db, timeout)
	d.Exec(t, offerLease)
	link.Delay(timeout / 20)

	start := time.Now()
	waiting := func() { t.Fatal("got a declined offer, want the lease") }
	harness.NoError(t, db.Lead(ctx, time.Hour, waiting, func(context.Context) error { return nil }))
	if took := time.Since(start); took < timeout {
		t.Errorf("got the lease after %v, want a verification that takes longer than %v", took, timeout)
	}
}
