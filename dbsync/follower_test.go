//go:build external && unix

package dbsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/testserver"
)

const shopFile = `name: shop
relations:
  doc#viewer@user:
    query: SELECT doc AS object, who AS subject, expires FROM viewers
    tables:
      viewers: {object: doc}
  doc#banned@user:
    query: SELECT doc AS object, who AS subject, caveat, context FROM bans
    tables:
      bans: {subject: who}
`

const shopTables = `CREATE TABLE viewers (doc text, who text, expires timestamptz); CREATE INDEX ON viewers (doc);
	CREATE TABLE bans (doc text, who text, caveat text, context jsonb); CREATE INDEX ON bans (who);`

// A shop is a node and a database with the sync of shopFile.
type shop struct {
	t    *testing.T
	node *testserver.Node
	c    *client.Client
	db   *pgtest.Database
	file *syncfile.File
}

func newShop(t *testing.T) *shop {
	t.Helper()
	t.Parallel()
	s := &shop{t: t, node: testserver.Open(t), file: harness.Must(syncfile.Parse("sync.yaml", []byte(shopFile)))}
	s.c = serve(t, s.node)
	s.db = s.newDatabase()
	return s
}

func (s *shop) newDatabase() *pgtest.Database {
	db := pgtest.Shared(s.t).NewDatabase(s.t)
	db.Exec(s.t, shopTables)
	db.Exec(s.t, postgres.InstallSQL(s.file, db.FollowerRole))
	return db
}

func (s *shop) exec(statements string) {
	s.t.Helper()
	s.db.Exec(s.t, statements)
}

func (s *shop) newFollower(config FollowerConfig) *Follower {
	// No lease ends because the machine is slow.
	config.File, config.Takeover = s.file, time.Minute
	config.Database = cmp.Or(config.Database, pgconnect.Config{URL: s.db.FollowerURL})
	config.Log = slog.New(slog.NewTextHandler(s.t.Output(), nil))
	return NewFollower(s.c, config)
}

