//go:build external

package postgres_test

import (
	"testing"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

func TestRound_DeletesOnlyTheMarksOfItsSnapshot(t *testing.T) {
	for _, route := range []string{"direct", "PgBouncer"} {
		t.Run(route, func(t *testing.T) {
			d := pgtest.Shared(t).NewDatabase(t)
			d.Exec(t, shopTables+"ALTER DATABASE "+d.Name+" SET default_transaction_isolation = serializable")
			if route == "PgBouncer" {
				d = d.ThroughPgBouncer(t)
			}
			f := startFollower(t, d, parse(t, shopFile))
			long := pgtest.Connect(t, d.AppURL)
			_, err := long.Exec(t.Context(), "BEGIN; SAVEPOINT s; INSERT INTO memberships VALUES (1, 'ann')")
			harness.NoError(t, err)
			if f.hasWork() {
				t.Error("got work before any commit")
			}
			f.app("INSERT INTO memberships VALUES (2, 'ann')")
			if !f.hasWork() {
				t.Error("got no work after a commit")
			}

			round := f.begin()
			_, err = long.Exec(t.Context(), "COMMIT")
			harness.NoError(t, err)
			f.app("INSERT INTO memberships VALUES (2, 'bob')")
			if got := pairs(t, round.Snapshot, round.Marks[members]); got != "2@ann" {
				t.Errorf("got the rows %q, want 2@ann", got)
			}
			f.finish(round, postgres.Outcome{})
			f.wantMarks("after the commits during a round", "1 2")
			f.wantMarks("without changes", "")
			if got := d.Query(t, "SELECT count(*) FROM pemba_shop.marks"); got != "0" {
				t.Errorf("got %s marks at the end, want 0", got)
			}
		})
	}
}

func TestRound_KeepsMarksWithoutCausingWork(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	f.app("INSERT INTO memberships VALUES (1, 'ann'), (2, 'ann')")
	keep := func(keys postgres.Keys) {
		f.finish(f.begin(), postgres.Outcome{Keep: map[tuple.Shape]postgres.Keys{members: keys}})
	}
	keep(postgres.Keys{Objects: []string{"1"}, Subjects: []string{`a'"\$,{}`, "NULL", ""}})
	if f.hasWork() {
		t.Error("got work from kept marks")
	}
	f.app("INSERT INTO memberships VALUES (3, 'ann')")
	f.register()
	f.wantMarks("with kept marks", `1 3 @ @NULL @a'"\$,{}`)
}

func TestRound_IsFenced(t *testing.T) {
	for name, interfere := range map[string]func(*follower){
		"by another follower":  func(f *follower) { f.resign(); startFollower(f.t, f.database, f.file) },
		"by an older sequence": func(f *follower) { f.database.Exec(f.t, "UPDATE pemba_shop.state SET sequence = 0") },
		"by another destination": func(f *follower) {
			harness.NoError(f.t, open(f.t, f.database.FollowerURL, f.file).Bind(f.t.Context(), "there"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFollower(t, shopTables, shopFile)
			f.wantMarks("at the start", "")
			f.app("INSERT INTO memberships VALUES (1, 'ann')")
			round := f.begin()
			round.Close()
			interfere(f)
			wantError(t, "Finish", round.Finish(t.Context(), postgres.Outcome{Fence: f.fence.Next(), Token: "late"}), postgres.ErrFenced)
			if got := f.database.Query(t, "SELECT count(*) FROM pemba_shop.marks, pemba_shop.state WHERE token IS DISTINCT FROM 'late'"); got != "1" {
				t.Errorf("got %s marks without the late token, want 1", got)
			}
			_, err := f.Begin(t.Context())
			wantError(t, "Begin", err, postgres.ErrFenced)
			_, _, err = f.HasWork(t.Context())
			wantError(t, "HasWork", err, postgres.ErrFenced)
			f.resign()
			wantError(t, "Register without the lease", f.Register(t.Context(), "here", f.fence), postgres.ErrFenced)
		})
	}
}

func TestRound_DeletesMarksThatWereLoadedFromADump(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	f.wantMarks("at the start", "")
	f.app("INSERT INTO memberships VALUES (1, 'ann'), (2, 'ann')")
	f.database.Exec(t, "UPDATE pemba_shop.marks SET xid = CASE key WHEN '1' THEN '3' ELSE '9000000000' END::xid8")
	f.register()
	f.wantMarks("after the restore", "1 2")
	f.wantMarks("in the next round", "")
}

func TestRound_TurnsTooManyMarksIntoAll(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	f.database.Exec(t, "INSERT INTO pemba_shop.marks (source, key) SELECT 'users(id)', i FROM generate_series(0, 100000) i")
	f.wantMarks("with many keys", "all")
	f.database.Exec(t, "INSERT INTO pemba_shop.marks (source, key) SELECT 'users(id)', i || repeat('x', 1 << 20) FROM generate_series(1, 17) i")
	f.wantMarks("with long keys", "all")
}

func TestRound_NoticesThatTheMarksWereTruncated(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	f.database.Exec(t, "DELETE FROM users; TRUNCATE pemba_shop.marks")
	_, err := f.Begin(t.Context())
	wantError(t, "Begin", err, postgres.ErrChanged)
	f.register()
	f.wantMarks("after the next registration", "")
}
