//go:build linux && external

package histories

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

const migratedTables = `
CREATE TABLE members (team int, who int);
CREATE TABLE shares (doc int, who int) PARTITION BY LIST (doc);
CREATE TABLE shares_1 PARTITION OF shares FOR VALUES IN (1);
CREATE TABLE shares_rest PARTITION OF shares DEFAULT;
CREATE TABLE bans (doc int, who int, is_active boolean DEFAULT true);`

const (
	fileWithoutBans = `name: test
relations:
  team#member@user:
    query: SELECT team AS object, who AS subject FROM members
    tables: {members: {object: team}}
  doc#viewer@user:
    query: SELECT doc AS object, who AS subject FROM shares
    tables: {shares: {object: doc}}
`
	migratedFile = fileWithoutBans + `  doc#banned@user:
    query: SELECT doc AS object, who AS subject FROM bans WHERE is_active
    tables: {bans: {object: doc}}
`
)

// These statements give user 1 access before each migration, and revoke it during the migration. The access
// comes from a membership that no migration touches, from one of 200 shares in a partition, and from a share
// that a ban later overrides. The statements use no column names, so they keep working after a migration.
const (
	grantAccess = `DELETE FROM bans; DELETE FROM shares; DELETE FROM members;
		INSERT INTO members VALUES (1, 1); INSERT INTO shares SELECT 1, generate_series(1, 200); INSERT INTO shares VALUES (2, 1)`
	revokeShare = "DELETE FROM shares_1"
	revokeRest  = "DELETE FROM members; INSERT INTO bans VALUES (2, 1)"
)

var migratedQueries = []string{"team:1#member@user:1", "doc:1#view@user:1", "doc:2#view@user:1"}

// A migration changes the database under a running sync.
type migration struct {
	name string
	// up and down are SQL. up must also delete the rows of shares_1. After down, the test installs migratedFile again.
	up, down string
	// file, if set, is installed together with up.
	file string
	// stopsTokens is true if the migration can hide revocations from the follower, so that no token may be
	// issued until down has run.
	stopsTokens bool
}

var migrations = []migration{
	{name: "rename a column", up: revokeShare + "; ALTER TABLE shares RENAME who TO person", down: "ALTER TABLE shares RENAME person TO who", stopsTokens: true},
	{name: "drop a column", up: revokeShare + "; ALTER TABLE bans DROP is_active", down: "ALTER TABLE bans ADD is_active boolean DEFAULT true", stopsTokens: true},
	{name: "rewrite a column", up: "ALTER TABLE shares ALTER who TYPE bigint USING who + (doc = 1)::int", down: "ALTER TABLE shares ALTER who TYPE int"},
	{name: "change the type of a key", up: revokeShare + "; ALTER TABLE bans ALTER doc TYPE numeric", down: "ALTER TABLE bans ALTER doc TYPE int"},
	{name: "swap a table", up: revokeShare + `; CREATE TABLE next (LIKE bans INCLUDING ALL); GRANT SELECT ON next TO PUBLIC;
		DROP TABLE bans; ALTER TABLE next RENAME TO bans`},
	{name: "swap a table without its privileges", stopsTokens: true,
		up: revokeShare + "; CREATE TABLE next (LIKE bans INCLUDING ALL); DROP TABLE bans; ALTER TABLE next RENAME TO bans"},
	{name: "disable the triggers", up: "ALTER TABLE shares_1 DISABLE TRIGGER USER; ALTER TABLE bans DISABLE TRIGGER USER;" + revokeShare},
	{name: "disable the triggers briefly", up: "ALTER TABLE shares_1 DISABLE TRIGGER USER;" + revokeShare + "; ALTER TABLE shares_1 ENABLE TRIGGER USER"},
	{name: "drop a partition", up: "DROP TABLE shares_1", down: "CREATE TABLE shares_1 PARTITION OF shares FOR VALUES IN (1)"},
	{name: "truncate a partition", up: "TRUNCATE shares_1"},
	{name: "change a query", up: "SELECT", file: strings.Replace(migratedFile, "FROM shares", "FROM shares WHERE doc > 1", 1), down: revokeShare},
	{name: "rename a column and change the query", up: revokeShare + "; ALTER TABLE bans RENAME doc TO page", down: "ALTER TABLE bans RENAME page TO doc",
		file: strings.NewReplacer("doc AS object, who AS subject FROM bans", "page AS object, who AS subject FROM bans",
			"bans: {object: doc}", "bans: {object: page}").Replace(migratedFile)},
	{name: "apply an older definition", up: revokeShare, file: fileWithoutBans, stopsTokens: true},
}

// A migratedSite is a site whose database has synchronous standbys.
type migratedSite struct {
	*syncSite
	group *pgtest.Group
}

// TestSync_SurvivesMigrations applies each migration once, and then fails over. In a simulation, it continues
// with random migrations, faults and failovers. It also leaves the sync broken once, until the server reports
// it as late.
func TestSync_SurvivesMigrations(t *testing.T) {
	t.Parallel()
	seed, length := simulation(t)
	group := pgtest.StartGroup(t, pgtest.GroupConfig{})
	s := &migratedSite{group: group, syncSite: newSyncSite(t, syncSetup{
		setup: setup{program: buildProgram(t, true), nodes: 1}, postgres: group.Primary, tables: migratedTables, schema: syncSchema, file: migratedFile,
	})}
	everywhere := s.db.At(group.Addrs()...).FollowerURL
	s.addFollower(s.cluster.addresses(), everywhere, quickTakeover)
	s.addFollower(s.cluster.addresses(), everywhere, quickTakeover)
	for _, m := range migrations {
		s.migrate(m, func() {})
	}
	s.failOver()
	if length == 0 {
		return
	}
	s.migrate(migrations[0], s.awaitLate)
	rng := rand.New(rand.NewPCG(seed, 0))
	for end := time.Now().Add(length); time.Now().Before(end) && !t.Failed(); {
		if rng.IntN(15) == 0 {
			s.failOver()
		}
		// Each fault that is chosen here kills or suspends a follower or the node.
		faults := []syncFault{syncFaults[rng.IntN(2)][rng.IntN(2)]}[:rng.IntN(2)]
		s.migrate(migrations[rng.IntN(len(migrations))], func() {
			s.disturb(t.Context(), faults, 50*time.Millisecond<<rng.IntN(6), func() bool { return len(faults) == 0 })
		})
	}
}