// follow runs a follower until stop is called or the test ends. It returns after the first round.
func (s *shop) follow(config FollowerConfig) (f *Follower, stop func()) {
	s.t.Helper()
	f = s.newFollower(config)
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := f.Run(ctx); err != nil {
			s.t.Errorf("the follower failed: %v", err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
		// On a busy machine, the follower may not have had the time to give up its lease.
		s.exec("UPDATE pemba.leases SET holder = NULL")
	}
	s.t.Cleanup(stop)
	harness.Eventually(s.t, "the first round", func() bool { return f.Status().Rounds > 0 })
	return f, stop
}

// await waits until the tenant has exactly the given tuples.
func (s *shop) await(want ...string) {
	s.t.Helper()
	want = slices.Sorted(slices.Values(want))
	harness.Eventually(s.t, fmt.Sprintf("the tuples %.300s", fmt.Sprint(want)), func() bool { return slices.Equal(stored(s.t, s.c), want) })
}

func (s *shop) awaitHold(f *Follower, want Hold) {
	s.t.Helper()
	harness.Eventually(s.t, fmt.Sprintf("the hold %q", want), func() bool { return f.Status().Hold == want })
}

func (s *shop) token() (string, error) {
	return pgtest.TryQuery(s.t.Context(), s.db.AppURL, "SELECT pemba.token('60s')")
}

func (s *shop) wantNoToken(h Hold) {
	s.t.Helper()
	if token, err := s.token(); !strings.Contains(fmt.Sprint(err), h.String()) {
		s.t.Errorf("got the token %q, %v; want an error with %q", token, err, h)
	}
}

func (s *shop) wantNoDifference() {
	s.t.Helper()
	comparison, err := CompareDatabase(s.t.Context(), s.c, s.file, pgconnect.Config{URL: s.db.FollowerURL})
	harness.NoError(s.t, err)
	wantLines(s.t, "differences", comparison.Differences)
}

func TestFollower_WritesATransactionAtOnce(t *testing.T) {
	s := newShop(t)
	touch(t, s.c, "doc:a#viewer@user:surplus")
	s.exec(`INSERT INTO viewers VALUES ('a', 'ann', '2200-01-01 00:00:00.000001+00'), ('a', 'bob', 'infinity'), ('a', 'old', '2001-01-01');
		INSERT INTO bans VALUES ('a', 'eve', 'limit', '{"n": 1.0, "max": 2}')`)
	s.follow(FollowerConfig{})
	wantStored(t, s.c, "doc:a#viewer@user:ann[expiration:2200-01-01T00:00:00.000001Z]", "doc:a#viewer@user:bob[expiration:9999-12-31T23:59:59Z]",
		`doc:a#banned@user:eve[limit:{"max":2,"n":1.0}]`)
	s.wantNoDifference()

	before := harness.Must(s.token())
	s.exec(`INSERT INTO viewers SELECT md5(i::text), repeat('x', 64) FROM generate_series(1, 9999) i; DELETE FROM bans`)
	after := harness.Must(s.token())
	changes := 0
	for part, err := range s.c.ReadChanges(t.Context(), client.ReadChangesRequest{From: before, To: after}) {
		harness.NoError(t, err)
		changes += len(part.Differences)
	}
	syncs, _, err := s.c.ListSyncs(t.Context(), "")
	harness.NoError(t, err)
	if writes := syncs[0].Fence.Sequence; changes != bulk.MaxBatchSize || writes != 2 {
		t.Errorf("got %d changes between the tokens and %d writes in all, want %d and 2", changes, writes, bulk.MaxBatchSize)
	}
	s.wantNoDifference()
}

func TestFollower_HoldsBackGrantsWhileABanIsBad(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO viewers VALUES ('a', 'ann'), ('a', 'a b'); INSERT INTO bans VALUES ('a', 'eve'), ('a', 'old'), ('a', 'a b')`)
	f, _ := s.follow(FollowerConfig{})
	if got := f.Status(); got.Hold != 0 || got.BadRows != 2 {
		t.Errorf("got %+v, want 2 skipped rows and no hold", got)
	}
	s.exec(`UPDATE bans SET caveat = 'unknown' WHERE who = 'eve'; INSERT INTO viewers VALUES ('b', 'eve')`)
	s.wantNoToken(HoldBadRows)
	s.exec(`DELETE FROM viewers WHERE who = 'ann'; UPDATE bans SET who = 'new' WHERE who = 'old'`)
	s.wantNoToken(HoldBadRows)
	wantStored(t, s.c, "doc:a#banned@user:eve", "doc:a#banned@user:old", "doc:a#banned@user:new")

	s.exec(`UPDATE bans SET caveat = 'limit' WHERE who = 'eve'`)
	s.awaitHold(f, 0)
	wantStored(t, s.c, "doc:a#banned@user:eve[limit]", "doc:a#banned@user:new", "doc:b#viewer@user:eve")
	harness.Must(s.token())
}

func TestFollower_NeedsMaxDeleteOnlyForUnmarkedDeletions(t *testing.T) {
	s := newShop(t)
	unmarked := numbered("doc:%d#viewer@user:ann", 101)
	touch(t, s.c, slices.Concat(unmarked, numbered("doc:a#banned@user:%d", 200), []string{"doc:a#viewer@user:old"})...)
	s.exec(`INSERT INTO viewers VALUES ('a', 'new'); INSERT INTO bans SELECT 'a', i FROM generate_series(1, 200) i; DELETE FROM bans`)
	_, stop := s.follow(FollowerConfig{MaxDelete: 100})
	s.exec(`INSERT INTO bans VALUES ('a', 'eve')`)
	s.wantNoToken(HoldMaxDelete)
	wantStored(t, s.c, slices.Concat(unmarked, numbered("doc:a#banned@user:%d", 200), []string{"doc:a#banned@user:eve"})...)

	// The 200 bans were held back with their marks, so they still do not count.
	stop()
	s.follow(FollowerConfig{MaxDelete: 101})
	wantStored(t, s.c, "doc:a#viewer@user:new", "doc:a#banned@user:eve")
}

func TestFollower_TakesNoMarkOfAWholeRelationForAConfirmation(t *testing.T) {
	s := newShop(t)
	bans := numbered("doc:a#banned@user:%d", 200)
	touch(t, s.c, bans...)
	_, stop := s.follow(FollowerConfig{})
	s.exec(`TRUNCATE bans`)
	s.wantNoToken(HoldMaxDelete)

	stop()
	s.exec(`TRUNCATE bans; INSERT INTO bans VALUES ('a', 'eve')`)
	_, stop = s.follow(FollowerConfig{})
	s.wantNoToken(HoldMaxDelete)
	wantStored(t, s.c, append(bans, "doc:a#banned@user:eve")...)

	stop()
	s.follow(FollowerConfig{MaxDelete: 200})
	wantStored(t, s.c, "doc:a#banned@user:eve")
}

func TestFollower_HoldsDeletionsBeyondAQueryThatFails(t *testing.T) {
	s := newShop(t)
	s.exec(`ALTER TABLE bans ADD level text DEFAULT '1'`)
	s.file = harness.Must(syncfile.Parse("sync.yaml", []byte(strings.Replace(shopFile, "FROM bans", "FROM bans WHERE level::int > 0", 1))))
	bans := numbered("doc:a#banned@user:%d", 200)
	touch(t, s.c, bans...)
	_, stop := s.follow(FollowerConfig{})
	s.wantNoToken(HoldMaxDelete)

	stop()
	s.exec(`INSERT INTO bans (doc, who, level) VALUES ('b', 'eve', 'x')`)
	_, stop = s.follow(FollowerConfig{})
	s.wantNoToken(HoldSetup)

	stop()
	s.exec(`TRUNCATE bans`)
	s.follow(FollowerConfig{})
	s.wantNoToken(HoldMaxDelete)
	wantStored(t, s.c, bans...)
}

func TestFollower_CountsNoDeletionOfATruncatedTable(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO bans SELECT 'a', i FROM generate_series(1, 200) i`)
	_, stop := s.follow(FollowerConfig{})
	stop()
	s.exec(`TRUNCATE bans`)
	s.follow(FollowerConfig{})
	wantStored(t, s.c)
}

