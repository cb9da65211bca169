//go:build external

package postgres_test

import (
	"cmp"
	"errors"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

const verifiedTables = `
	CREATE EXTENSION citext;
	CREATE DOMAIN user_id AS bigint;
	CREATE TABLE u (id bigint PRIMARY KEY, boss bigint, email text, login citext, nick text COLLATE nocase, code char(3), at timestamptz, ok boolean);
	CREATE TABLE m (t integer, u integer, PRIMARY KEY (t, u));
	CREATE INDEX ON m (u);
	CREATE TABLE bans (u user_id PRIMARY KEY);
	CREATE TABLE bare (t uuid, u varchar(9) COLLATE "C");
	CREATE SCHEMA "A b";
	CREATE TABLE "A b"."order" ("user" text PRIMARY KEY, "T ""x" text UNIQUE);
	CREATE TABLE parts (t integer PRIMARY KEY, u integer) PARTITION BY RANGE (t);
	CREATE TABLE parts1 PARTITION OF parts FOR VALUES FROM (0) TO (10);
	CREATE TABLE parts2 PARTITION OF parts DEFAULT;
	CREATE TABLE parent (t integer PRIMARY KEY, u integer);
	CREATE TABLE child (PRIMARY KEY (t)) INHERITS (parent);
	CREATE TABLE secret (t integer, u integer);
	ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
	CREATE TABLE open (t integer PRIMARY KEY, u integer);
	ALTER TABLE open ENABLE ROW LEVEL SECURITY;
	CREATE POLICY everything ON open USING (true);
	CREATE VIEW owners_view AS SELECT * FROM secret;
	CREATE VIEW active AS SELECT m.t, m.u FROM m JOIN u ON u.id = m.u WHERE ok;
	CREATE MATERIALIZED VIEW frozen AS SELECT * FROM m;
	CREATE SEQUENCE counter;
	CREATE FUNCTION inlined() RETURNS SETOF m LANGUAGE sql STABLE AS 'SELECT * FROM m';
	CREATE FUNCTION folded() RETURNS integer LANGUAGE sql IMMUTABLE AS 'SELECT max(t) FROM m';
	CREATE FUNCTION near(integer, integer) RETURNS boolean LANGUAGE sql AS 'SELECT true';
	CREATE OPERATOR ~~~ (function = near, leftarg = integer, rightarg = integer);
	CREATE AGGREGATE total(integer) (sfunc = int4pl, stype = integer);
	CREATE VIEW calling AS SELECT * FROM m WHERE t = folded();
	GRANT USAGE ON SCHEMA "A b" TO PUBLIC;`

// looseCollation changes the catalog, because some builds of PostgreSQL lack ICU. No test compares values with it.
const looseCollation = `CREATE COLLATION nocase FROM "C"; UPDATE pg_collation SET collisdeterministic = false WHERE collname = 'nocase'`

const foreignTables = `
	CREATE FOREIGN DATA WRAPPER nothing;
	CREATE SERVER nowhere FOREIGN DATA WRAPPER nothing;
	CREATE FOREIGN TABLE remote (t integer, u integer) SERVER nowhere;
	CREATE TABLE mixed (t integer, u integer) PARTITION BY LIST (t);
	CREATE FOREIGN TABLE mixed1 PARTITION OF mixed FOR VALUES IN (1) SERVER nowhere;
	GRANT SELECT ON ALL TABLES IN SCHEMA public, "A b" TO PUBLIC;
	CREATE VIEW private AS SELECT * FROM m;`

func TestVerify_AcceptsOnlyQueriesWhoseChangesAreMarked(t *testing.T) {
	d := pgtest.Shared(t).NewDatabase(t)
	pgtest.Query(t, d.SuperuserURL, looseCollation)
	d.Exec(t, verifiedTables)
	pgtest.Query(t, d.SuperuserURL, "CREATE VIEW strangers_view AS TABLE secret; ALTER VIEW strangers_view OWNER TO "+d.AppRole+";"+foreignTables)

	const (
		fromM      = "SELECT t AS object, u AS subject FROM "
		byObject   = "m: {object: t}"
		joined     = "SELECT m.t AS object, m.u AS subject FROM m "
		notReached = "error: does not reach the column"
	)
	// want is "", or "error: " or "warning: " followed by a part of the message.
	for _, c := range []struct{ query, tables, want string }{
		{fromM + "m -- comment", "m: {object: t, subject: u}", ""},
		{joined + "JOIN u ON u.id = m.u WHERE ok OR email = ' AND ('", byObject + ", u: {subject: id}", ""},
		{joined + "LEFT JOIN bans b ON b.u = m.u WHERE b.u IS NULL", byObject + ", bans: {subject: u}", ""},
		{joined + "WHERE NOT EXISTS (SELECT FROM bans WHERE bans.u = m.u)", byObject + ", bans: {subject: u}", ""},
		{joined + "WHERE m.u IN (SELECT id FROM u WHERE login = 'x')", byObject + ", u: {subject: id}", ""},
		{fromM + "active", byObject + ", u: {subject: id}", ""},
		{fromM + "m UNION " + fromM + "parts", byObject + ", parts: {object: t}", ""},
		{fromM + "parent", "parent: {object: t}", ""},
		{fromM + "parts1", "parts: {object: t}", ""},
		{fromM + "open", "open: {object: t}", ""},
		{fromM + "owners_view", "secret: all", ""},
		{"SELECT t AS object, max(u) AS subject FROM m GROUP BY t", byObject, ""},
		{`SELECT "T ""x" AS object, "user" AS subject FROM "A b"."order"`, `'"A b".order': {object: '"T ""x"', subject: user}`, ""},
		{"SELECT lower(email) AS object, id AS subject, 'c' AS caveat, jsonb_build_object('a', ok) AS context, at AS expires FROM u", "u: {subject: id}", ""},
		{"SELECT a.id AS object, b.id AS subject FROM u a JOIN u b ON b.boss = a.id", "u: all", ""},
		{"SELECT 1 AS object, 2 AS subject", "", ""},
		{"SELECT DISTINCT ON (t) t AS object, u AS subject FROM m ORDER BY t, u", byObject, ""},
		{"SELECT id AS object, s AS subject FROM u, jsonb_array_elements_text(email::jsonb) s", "u: {object: id}", ""},

		{fromM + "bare", "bare: {object: t}", "warning: no index of bare starts with the column t"},
		{fromM + "bare", "bare: {subject: u}", "warning: no index of bare starts with the column u"},
		{"SELECT t AS object, id AS subject FROM parts JOIN u ON id = parts.u", "parts: {object: t}, u: {subject: id}", "warning: no index of parts starts"},
		{"SELECT t::text AS object, u AS subject FROM m", byObject, "warning: casts the key column t"},
		{"SELECT id AS object, id AS subject FROM u WHERE at > now()", "u: all", "warning: current time"},
		{"SELECT id AS object, id AS subject FROM u WHERE at > CURRENT_DATE", "u: all", "warning: current time"},
		{"SELECT id AS object, id AS subject FROM u WHERE at > 'today'", "u: all", "warning: current time"},
		{"SELECT id AS object, id AS subject FROM u WHERE age(at) > '1 day'", "u: all", "warning: current time"},
		{fromM + "m", byObject + ", bans: all", "warning: does not read the table bans"},

		{fromM + "active", byObject, "error: public.u, which is not listed"},
		{joined + "LEFT JOIN u ON u.id = m.u", byObject, "error: public.u, which is not listed"},
		{joined + "WHERE true OR EXISTS (SELECT FROM bans)", byObject, "error: public.bans, which is not listed"},
		{fromM + "parts WHERE t = 1", "parts1: all", "error: public.parts, which is not listed"},
		{fromM + "parent", "child: all", "error: public.parent, which is not listed"},
		{joined + ", pg_roles", byObject, "error: pg_authid, which is not listed"},
		{joined + ", counter", byObject, "error: counter, which is not a table"},
		{fromM + "active", "active: all", "error: active is a view"},
		{fromM + "frozen", "", "error: materialized view public.frozen"},
		{fromM + "frozen", "frozen: all", "error: materialized view public.frozen"},
		{fromM + "remote", "remote: all", "error: foreign table public.remote"},
		{fromM + "mixed", "mixed: all", "error: foreign table public.mixed1"},
		{fromM + "secret", "secret: all", "error: row-level security"},
		{fromM + "strangers_view", "secret: all", "error: row-level security"},
		{fromM + "open UNION " + fromM + "strangers_view", "open: all, secret: all", "error: row-level security"},
		{fromM + "private", byObject, "error: permission denied"},
		{fromM + "m", "missing: all", `error: "missing" does not exist`},

		{fromM + "inlined()", byObject, "error: user-defined function inlined()"},
		{fromM + "calling", byObject, "error: user-defined function folded()"},
		{fromM + "m WHERE t ~~~ ANY (ARRAY[u])", byObject, "error: user-defined function near("},
		{"SELECT t AS object, total(u) AS subject FROM m GROUP BY t", byObject, "error: user-defined function total("},
		{fromM + "m WHERE random() < 0.5", byObject, "error: calls random()"},
		{fromM + "m WHERE query_to_xml('TABLE u', true, true, '') IS NULL", byObject, "error: calls query_to_xml("},
		{fromM + "m WHERE table_to_xml('u', true, true, '') IS NULL", byObject, "error: calls table_to_xml("},
		{fromM + "m WHERE current_setting('a.b') = ''", byObject, "error: calls current_setting("},
		{fromM + "m WHERE CURRENT_USER = ''", byObject, "error: CURRENT_USER"},
		{fromM + "m TABLESAMPLE SYSTEM (5)", byObject, "error: TABLESAMPLE"},

		{fromM + "m", "m: {object: u}", notReached},
		{fromM + "m LIMIT 5", byObject, notReached},
		{fromM + "m EXCEPT SELECT u, t FROM m", byObject, notReached},
		{fromM + "m, LATERAL (VALUES (1), ((SELECT boss FROM u WHERE id = t))) v(x) WHERE x = u", byObject + ", u: {subject: id}", notReached},
		{"SELECT t AS object, sum((SELECT boss FROM u WHERE id = m.u)) OVER (PARTITION BY t) AS subject FROM m", byObject + ", u: {object: id}", notReached},
		{"SELECT t AS object, max(u) FILTER (WHERE u IN (TABLE bans)) AS subject FROM m GROUP BY t", byObject + ", bans: {subject: u}", notReached},
		{"SELECT t AS object, boss AS subject FROM m FULL JOIN u ON id = m.u", byObject + ", u: {object: id}", notReached},
		{"SELECT s AS object, id AS subject FROM u, unnest(ARRAY[id, boss]) s", "u: {object: id}", notReached},
		{fromM + "m UNION ALL SELECT u, t FROM m", byObject, notReached},
		{fromM + "m UNION ALL SELECT 7, u FROM m WHERE t = 7", byObject, notReached},
		{fromM + "m WHERE u IN (SELECT u FROM m WHERE t = 1)", byObject, notReached},
		{fromM + "m WHERE u NOT IN (SELECT u FROM bans)", byObject + ", bans: {subject: u}", notReached},
		{fromM + "(SELECT *, rank() OVER (PARTITION BY u ORDER BY t) FROM m) r WHERE rank = 1", byObject, notReached},
		{joined + "JOIN u ON u.id = m.u OR u.boss = m.u", byObject + ", u: {subject: id}", notReached},
		{"SELECT DISTINCT ON (u) t AS object, u AS subject FROM m ORDER BY u, t", byObject, notReached},
		{"SELECT max(t) AS object, u AS subject FROM m GROUP BY u", byObject, notReached},
		{"SELECT t + 1 AS object, u AS subject FROM m", byObject, notReached},
		{"SELECT coalesce(t, 0) AS object, u AS subject FROM parent", "parent: {object: t}", notReached},
		{"SELECT id AS object, lower(email) AS subject FROM u", "u: {subject: email}", notReached},
		{"SELECT id AS object, email::integer AS subject FROM u", "u: {subject: email}", notReached},
		{"SELECT id AS object, email::varchar(3) AS subject FROM u", "u: {subject: email}", notReached},
		{"SELECT a.id AS object, b.id AS subject FROM u a JOIN u b ON b.boss = a.id", "u: {object: id}", notReached},
		{"WITH RECURSIVE r AS (TABLE m UNION SELECT r.t, m.u FROM r JOIN m ON m.t = r.u) " + fromM + "r", byObject, notReached},
		{"SELECT id AS object, login AS subject FROM u", "u: {subject: login}", "error: the key column login of u is not"},
		{"SELECT id AS object, code AS subject FROM u", "u: {subject: code}", "error: the key column code of u is not"},
		{"SELECT id AS object, nick AS subject FROM u", "u: {subject: nick}", "error: the key column nick of u is not"},
		{"SELECT id AS object, email COLLATE nocase AS subject FROM u", "u: {subject: email}", "error: the column subject of the query is not"},
		{"SELECT t::numeric(9, 1) AS object, u AS subject FROM m", byObject, "error: the column object of the query is not"},
		{fromM + "m", "m: {object: team}", `error: "team" does not exist`},

		{"SELECT t AS object FROM m", byObject, "error: needs the columns"},
		{"SELECT id AS object, id AS subject, at AS expires_at FROM u", "u: all", `error: column "expires_at"`},
		{"SELECT id AS object, id AS subject, at::timestamp AS expires FROM u", "u: all", "error: timestamptz"},
		{fromM + "m WHERE t = $1", byObject, "error: parameter"},
		{fromM + "m) q; DELETE FROM m; SELECT * FROM (SELECT 1", byObject, "error: multiple commands"},
	} {
		db := open(t, d.FollowerURL, parse(t, fileOf(c.query, c.tables)))
		found := report(t, db)
		db.Close()

		err := cmp.Or(found.Err, found.KeyErr)
		got := ""
		if errors.As(err, new(*postgres.SetupError)) {
			got = "error: " + err.Error()
		} else if err != nil {
			got = "other error: " + err.Error()
		} else if len(found.Warnings) > 0 {
			got = "warning: " + strings.Join(found.Warnings, "\n")
		}

		kind, part, _ := strings.Cut(c.want, ": ")
		if !strings.HasPrefix(got, kind) || !strings.Contains(got, part) || (c.want == "" && got != "") {
			t.Errorf("%s with {%s}:\ngot  %s\nwant %s", c.query, c.tables, got, c.want)
		}
	}
}

func TestVerify_RepeatsItsWorkOnlyAfterAChange(t *testing.T) {
	f := newFollower(t, shopTables, shopFile)
	// The fingerprint ignores indexes that are not unique.
	f.database.Exec(t, "DROP INDEX memberships_user_id_idx")
	for want, change := range []string{"SELECT", "ALTER TABLE users ADD name text"} {
		f.database.Exec(t, change)
		if got := report(t, f.DB); got.Err != nil || len(got.Warnings) != want {
			t.Errorf("after %s: got %+v, want %d warnings", change, got, want)
		}
	}
}

func TestVerifyTriggers_RejectsWhatCouldMissAChange(t *testing.T) {
	d := pgtest.Shared(t).NewDatabase(t)
	d.Exec(t, shopTables)
	file := parse(t, shopFile)
	db := open(t, d.FollowerURL, file)
	verify := func() error { return report(t, db).TriggerErr }
	d.Exec(t, "GRANT SELECT ON users, memberships TO "+d.FollowerRole)
	_, err := db.Load(t.Context())
	wantErrorText(t, "before the installation", err, "the sync shop is not installed")
	installSync(t, d, file)
	name := d.Query(t, "SELECT min(tgname) FROM pg_trigger WHERE tgrelid = 'users'::regclass")
	for _, corruption := range []string{
		"ALTER TABLE users DISABLE TRIGGER USER",
		"ALTER TABLE users ENABLE TRIGGER " + name,
		"DROP TRIGGER " + name + " ON users",
		"CREATE OR REPLACE FUNCTION pemba_shop." + name + "() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN RETURN NULL; END'",
		"CREATE TABLE admins () INHERITS (users)",
	} {
		d.Exec(t, corruption)
		wantErrorText(t, corruption, verify(), "the trigger for users(id) is missing")
		installSync(t, d, file)
		harness.NoError(t, verify())
	}
}
