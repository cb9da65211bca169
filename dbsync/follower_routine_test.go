//go:build external && unix

package dbsync

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// The users and repositories up to 12 are never deleted. The old repositories keep cleanup jobs from lifting over 90 % of the bans.
const forgeTables = `
	CREATE TABLE users (id int PRIMARY KEY, is_suspended bool NOT NULL DEFAULT false, last_login timestamptz);
	CREATE TABLE repos (id int PRIMARY KEY, person int REFERENCES users ON DELETE CASCADE, team int, is_archived bool NOT NULL DEFAULT false);
	CREATE TABLE members (team int, who int REFERENCES users ON DELETE CASCADE, ends timestamptz);
	CREATE TABLE roles (repo int REFERENCES repos ON DELETE CASCADE, who int REFERENCES users ON DELETE CASCADE, role text);
	CREATE TABLE invitations (repo int REFERENCES repos ON DELETE CASCADE, who int REFERENCES users ON DELETE CASCADE, ends timestamptz);
	CREATE TABLE bans (repo int REFERENCES repos ON DELETE CASCADE, who int REFERENCES users ON DELETE CASCADE, ends timestamptz);
	CREATE INDEX ON members (team); CREATE INDEX ON roles (repo); CREATE INDEX ON invitations (repo); CREATE INDEX ON bans (repo);
	INSERT INTO users SELECT generate_series(0, 12);
	INSERT INTO repos SELECT i, i FROM generate_series(0, 12) i;
	INSERT INTO repos SELECT i, 0, NULL, true FROM generate_series(50, 79) i;
	INSERT INTO bans SELECT generate_series(50, 79), 0`

const forgeSchema = `use expiration
definition user {}
definition site { relation active: user }
definition team { relation member: user }
definition repo {
	relation site: site
	relation owner: user | team
	relation viewer: user
	relation editor: user
	relation guest: user | user with expiration
	relation banned: user | user with expiration
	relation archived: user:*
	permission read = ((viewer + editor + guest + owner + owner->member) - banned) & site->active
	permission write = ((editor + owner + owner->member) - banned - archived) & site->active
}`

// forgeExpected selects the access that forgeSchema must allow. Its parameter is an additional condition for
// memberships.
const forgeExpected = `
	WITH facts AS (
		SELECT r.id AS repo, u.id AS who, is_archived,
			person = u.id OR EXISTS (SELECT FROM members m WHERE m.team = r.team AND who = u.id AND %s)
				OR EXISTS (SELECT FROM roles WHERE repo = r.id AND who = u.id AND role = 'editor') AS edits,
			EXISTS (SELECT FROM roles WHERE repo = r.id AND who = u.id)
				OR EXISTS (SELECT FROM invitations WHERE repo = r.id AND who = u.id AND (ends > now()) IS NOT false) AS views
		FROM repos r, users u WHERE r.id BETWEEN 1 AND 12 AND u.id BETWEEN 1 AND 12 AND NOT is_suspended
			AND NOT EXISTS (SELECT FROM bans WHERE repo = r.id AND who = u.id AND (ends > now()) IS NOT false)
	)
	SELECT format('repo:%%s#%%s@user:%%s', repo, permission, who)
	FROM facts, LATERAL (VALUES ('read', edits OR views), ('write', edits AND NOT is_archived)) AS p(permission, is_allowed) WHERE is_allowed`