func TestFollower_RevokesWhileTheTenantIsFull(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO viewers VALUES ('a', 'ann'), ('a', 'bob')`)
	f, _ := s.follow(FollowerConfig{CompareEvery: 200 * time.Millisecond})
	s.node.LimitSize(128 << 10)
	s.exec(`DELETE FROM viewers WHERE who = 'ann'; INSERT INTO viewers SELECT i, 'ann' FROM generate_series(1, 3000) i; INSERT INTO bans VALUES ('a', 'eve')`)
	s.wantNoToken(HoldRefusedGrants)
	wantStored(t, s.c, "doc:a#viewer@user:bob", "doc:a#banned@user:eve")

	// These bans exceed the reserve.
	s.exec(`DELETE FROM viewers WHERE who = 'bob'; INSERT INTO bans SELECT i, repeat('x', 500) || i FROM generate_series(1, 3000) i`)
	s.wantNoToken(HoldRefusedGrants | HoldRefusedBans)
	wantStored(t, s.c, "doc:a#banned@user:eve")
	s.node.LimitSize(authz.NoLimit)
	s.awaitHold(f, 0)
	s.wantNoDifference()
}

func TestFollower_RevokesWhileATriggerIsMissing(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO viewers VALUES ('a', 'ann')`)
	f, _ := s.follow(FollowerConfig{})
	s.exec(`ALTER TABLE bans DISABLE TRIGGER USER; INSERT INTO bans VALUES ('b', 'eve'); INSERT INTO viewers VALUES ('b', 'eve')`)
	s.awaitHold(f, HoldSetup)
	s.exec(`DELETE FROM viewers WHERE who = 'ann'`)
	s.await("doc:b#banned@user:eve")
	s.db.Exec(t, postgres.InstallSQL(s.file, s.db.FollowerRole))
	s.await("doc:b#banned@user:eve", "doc:b#viewer@user:eve")
}

func TestFollower_RevokesWhileAQueryFailsForOneRow(t *testing.T) {
	s := newShop(t)
	s.exec(`ALTER TABLE viewers ADD level text DEFAULT '1'; INSERT INTO viewers SELECT chr(i), 'ann' FROM generate_series(97, 101) i`)
	s.file = harness.Must(syncfile.Parse("sync.yaml", []byte(strings.Replace(shopFile, "FROM viewers", "FROM viewers WHERE level::int > 0", 1))))
	_, stop := s.follow(FollowerConfig{})
	s.exec(`UPDATE viewers SET level = CASE doc WHEN 'b' THEN 'x' ELSE '0' END WHERE doc <= 'c';
		INSERT INTO viewers VALUES ('f', 'eve'); INSERT INTO bans VALUES ('f', 'eve')`)
	s.wantNoToken(HoldSetup)
	wantStored(t, s.c, "doc:b#viewer@user:ann", "doc:d#viewer@user:ann", "doc:e#viewer@user:ann", "doc:f#banned@user:eve")

	// The whole comparison of a successor fails, too.
	stop()
	s.exec(`DELETE FROM viewers WHERE doc = 'd'`)
	f, _ := s.follow(FollowerConfig{CompareEvery: 200 * time.Millisecond})
	s.wantNoToken(HoldSetup)
	wantStored(t, s.c, "doc:b#viewer@user:ann", "doc:e#viewer@user:ann", "doc:f#banned@user:eve")

	s.exec(`UPDATE viewers SET level = '0' WHERE doc = 'b'`)
	s.awaitHold(f, 0)
	wantStored(t, s.c, "doc:e#viewer@user:ann", "doc:f#viewer@user:eve", "doc:f#banned@user:eve")
}

func TestFollower_RepairsAndCountsDrift(t *testing.T) {
	s := newShop(t)
	touch(t, s.c, "doc:a#viewer@user:surplus")
	f, _ := s.follow(FollowerConfig{CompareEvery: 50 * time.Millisecond})
	s.exec(`INSERT INTO viewers VALUES ('b', 'marked')`)
	s.exec(`INSERT INTO bans VALUES ('a', 'eve'); DELETE FROM pemba.marks WHERE key = 'eve'`)
	s.await("doc:a#banned@user:eve", "doc:b#viewer@user:marked")
	if got := f.Status().Drift; got != 1 {
		t.Errorf("got a drift of %d tuples, want 1", got)
	}
}