// grant gives user 1 all access, and waits until pemba has it.
func (s *migratedSite) grant() {
	s.db.Exec(s.t, grantAccess)
	if got := s.allowed(pemba.AtLeast(s.awaitToken())); !slices.Equal(got, migratedQueries) {
		s.t.Fatalf("after the grants, got %q allowed, want %q", got, migratedQueries)
	}
}

// migrate revokes all access during a migration, calls during, checks the result, and undoes the migration.
func (s *migratedSite) migrate(m migration, during func()) {
	s.t.Logf("%s %s", time.Now().Format("15:04:05.000"), m.name)
	s.grant()
	up := m.up
	if m.file != "" {
		up += ";" + s.installSQL(m.file)
	}
	s.db.Exec(s.t, up)
	// Wait for the full comparison that the migration triggers. If it ran after the next revocations, it
	// would find them even if the triggers had missed them.
	if !m.stopsTokens {
		s.awaitToken()
	}
	s.db.Exec(s.t, revokeRest)
	revokedAt := time.Now()
	during()
	if m.stopsTokens {
		harness.Eventually(s.t, "the refusal of a token, and the revocation that the migration does not touch", func() bool {
			return strings.Contains(s.tryToken(m.name), "PB002") && !slices.Contains(s.allowed(pemba.Latest()), migratedQueries[0])
		})
		if behind, state := time.Since(revokedAt), s.state(); state.Age < behind {
			s.t.Errorf("%s: the server says that the sync is %v old, want at least %v", m.name, state.Age, behind)
		}
	} else {
		s.wantNoAccess(m.name, s.awaitToken())
	}
	s.db.Exec(s.t, m.down+";"+s.installSQL(migratedFile))
	s.wantNoAccess("after undoing "+m.name, s.awaitToken())
}

// failOver promotes a standby and revokes all access there, while the followers still reach the old primary.
func (s *migratedSite) failOver() {
	s.t.Logf("%s fail over", time.Now().Format("15:04:05.000"))
	s.grant()
	replaced := s.db
	old := s.group.Failover(s.t)
	s.postgres, s.db = s.group.Primary, s.db.At(s.group.Primary.Addr())
	s.db.Exec(s.t, revokeShare+";"+revokeRest)
	// The old primary reports success for the commits whose waits are canceled.
	harness.Eventually(s.t, "a token from the new primary", func() bool {
		old.CancelWaits(s.t)
		if token, err := pgtest.TryQuery(s.t.Context(), replaced.AppURL, "SELECT pemba_test.token('100ms')"); err == nil {
			s.wantNoAccess("with a token of the old primary", token)
		}
		return s.tryToken("after a failover") == ""
	})
	s.group.Rejoin(s.t, old)
	s.wantNoAccess("after the old primary has rejoined", s.awaitToken())
}

// tryToken requests a consistency token from the sync once. If it gets one, it requires that user 1 has no
// access at that token. Otherwise it returns the error message.
func (s *migratedSite) tryToken(when string) (problem string) {
	token, err := pgtest.TryQuery(s.t.Context(), s.db.AppURL, "SELECT pemba_test.token('500ms')")
	if err != nil {
		return err.Error()
	}
	s.wantNoAccess(when, token)
	return ""
}

func (s *migratedSite) wantNoAccess(when, token string) {
	if got := s.allowed(pemba.AtLeast(token)); len(got) > 0 {
		s.t.Fatalf("%s: got %q allowed with a token from after the revocations, want nothing", when, got)
	}
}

// allowed returns the checks in migratedQueries that pemba allows.
func (s *migratedSite) allowed(consistency pemba.Consistency) (allowed []string) {
	var request []pemba.Check
	for _, text := range migratedQueries {
		q := harness.Tuple(s.t, text)
		request = append(request, pemba.Check{Object: q.Object, Permission: q.Relation, Subject: q.Subject, Consistency: consistency})
	}
	response, err := s.client.BatchCheck(s.t.Context(), request)
	harness.NoError(s.t, err)
	for i, result := range response.Results {
		if result.Decision == pemba.Allowed {
			allowed = append(allowed, migratedQueries[i])
		}
	}
	return allowed
}

func (s *migratedSite) state() syncclient.Sync {
	syncs, _, err := syncclient.New(s.client).List(s.t.Context(), "")
	harness.NoError(s.t, err)
	return syncs[0]
}

// awaitLate waits for a minute. After that, both the list of syncs and the cluster status must report that
// the sync is late, and why.
func (s *migratedSite) awaitLate() {
	wait.Sleep(s.t.Context(), time.Minute)
	for _, command := range [][]string{{"sync", "list"}, {"cluster", "status"}} {
		// The exit status of the second command is 1.
		out, _ := s.command(command...).CombinedOutput()
		if !strings.Contains(string(out), "lagging") || !strings.Contains(string(out), "does not exist") {
			s.t.Errorf("%q after a minute: got\n%s\nwant a lagging sync and its fault", command, out)
		}
	}
}