// These are the parts of the two files. The guide shows some of them.
const (
	peopleFile = `name: shop
max_age: 10m
relations:
  site#active@user:
    query: SELECT 'main' AS object, id AS subject FROM users WHERE NOT is_suspended
    tables: {users: {subject: id}}
  repo#site@site:
    query: SELECT id AS object, 'main' AS subject FROM repos
    tables: {repos: {object: id}}
  repo#archived@user:*:
    query: SELECT id AS object FROM repos WHERE is_archived
    tables: {repos: {object: id}}
  repo#owner@user:
    query: SELECT id AS object, person AS subject FROM repos WHERE person IS NOT NULL
    tables: {repos: {object: id}}
  repo#guest@user:
    query: SELECT repo AS object, who AS subject, ends AS expires FROM invitations
    tables: {invitations: {object: repo}}
  repo#banned@user:
    query: SELECT repo AS object, who AS subject, ends AS expires FROM bans
    tables: {bans: {object: repo}}
`
	teamsFile = `name: teams
relations:
  repo#owner@team:
    query: SELECT id AS object, team AS subject FROM repos WHERE team IS NOT NULL
    tables: {repos: {object: id}}
`
	membersQuery = `  team#member@user:
    query: SELECT team AS object, who AS subject FROM members
    tables: {members: {object: team}}
`
	sharedRolesQuery = `  repo#viewer@user, repo#editor@user:
    query: SELECT repo AS object, role AS relation, who AS subject FROM roles
    tables: {roles: {object: repo}}
`
	roleQuery = `  repo#ROLE@user:
    query: SELECT repo AS object, who AS subject FROM roles WHERE role = 'ROLE'
    tables: {roles: {object: repo}}
`
	watchersQuery = `  repo#watcher@user:
    query: SELECT repo AS object, who AS subject FROM watchers
    tables: {watchers: {object: repo}}
`
)

// A forgeVersion records which migrations are applied. Each can be undone.
type forgeVersion struct{ hasBanner, hasWatchers, membersExpire, membersHaveMoved, isRenamed bool }

func (v forgeVersion) schema() string {
	text := forgeSchema
	if v.hasBanner {
		text = strings.Replace(text, "permission read", "permission banner = viewer - editor\n permission read", 1)
	}
	if v.hasWatchers {
		text = strings.Replace(text, "permission read", "relation watcher: user\n permission read", 1)
	}
	if v.membersExpire {
		text = strings.Replace(text, "member: user", "member: user | user with expiration", 1)
	}
	return text
}

// files returns the files of both syncs.
func (v forgeVersion) files() [2]string {
	files := [2]string{peopleFile + sharedRolesQuery, teamsFile}
	if v.hasBanner {
		files[0] = peopleFile + strings.ReplaceAll(roleQuery, "ROLE", "viewer") + strings.ReplaceAll(roleQuery, "ROLE", "editor")
	}
	if v.hasWatchers {
		files[0] += watchersQuery
	}
	members := membersQuery
	if v.membersExpire {
		members = strings.Replace(members, " FROM", ", ends AS expires FROM", 1)
	}
	files[v.syncOfMembers()] += members
	files[0] = v.rename(files[0])
	return files
}

func (v forgeVersion) syncOfMembers() int {
	if v.membersHaveMoved {
		return 1
	}
	return 0
}

// rename rewrites sql to use the current name of the column that a migration renames.
func (v forgeVersion) rename(sql string) string {
	if v.isRenamed {
		return strings.ReplaceAll(sql, "is_suspended", "is_locked")
	}
	return sql
}

// A forge is a code forge with two syncs of one database.
type forge struct {
	*shop
	rng     *rand.Rand
	version forgeVersion
	// syncs holds a shop for each sync. They differ in their files and their roles. stops ends their followers.
	syncs [2]*shop
	stops [2]func()
	// app is the application's connection, which stays open across all migrations.
	app *pgx.Conn
}

func newForge(t *testing.T) *forge {
	t.Parallel()
	people := &shop{t: t, node: testserver.Open(t), db: pgtest.Shared(t).NewDatabase(t)}
	people.c = serve(t, people.node)
	teams := *people
	teams.db = new(*people.db)
	teams.db.FollowerRole += "2"
	teams.db.FollowerURL = strings.Replace(people.db.FollowerURL, people.db.FollowerRole, teams.db.FollowerRole, 1)
	pgtest.Query(t, people.db.SuperuserURL, "CREATE ROLE "+teams.db.FollowerRole+" LOGIN")
	seed := harness.Must(strconv.ParseUint(cmp.Or(os.Getenv("PEMBA_SEED"), "1"), 10, 64))
	t.Logf("PEMBA_SEED=%d", seed)
	f := &forge{shop: people, rng: rand.New(rand.NewPCG(seed, 0)), syncs: [2]*shop{people, &teams}}
	harness.NoError(t, f.writeSchema(f.version))
	f.apply(forgeTables, 0)
	f.apply("", 1)
	f.app = pgtest.Connect(t, f.db.AppURL)
	for i, s := range f.syncs {
		_, f.stops[i] = s.follow(FollowerConfig{})
	}
	return f
}

