//go:build external

package main

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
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
		{"ALTER DEFAULT PRIVILEGES FOR ROLE $me GRANT INSERT ON TABLES TO $app", cli.ExitOK, "default privileges of $app"},
		{"GRANT CREATE ON SCHEMA public TO PUBLIC", cli.ExitOK, "SET search_path"},
		{"ALTER ROLE $me CONNECTION LIMIT 20", cli.ExitOK, "room for 20, so a node may get none"},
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

func TestDatabaseCheck_Standbys(t *testing.T) {
	g := pgtest.StartGroup(t, pgtest.GroupConfig{Standbys: 1})
	url := g.Primary.NewDatabase(t).OwnerURL
	expect(t, cli.ExitOK, "the only standby", "database", "check", "--database", url)
	g.Detach(t)
	expect(t, cli.ExitNo, "no standby has confirmed", "database", "check", "--database", url)
	g.Primary.Set(t, "synchronous_standby_names", "")
	expect(t, cli.ExitOK, "a failover can lose", "database", "check", "--database", url, "--json")
}
