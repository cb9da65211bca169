package postgres

import (
	_ "embed"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

// The scripts have placeholders such as {{sync}}. Each is one DO statement, so it is atomic whether or
// not a migration tool starts a transaction.
var (
	//go:embed install.sql
	installScript string
	//go:embed token.sql
	tokenScript string
	//go:embed remove.sql
	removeScript string
)

// waiterLockClass is the first key of the advisory lock that callers of pemba.token hold while they wait.
// It is "pemb" in ASCII.
const waiterLockClass = "1885695330"

// InstallSQL returns a statement that creates or updates everything that a follower of file needs in the
// database. role is the existing role of the follower. Applying the statement again is harmless.
func InstallSQL(file *syncfile.File, role string) string {
	var functions strings.Builder
	var names, tables []string
	for _, t := range triggersOf(file) {
		fmt.Fprintf(&functions, "  CREATE OR REPLACE FUNCTION pemba.%s() RETURNS trigger\n", t.name())
		fmt.Fprintf(&functions, "  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %s;\n\n", functionBody(t.body()))
		names = append(names, literal(t.name()))
		tables = append(tables, literal(tableIdentifier(t.table)))
	}
	return strings.NewReplacer(
		"{{name}}", file.Name,
		"{{sync}}", literal(file.Name),
		"{{role}}", literal(role),
		"{{prefix}}", literal(triggerPrefix(file.Name)),
		"{{tables}}", strings.Join(tables, ", "),
		"{{triggers}}", strings.Join(names, ", "),
		"{{functions}}\n", functions.String(),
		"{{token}}\n", strings.ReplaceAll(tokenScript, "{{lock}}", waiterLockClass),
	).Replace(installScript)
}

// RemoveSQL returns a statement that removes the sync of file from the database. With the last sync, it
// removes the schema pemba. Applying the statement again is harmless.
func RemoveSQL(file *syncfile.File) string {
	return strings.NewReplacer("{{name}}", file.Name, "{{sync}}", literal(file.Name), "{{prefix}}", literal(triggerPrefix(file.Name))).Replace(removeScript)
}
