//go:build external

package postgres_test

import (
	"testing"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

const accountTables = `
	CREATE TABLE accounts (id text PRIMARY KEY, team integer, "o""dd" json, last_login integer, note text) PARTITION BY HASH (id);
	CREATE TABLE part (note text, last_login integer, "o""dd" json, team integer, id text NOT NULL);
	ALTER TABLE accounts ATTACH PARTITION part FOR VALUES WITH (MODULUS 1, REMAINDER 0);
	CREATE VIEW active AS SELECT id, team FROM accounts WHERE "o""dd" IS NULL; GRANT SELECT ON active, part TO PUBLIC;
	INSERT INTO accounts VALUES ('ann', 1)`

func TestTriggers_MarkOnlyUpdatesOfColumnsThatAQueryReads(t *testing.T) {
	const keyed = "accounts: {subject: id}"
	for _, c := range []struct{ query, tables, read, unread string }{
		{"SELECT team AS object, id AS subject FROM active", keyed, "@ann", ""},
		{"SELECT team AS object, lower(id) AS subject FROM active", "accounts: all", "all", ""},
		{`SELECT team AS object, id AS subject FROM part WHERE "o""dd" IS NULL`, keyed, "@ann", ""},
		{"SELECT to_jsonb(a)->>'team' AS object, id AS subject FROM accounts a", keyed, "@ann", "@ann"},
		{"SELECT xmin::text AS object, id AS subject FROM accounts", keyed, "@ann", "@ann"},
	} {
		f := newFollower(t, accountTables, fileOf(c.query, c.tables))
		for _, change := range []string{"team = 2", "team = NULL", `"o""dd" = '{}'`} {
			f.app("UPDATE accounts SET " + change)
			f.wantMarks(c.query+", "+change, c.read)
		}
		f.app("UPDATE accounts SET last_login = 1, team = team")
		f.wantMarks(c.query+", after a login", c.unread)
	}
}

func TestTriggers_AreDoubtedIfTheQueryReadsAnotherColumn(t *testing.T) {
	f := newFollower(t, accountTables, fileOf("SELECT team AS object, id AS subject FROM active", "accounts: {subject: id}"))
	for _, c := range []struct{ condition, want string }{{"note IS NULL", "the column note of accounts"}, {"accounts::text <> ''", "whole rows"}} {
		f.database.Exec(t, "CREATE OR REPLACE VIEW active AS SELECT id, team FROM accounts WHERE "+c.condition)
		wantErrorText(t, c.condition, report(t, f.DB).TriggerErr, c.want)
		installSync(t, f.database, f.file)
		f.wantMarks("after the installation", "all")
		harness.NoError(t, report(t, f.DB).Doubt())
		f.app("UPDATE accounts SET note = concat(note, 'x')")
		f.wantMarks(c.condition, "@ann")
	}
}

// An update that the old function has skipped would otherwise commit after the follower's comparison, and never reach pemba.
func TestInstallSQL_WaitsForOpenWritesOnlyIfTheComparedColumnsChange(t *testing.T) {
	const query, tables = "SELECT team AS object, id AS subject FROM accounts", "accounts: {subject: id}"
	d := pgtest.Shared(t).NewDatabase(t)
	d.Exec(t, accountTables+"; GRANT UPDATE ON part TO PUBLIC")
	install := func(query string) error {
		_, err := pgtest.TryQuery(t.Context(), d.OwnerURL, "SET lock_timeout = '200ms';"+postgres.InstallSQL(parse(t, fileOf(query, tables)), d.FollowerRole))
		return err
	}
	installSync(t, d, parse(t, fileOf(query, tables)))
	app := pgtest.Connect(t, d.AppURL)
	harness.Must(app.Exec(t.Context(), "BEGIN; UPDATE part SET note = 'suspended'"))
	harness.NoError(t, install(query))
	wantErrorText(t, "with another column", install(query+" WHERE note IS NULL"), "lock timeout")
	harness.Must(app.Exec(t.Context(), "COMMIT"))
	installSync(t, d, parse(t, fileOf(query+" WHERE note IS NULL", tables)))
}

func TestTriggers_SurviveMigrationsOfAComparedColumn(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	app := pgtest.Connect(t, f.database.AppURL)
	for _, step := range []struct{ migration, update string }{
		{"SELECT", "disabled = true"},
		{"ALTER TABLE users ALTER disabled DROP DEFAULT, ALTER disabled TYPE text", "disabled = 'no'"},
		{"ALTER TABLE users RENAME disabled TO locked", "locked = 'yes'"},
	} {
		f.database.Exec(t, step.migration+"; DELETE FROM pemba_shop.marks")
		harness.Must(app.Exec(t.Context(), "UPDATE users SET "+step.update+" WHERE id = 'ann'"))
		if got := f.database.Query(t, "SELECT key FROM pemba_shop.marks"); got != "ann" {
			t.Errorf("after %s: got the marks %q, want ann", step.migration, got)
		}
	}
}

// An open connection has cached the trigger's expressions, which still refer to the dropped type.
func TestTriggers_SurviveTheReplacementOfAnEnum(t *testing.T) {
	for _, key := range []string{"{object: doc}", "{subject: who}", "all"} {
		d := pgtest.Shared(t).NewDatabase(t)
		d.Exec(t, `CREATE TYPE person AS ENUM ('ann', 'bob', 'eve'); CREATE TABLE roles (doc int, who person);
			INSERT INTO roles VALUES (1, 'eve'); GRANT ALL ON roles TO PUBLIC`)
		file := parse(t, fileOf("SELECT doc AS object, who AS subject FROM roles", "roles: "+key))
		installSync(t, d, file)
		marks := "pemba_" + file.Name + ".marks"
		app := pgtest.Connect(t, d.AppURL)
		harness.Must(app.Exec(t.Context(), "UPDATE roles SET who = 'ann'"))
		d.Exec(t, `CREATE TYPE staff AS ENUM ('ann', 'bob'); ALTER TABLE roles ALTER who TYPE staff USING who::text::staff;
			DROP TYPE person; DELETE FROM `+marks)
		_, err := app.Exec(t.Context(), "UPDATE roles SET who = 'bob'")
		if got := d.Query(t, "SELECT count(*) FROM "+marks); err != nil || got == "0" {
			t.Errorf("with the key %s: got %v and %s marks, want a marked update", key, err, got)
		}
	}
}

func TestInstallSQL_RunsNoStatementOfAQuery(t *testing.T) {
	d := pgtest.Shared(t).NewDatabase(t)
	d.Exec(t, shopTables)
	installSync(t, d, parse(t, fileOf("SELECT 1) q; DELETE FROM users; SELECT FROM (SELECT 1", "users: all")))
	if got := d.Query(t, "SELECT count(*) FROM users"); got != "2" {
		t.Errorf("got %s users after the installation, want 2", got)
	}
}