func TestFollower_UsesTheLatestSchema(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO viewers VALUES ('a b', 'ann')`)
	f, _ := s.follow(FollowerConfig{})
	s.node.WriteSchema(strings.Replace(testSchema, "viewer + guest - banned", "guest - viewer - banned", 1))
	s.awaitHold(f, HoldBadRows)
}

func TestFollower_WaitsWhileItIsReleased(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO viewers VALUES ('a', 'ann')`)
	f, _ := s.follow(FollowerConfig{})
	harness.NoError(t, s.c.ReleaseSync(t.Context(), "", "shop"))
	harness.Eventually(t, "the release", func() bool { return f.Status().State == StateReleased })
	touch(t, s.c, "doc:a#viewer@user:manual")
	s.exec(`INSERT INTO viewers VALUES ('b', 'bob')`)
	harness.NoError(t, s.c.ResumeSync(t.Context(), "", "shop"))
	s.await("doc:a#viewer@user:ann", "doc:b#viewer@user:bob")
	if got := f.Status().Errors; got != 0 {
		t.Errorf("got %d errors, want none", got)
	}
}

func TestFollower_NeedsAFlagForAnotherDatabase(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO bans VALUES ('a', 'eve')`)
	_, stop := s.follow(FollowerConfig{})
	stop()
	s.db = s.newDatabase()
	if err := s.newFollower(FollowerConfig{}).Run(harness.Context(t)); !strings.Contains(fmt.Sprint(err), "--allow-new-database") {
		t.Errorf("got %v, want an error that names the flag", err)
	}
	wantStored(t, s.c, "doc:a#banned@user:eve")
	s.follow(FollowerConfig{AllowNewDatabase: true})
	wantStored(t, s.c)
}

func TestFollower_TakesANewURLAfterAFailure(t *testing.T) {
	s := newShop(t)
	s.exec(`INSERT INTO bans VALUES ('a', 'eve')`)
	urlFile := filepath.Join(t.TempDir(), "url")
	harness.NoError(t, os.WriteFile(urlFile, []byte("postgres://nobody@127.0.0.1:1/none"), 0o600))
	f := s.newFollower(FollowerConfig{Database: pgconnect.Config{File: urlFile}})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		if err := f.Run(ctx); err != nil {
			t.Errorf("the follower failed: %v", err)
		}
	})
	harness.Eventually(t, "the first attempt fails", func() bool { return f.Status().State == StateFailing })
	harness.NoError(t, os.WriteFile(urlFile, []byte(s.db.FollowerURL), 0o600))
	s.await("doc:a#banned@user:eve")
}

func TestFollower_RefusesAWrongSetupAtTheStart(t *testing.T) {
	s := newShop(t)
	s.exec(`ALTER TABLE bans DISABLE TRIGGER USER`)
	if err := s.newFollower(FollowerConfig{}).Run(harness.Context(t)); !strings.Contains(fmt.Sprint(err), "pemba sync sql") {
		t.Errorf("without a trigger: got %v, want an error that names the command", err)
	}
	s.node.WriteSchema(strings.ReplaceAll(testSchema, "banned", "blocked"))
	if err := s.newFollower(FollowerConfig{}).Run(harness.Context(t)); !strings.Contains(fmt.Sprint(err), "is not a relation of doc") {
		t.Errorf("without a relation: got %v, want an error that says so", err)
	}
}

// The second statement leaves nothing to write, so only the round's own question can reveal the successor.
func TestSession_FinishesNoRoundAfterAnotherRegistration(t *testing.T) {
	s := newShop(t)
	f := s.newFollower(FollowerConfig{})
	db := harness.Must(postgres.New(pgconnect.Config{URL: s.db.FollowerURL}, s.file))
	defer db.Close()
	for _, statement := range []string{`INSERT INTO viewers VALUES ('a', 'ann')`, `DELETE FROM viewers`} {
		old := &session{follower: f, db: db}
		harness.NoError(t, f.verify(t.Context(), old))
		err := db.Lead(t.Context(), time.Minute, func() {}, func(ctx context.Context) error {
			old.fence = harness.Must(f.register(ctx, db))
			harness.NoError(t, db.Register(ctx, old.fence))
			harness.Must(f.register(ctx, db))
			s.exec(statement)
			return old.round(ctx, true)
		})
		if !errors.Is(err, errFenced) {
			t.Errorf("%s: got %v, want %v", statement, err, errFenced)
		}
		wantStored(t, s.c)
		if got := s.db.Query(t, "SELECT count(*) > 0 FROM pemba.marks"); got != "t" {
			t.Errorf("%s: the marks were deleted", statement)
		}
	}
}
