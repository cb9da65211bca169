//go:build external

package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/pglog"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

func TestDatabaseCheck_SaysWhatToChange(t *testing.T) {
	for _, c := range []struct {
		setup  string
		status int
		want   string
	}{
		{"", cli.ExitOK, "is a login"},
		{"CREATE ROLE $me_2 ROLE $me; CREATE SCHEMA staging AUTHORIZATION $me_2", cli.ExitOK, "with the owner $me_2"},
		{"ALTER DATABASE $db OWNER TO $app", cli.ExitNo, "CREATE SCHEMA staging AUTHORIZATION"},
		{"CREATE SCHEMA staging; CREATE TABLE staging.format ()", cli.ExitNo, "does not inherit"},
		{"SET ROLE $me; CREATE SCHEMA staging; CREATE TABLE staging.format AS SELECT 999 AS version", cli.ExitNo, "cannot be used"},
		{"REVOKE EXECUTE ON FUNCTION pg_current_snapshot FROM PUBLIC", cli.ExitNo, "GRANT EXECUTE ON FUNCTION pg_current_snapshot() TO $me"},
		{"REVOKE EXECUTE ON FUNCTION pg_current_xact_id FROM PUBLIC", cli.ExitNo, "GRANT EXECUTE ON FUNCTION pg_current_xact_id() TO $me"},
		{"ALTER FUNCTION pg_relation_filepath RENAME TO hidden", cli.ExitNo, "rejects a function that nodes need"},
		{"ALTER DEFAULT PRIVILEGES FOR ROLE $me GRANT INSERT ON TABLES TO $app", cli.ExitOK, "default privileges of $app"},
		{"GRANT CREATE ON SCHEMA public TO PUBLIC", cli.ExitOK, "SET search_path"},
		{"ALTER ROLE $me CONNECTION LIMIT 20", cli.ExitNo, "capacity for 20, so a node may get too few or none"},
		{"ALTER ROLE $me SET synchronous_commit = off", cli.ExitNo, "SET synchronous_commit = on"},
		{"ALTER ROLE $me NOLOGIN", cli.ExitNo, "cannot connect"},
	} {
		db := pgtest.Shared(t).NewDatabase(t)
		names := strings.NewReplacer("$me", db.OwnerRole, "$app", db.AppRole, "$db", db.Name)
		pgtest.Query(t, db.SuperuserURL, names.Replace(c.setup))
		const count = "SELECT count(*) FROM pg_class"
		before := pgtest.Query(t, db.SuperuserURL, count)
		expect(t, c.status, names.Replace(c.want), "database", "check", "--database", db.OwnerURL, "--database-schema", "staging")
		if after := pgtest.Query(t, db.SuperuserURL, count); after != before {
			t.Errorf("%s: the check has changed the number of relations from %s to %s", c.setup, before, after)
		}
	}
}

func TestDatabaseCheck_CountsTheConnectionsOfOtherInstallations(t *testing.T) {
	server := pgtest.Shared(t)
	db := server.NewDatabase(t)
	url := db.OwnerURL + "&pool_max_conns=3"
	server.Query(t, "ALTER ROLE "+db.OwnerRole+" CONNECTION LIMIT 7")
	node := harness.Must(pglog.Open(t.Context(), pglog.Config{URL: url, Log: slog.New(slog.DiscardHandler)}))
	defer node.Close()
	sessions := "SELECT count(*) FROM pg_stat_activity WHERE usename = '" + db.OwnerRole + "'"
	server.Await(t, sessions, "3")
	expect(t, cli.ExitOK, "capacity for 7", "database", "check", "--database", url, "--nodes", "2")
	server.Await(t, sessions, "3")
	expect(t, cli.ExitNo, "capacity for 4", "database", "check", "--database", url, "--nodes", "2", "--database-schema", "staging")
	expect(t, cli.ExitOK, "the pooler", "database", "check", "--database", db.ThroughPgBouncer(t).OwnerURL)
}

func TestDatabaseCheck_Standbys(t *testing.T) {
	g := pgtest.StartGroup(t, pgtest.GroupConfig{Standbys: 1})
	url := g.Primary.NewDatabase(t).OwnerURL
	expect(t, cli.ExitOK, "the only standby", "database", "check", "--database", url)
	expect(t, cli.ExitOK, "the star in synchronous_standby_names", "database", "check", "--database", url)
	g.Detach(t)
	expect(t, cli.ExitNo, "no standby has confirmed", "database", "check", "--database", url)
	g.Primary.Set(t, "synchronous_standby_names", "")
	expect(t, cli.ExitOK, "a failover can lose", "database", "check", "--database", url, "--json")
}