func (f *forge) writeSchema(v forgeVersion) error {
	constraints := &client.Constraints{SingleRelations: []string{"repo#owner"}}
	_, err := f.c.WriteSchema(f.t.Context(), client.WriteSchemaRequest{Schema: v.schema(), Constraints: constraints})
	return err
}

// apply runs a migration, and applies the current file of one sync in the same transaction.
func (f *forge) apply(migration string, sync int) {
	s := f.syncs[sync]
	s.file = harness.Must(syncfile.Parse("sync.yaml", []byte(f.version.files()[sync])))
	f.exec(migration + ";" + postgres.InstallSQL(s.file, s.db.FollowerRole))
}

// query runs statements as the application, and returns the first column of the first result.
func (f *forge) query(statements string) (values []string) {
	f.t.Helper()
	results, err := f.app.PgConn().Exec(f.t.Context(), statements).ReadAll()
	harness.NoError(f.t, err)
	for _, row := range results[0].Rows {
		values = append(values, string(row[0]))
	}
	return values
}

// awaitTokens waits for both syncs. The first one may have to wait for the second to give up an object.
func (f *forge) awaitTokens() {
	f.t.Helper()
	f.query("SELECT pemba_shop.token('60s'), pemba_teams.token('60s'), pemba_shop.token('60s')")
}

// migrate applies or undoes one of the migrations, in the order of the guide.
func (f *forge) migrate(which int) {
	old, next := f.version, f.version
	flag := [...]*bool{&next.hasBanner, &next.hasWatchers, &next.membersExpire, &next.membersHaveMoved, &next.isRenamed}[which%5]
	*flag = !*flag
	f.t.Logf("migrating to %+v", next)
	if (old.hasWatchers && !next.hasWatchers) || (old.membersExpire && !next.membersExpire) || (!old.hasBanner && next.hasBanner) {
		if err := f.writeSchema(next); !hasReason(err, client.ReasonSchemaBreaksSync) {
			f.t.Fatalf("got %v for the final schema before the file, want a refusal", err)
		}
	}
	both := forgeVersion{
		hasBanner: old.hasBanner && next.hasBanner, hasWatchers: old.hasWatchers || next.hasWatchers, membersExpire: old.membersExpire || next.membersExpire,
	}
	harness.NoError(f.t, f.writeSchema(both))
	release := func(sync int, shape string) {
		harness.NoError(f.t, syncclient.New(f.c).ReleaseShapes(f.t.Context(), "", f.syncs[sync].file.Name, []tuple.Shape{parseShape(f.t, shape)}))
		f.awaitTokens()
	}
	var migration string
	switch {
	case next.hasWatchers && !old.hasWatchers:
		migration = "CREATE TABLE watchers AS SELECT repo, who FROM roles; CREATE INDEX ON watchers (repo)"
	case old.hasWatchers && !next.hasWatchers:
		release(0, "repo#watcher@user")
		migration = "DROP TABLE watchers"
	case old.membersHaveMoved != next.membersHaveMoved:
		release(old.syncOfMembers(), "team#member@user")
	case old.isRenamed != next.isRenamed:
		migration = fmt.Sprintf("ALTER TABLE users RENAME %s TO %s", old.rename("is_suspended"), next.rename("is_suspended"))
	}
	f.version = next
	f.apply(migration, 0)
	f.apply("", 1)
	f.awaitTokens()
	if old.hasWatchers && !next.hasWatchers {
		watchers := slices.DeleteFunc(stored(f.t, f.c), func(line string) bool { return !strings.Contains(line, "#watcher@") })
		if len(watchers) > 0 {
			harness.Must(f.c.Write(f.t.Context(), client.WriteRequest{Delete: harness.Tuples(f.t, watchers...)}))
		}
	}
	harness.NoError(f.t, f.writeSchema(next))
}

