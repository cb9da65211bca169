package pglog

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"regexp"
	"strings"

	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/store"
)

// DefaultSchema is the default PostgreSQL schema for the tables; see Location.Schema.
const DefaultSchema = "pemba_log"

// schemaName matches the schema names that are safe to use in SQL without quotes. It also matches keywords,
// which PostgreSQL itself rejects.
var schemaName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}$`)

// A Location identifies the database and schema that hold an installation's tables. Errors and logs never
// include the password.
type Location struct {
	// URL is the connection URL, and File names a file that contains it; see pgconnect.Config. Exactly one of
	// them must be set.
	URL, File string
	// Schema defaults to DefaultSchema. Installations in different schemas share nothing.
	Schema string
}

// SchemaName returns Schema or its default.
func (l Location) SchemaName() string { return cmp.Or(l.Schema, DefaultSchema) }

// Validate returns an error unless the URL and the schema are valid. It opens no connection.
func (l Location) Validate() error {
	_, err := l.Connector(nil)
	return err
}

// Connector validates the location, and returns its connector. log may be nil.
func (l Location) Connector(log *slog.Logger) (*pgconnect.Connector, error) {
	if s := l.SchemaName(); !schemaName.MatchString(s) || strings.HasPrefix(s, "pg_") {
		return nil, errors.New("--database-schema: use up to 63 lowercase letters, digits and underscores, and begin with neither a digit nor pg_")
	}
	return pgconnect.New(pgconnect.Config{URL: l.URL, File: l.File, Schema: l.SchemaName(), HasPool: true, Log: log})
}

// CheckPattern validates a pattern for Config.PreloadTenants. It also rejects patterns that cannot match any
// tenant.
func CheckPattern(pattern string) error {
	_, err := path.Match(pattern, "")
	if err != nil || (!strings.ContainsAny(pattern, "*?[") && !store.ValidTenant(pattern)) {
		return fmt.Errorf("%q is neither the name of a tenant nor a pattern such as 'shop-*'", pattern)
	}
	return nil
}
