//go:build external

package pglog

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

func TestLocation_SchemasKeepInstallationsApart(t *testing.T) {
	db := newDatabaseForTest(t)
	production := openNode(t, Config{URL: db.OwnerURL, Schema: "production"})
	staging := openNode(t, Config{URL: db.OwnerURL + "&search_path=staging", Schema: "staging"})
	create(t, production, "shop")
	propose(t, create(t, staging, "shop"), change("shop", store.OpTouch, "ann"), store.OK)
	if has(latest(t, production, "shop"), "ann") || !has(latest(t, staging, "shop"), "ann") {
		t.Error("a grant in staging must be visible there, and only there")
	}
	if got := db.Query(t, `SELECT count(*) FROM pg_namespace WHERE nspname = 'pemba_log'`); got != "0" {
		t.Errorf("the default schema exists %s times, want 0", got)
	}
	for _, name := range []string{"Staging", "a; DROP TABLE b", "a'", "1a", "pg_catalog", strings.Repeat("a", 64)} {
		if err := (Location{URL: db.OwnerURL, Schema: name}).Validate(); err == nil {
			t.Errorf("the schema %q is accepted", name)
		}
	}
}

func TestOpen_GivesTheTablesToARoleThatOutlivesTheLogin(t *testing.T) {
	for name, setup := range map[string]string{
		"owner of the database": `GRANT OWNER TO FIRST, SECOND`,
		"owner of the schema":   `CREATE ROLE OWNER_2 ROLE FIRST, SECOND; CREATE SCHEMA pemba_log AUTHORIZATION OWNER_2`,
	} {
		t.Run(name, func(t *testing.T) {
			db := newDatabaseForTest(t)
			first, second := db.Name+"_first", db.Name+"_second"
			roles := strings.NewReplacer("OWNER", db.OwnerRole, "FIRST", first, "SECOND", second)
			pgtest.Query(t, db.SuperuserURL, roles.Replace(`CREATE ROLE FIRST LOGIN; CREATE ROLE SECOND LOGIN; `+setup))
			file := filepath.Join(t.TempDir(), "url")
			logIn := func(role string) {
				harness.NoError(t, os.WriteFile(file, []byte(strings.Replace(db.OwnerURL, db.OwnerRole, role, 1)), 0o600))
			}
			logIn(first)
			l := create(t, openNode(t, Config{URLFile: file}), "shop")
			logIn(second)
			// A role that owns anything cannot be dropped.
			pgtest.Query(t, db.SuperuserURL, "DROP ROLE "+first)
			pgtest.Query(t, db.SuperuserURL, fmt.Sprintf(`SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
				WHERE datname = '%s' AND application_name = 'pemba'`, db.Name))
			harness.Eventually(t, "a write succeeds as the second user", func() bool {
				_, err := l.Propose(t.Context(), change("shop", store.OpTouch, "ann"))
				return err == nil
			})
		})
	}
}