// dailyWork holds what users do. $r, $u, $t and $e stand for a repository, a user, a team and an expiry.
var dailyWork = []string{
	"UPDATE users SET last_login = now()",
	"UPDATE users SET is_suspended = NOT is_suspended AND $t = 1 WHERE id = $u",
	"UPDATE repos SET is_archived = NOT is_archived WHERE id = $r",
	"UPDATE repos SET person = NULL, team = $t WHERE id = $r",
	"UPDATE repos SET person = $u, team = NULL WHERE id = $r",
	"INSERT INTO members VALUES ($t, $u, $e)",
	"DELETE FROM members WHERE who = $u",
	"INSERT INTO roles VALUES ($r, $u, CASE $t WHEN 1 THEN 'editor' ELSE 'viewer' END)",
	"DELETE FROM roles WHERE repo = $r AND who < $u",
	"INSERT INTO invitations VALUES ($r, $u, $e), ($r, $u, now() + '7 days')",
	"INSERT INTO invitations SELECT repo, who, $e FROM invitations WHERE repo = $r LIMIT 2",
	"INSERT INTO bans VALUES ($r, $u, $e), ($r, $u, now() + '1 day')",
	"DELETE FROM bans WHERE who = $u; DELETE FROM invitations WHERE repo = $r",
}

const (
	spamWave = `INSERT INTO users (id, is_suspended) SELECT generate_series(100, 249), true;
		INSERT INTO repos SELECT id, id, NULL, true FROM users WHERE id >= 100; INSERT INTO bans SELECT $r, id FROM users WHERE id >= 100;
		INSERT INTO roles SELECT id, $u, 'viewer' FROM repos WHERE id >= 100`
	cleanUp = "DELETE FROM users WHERE id >= 100; DELETE FROM bans WHERE ends < now(); DELETE FROM invitations WHERE ends < now()"
)

func (f *forge) work(statements string) {
	expiry := [...]string{"NULL::timestamptz", "now() - interval '1 day'", "now() + interval '3 days'", "now() + interval '30 days'"}[f.rng.IntN(4)]
	number := func(n int) string { return fmt.Sprint(1 + f.rng.IntN(n)) }
	f.query(strings.NewReplacer("$r", number(12), "$u", number(12), "$t", number(3), "$e", expiry).Replace(f.version.rename(statements)))
}

// verify fails the test unless both syncs are up to date, and pemba's checks agree with the equivalent SQL
// query.
func (f *forge) verify(day int) {
	f.awaitTokens()
	var request []client.Check
	var texts, got []string
	for i := range 12 * 12 * 2 {
		texts = append(texts, fmt.Sprintf("repo:%d#%s@user:%d", 1+i/24, [...]string{"read", "write"}[i%2], 1+i/2%12))
		q := harness.Tuple(f.t, texts[i])
		request = append(request, client.Check{Object: q.Object, Permission: q.Relation, Subject: q.Subject, Consistency: client.Latest()})
	}
	for i, result := range harness.Must(f.c.BatchCheck(f.t.Context(), request)).Results {
		if result.Err != nil {
			f.t.Fatalf("day %d, %s: got %v, want a decision", day, texts[i], result.Err)
		}
		if result.Decision == client.Allowed {
			got = append(got, texts[i])
		}
	}
	isMember := "true"
	if f.version.membersExpire {
		isMember = "(ends > now()) IS NOT false"
	}
	want := f.query(f.version.rename(fmt.Sprintf(forgeExpected, isMember)))
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		f.t.Fatalf("day %d: pemba allows\n%v\nand SQL\n%v", day, got, want)
	}
	syncs, _, err := syncclient.New(f.c).List(f.t.Context(), "")
	harness.NoError(f.t, err)
	if slices.ContainsFunc(syncs, func(s syncclient.Sync) bool { return s.IsLagging }) {
		f.t.Fatalf("day %d: got %+v, want no late sync", day, syncs)
	}
}

// The sync must run unattended: no follower needs an override flag, and every call to token() must succeed.
func TestFollower_SurvivesAYearOfRoutineChanges(t *testing.T) {
	f := newForge(t)
	for day := 1; day <= 365; day++ {
		for range 3 {
			f.work(dailyWork[f.rng.IntN(len(dailyWork))])
		}
		switch day % 28 {
		case 5:
			f.work(spamWave)
		case 12:
			// Every other job runs while the follower is being deployed.
			isDown := day/28%2 == 1
			if isDown {
				f.stops[0]()
			}
			f.work(cleanUp)
			if isDown {
				_, f.stops[0] = f.follow(FollowerConfig{})
			}
		case 20:
			f.migrate(day / 28)
		}
		f.verify(day)
	}
	for _, s := range f.syncs {
		s.wantNoDifference()
	}
}
