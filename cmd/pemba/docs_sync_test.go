//go:build unix && external

package main

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

func TestSyncExample_PrintsWhatItsPageSays(t *testing.T) {
	const page = "../../examples/sync/README.md"
	db := pgtest.Shared(t).NewDatabase(t)
	pgtest.Query(t, db.SuperuserURL, "CREATE ROLE pemba_sync LOGIN")
	addr := serveForTest(t)
	t.Setenv("DATABASE_URL", db.OwnerURL)
	t.Setenv("PEMBA_SOURCE_DATABASE_URL", strings.Replace(db.FollowerURL, db.FollowerRole, "pemba_sync", 1))
	// On a busy machine, the service may need longer than its default timeout to respond with "saved".
	commands := console(t, page)
	for i := range commands {
		commands[i].command = strings.Replace(commands[i].command, "go run ./examples/sync", "go run ./examples/sync -wait 1m", 1)
	}
	for i, got := range runAll(t, commands, addr) {
		if c := commands[i]; !matches(c.prints, got) {
			t.Errorf("%s:%d: $ %s\ngot:\n%swant:\n%s", page, c.line, c.command, got, strings.Join(c.prints, "\n"))
		}
	}
}

// The test follows the recipe for deleting a customer whose documents come from a sync. A suspended guest must
// be denied after every command.
func TestSyncExample_DeletingACustomerLiftsNoBan(t *testing.T) {
	const page = "../../docs/model/multi-tenancy.md"
	_, section, _ := strings.Cut(harness.ReadFile(t, page), "### If a sync copies the documents")
	variant := strings.Split(strings.TrimPrefix(strings.Split(section, "```")[1], "sh"), "\n")
	db := pgtest.Shared(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", db.OwnerURL)
	t.Setenv("PEMBA_SOURCE_DATABASE_URL", db.FollowerURL)
	pgtest.Query(t, db.OwnerURL, "CREATE TABLE documents (id text PRIMARY KEY, project text)")
	const syncFile = `name: shop
relations:
  document#project@project: {query: "SELECT id AS object, project AS subject FROM documents", tables: {documents: {object: id}}}`

	var commands []docCommand
	const check = "pemba check document:cedar/plan read user:gus --tenant saas --latest"
	for _, c := range console(t, page) {
		if !strings.Contains(c.command, "--tenant saas") {
			continue
		}
		commands = append(commands, c)
		switch {
		case strings.Contains(c.command, "pemba import"):
			commands = append(commands, docCommand{prints: []string{"...", "allowed"}, command: strings.Join([]string{
				"pemba tuple read document#project --tenant saas --latest 2>/dev/null | sed 's/^document://; s/#project@project:/,/' >rows",
				"echo cedar/plan,cedar/ops >>rows",
				`psql -q "$DATABASE_URL" -c '\copy documents FROM rows CSV'`,
				"echo '" + syncFile + "' >sync.yaml",
				"pemba sync sql sync.yaml --role " + db.FollowerRole + ` | psql -q "$DATABASE_URL"`,
				"pemba sync follow shop --tenant saas >follower.log 2>&1 &",
				`psql "$DATABASE_URL" -c "SELECT pemba_shop.token('1 min')"`,
				"pemba tuple write 'document:cedar/plan#guest_editor@user:gus[expiration:2099-01-01T00:00:00Z]' --tenant saas",
				check,
			}, "\n")})
			continue
		case strings.Contains(c.command, "#suspended@"):
			for _, line := range variant[1 : len(variant)-1] {
				commands = append(commands, docCommand{command: line + " && " + check, prints: []string{"...", "denied"}})
			}
		}
		commands = append(commands, docCommand{command: check, prints: []string{"denied"}})
	}
	for i, got := range runAll(t, commands, serveForTest(t)) {
		if c := commands[i]; !matches(c.prints, got) {
			t.Errorf("$ %s\ngot:\n%swant:\n%s", c.command, got, strings.Join(c.prints, "\n"))
		}
	}
}
