package postgres

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/tuple"
)

// An Installation is the state that the database stores about a sync.
type Installation struct {
	// File is the definition that InstallSQL has stored.
	File *syncfile.File
	// Destination identifies the cluster and the tenant to which the sync is bound. It is empty until the
	// first follower starts.
	Destination string
	// HasRegistered is true if a follower has registered at the destination.
	HasRegistered bool
	// Compared is the state of the mass deletion guard.
	Compared Compared
}

// Compared is the persistent state of the mass deletion guard. It has an entry for each shape whose first
// comparison is complete. The value is normally 0. While deletions await confirmation, the value is the
// shape's original tuple count.
type Compared map[tuple.Shape]int

// encode returns entries of the form "doc#banned@user=400", separated by spaces.
func (c Compared) encode() string {
	var entries []string
	for shape, size := range c {
		entries = append(entries, fmt.Sprintf("%s=%d", shape, size))
	}
	return strings.Join(entries, " ")
}

// parseCompared parses the output of Compared.encode. It skips invalid entries, which treats their shapes as
// never compared.
func parseCompared(text string) Compared {
	c := Compared{}
	for entry := range strings.FieldsSeq(text) {
		name, number, _ := strings.Cut(entry, "=")
		shape, shapeErr := tuple.ParseShape(name)
		size, sizeErr := strconv.Atoi(number)
		if shapeErr == nil && sizeErr == nil {
			c[shape] = size
		}
	}
	return c
}

// serverRun is an SQL expression whose value changes when the server restarts. It detects restarts even
// behind a pooler, which hides them from its clients.
//
// The server's start time alone is not enough, because it stays the same after a backend crash. Crash
// recovery does reset the statistics, so the expression includes the time of the last reset.
const serverRun = "concat(extract(epoch FROM pg_postmaster_start_time()), ' ', extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()))"

// storedDefinition returns an SQL expression that reads a sync's definition. The definition is stored as a
// function body. The expression reads the body from the catalog, because a function call would ignore the
// transaction's snapshot.
func storedDefinition(sync string) string {
	return `(SELECT prosrc FROM pg_catalog.pg_proc JOIN pg_catalog.pg_namespace n ON n.oid = pronamespace
    WHERE nspname = ` + literal(schemaOf(sync)) + ` AND proname = 'definition' AND pronargs = 0 AND prosrc ^@ 'SELECT $file_')`
}

// currentVersion returns an SQL expression whose value changes when the sync's definition changes, the server
// restarts, or the marks table is truncated. It sees a truncation even if that happened after the
// transaction's snapshot was taken.
func (db *DB) currentVersion() string {
	return fmt.Sprintf("concat_ws(' ', %s, pg_relation_filenode(%s), encode(sha256(textsend(%s)), 'hex'))",
		serverRun, literal(db.schema+".marks"), storedDefinition(db.name))
}

func (db *DB) notInstalled() error {
	return setupErrorf("the sync %s is not installed in the database, or this role may not use its tables; check the name, and %s", db.name, applyAgain)
}

// Load reads the sync's state from the database, and makes db use the stored definition. The error may be a
// *SetupError.
func (db *DB) Load(ctx context.Context) (Installation, error) {
	rows, err := db.work.queryWithin(ctx, db.watchdog.base, fmt.Sprintf(`SELECT %[1]s, %[2]s, destination, registration IS NOT NULL, compared,
		current_setting('default_transaction_isolation') FROM %[3]s, %[4]s WHERE NOT EXISTS (SELECT FROM %[5]s.marks LIMIT 0)`,
		storedDefinition(db.name), db.currentVersion(), db.row("state"), db.row("lease"), db.schema))
	if db.IsConnected(ctx) && (isSetupError(err) || (err == nil && len(rows) == 0)) {
		return Installation{}, db.notInstalled()
	}
	if err != nil {
		return Installation{}, err
	}
	row := rows[0]
	db.isReadCommitted = row[5] == "read committed"
	// Reload the definition only if it may have changed, because reloading discards the verification results.
	// Each verification writes a parse tree to the server's log, so a follower in a restart loop would flood
	// the log.
	if row[1] != db.version {
		file, err := db.parseDefinition(row[0])
		if err != nil {
			return Installation{}, err
		}
		db.Use(file)
		db.version = row[1]
	}
	return Installation{File: db.file, Destination: row[2], HasRegistered: row[3] == sqlTrue, Compared: parseCompared(row[4])}, nil
}

// Definition returns the sync's definition as stored in the database. It needs no privileges. The error may
// be a *SetupError.
func (db *DB) Definition(ctx context.Context) (*syncfile.File, error) {
	rows, err := db.work.queryWithin(ctx, db.watchdog.base, "SELECT "+storedDefinition(db.name))
	if err != nil {
		return nil, err
	}
	return db.parseDefinition(rows[0][0])
}

func (db *DB) parseDefinition(body string) (*syncfile.File, error) {
	match := definitionText.FindStringSubmatch(body)
	if match == nil {
		return nil, db.notInstalled()
	}
	file, err := syncfile.Parse(schemaOf(db.name)+".definition", []byte(match[1]))
	if err != nil {
		return nil, setupErrorf("%v; %s", err, applyAgain)
	}
	if file.Name != db.name {
		return nil, db.notInstalled()
	}
	return file, nil
}

// Claim binds an unbound sync to the given destination, and saves the state of the mass deletion guard. It
// returns ErrFenced if the sync is already bound elsewhere. Call it inside Lead, at least once before
// registering with pemba.
func (db *DB) Claim(ctx context.Context, destination string, compared Compared) error {
	changes := fmt.Sprintf("destination = %s, compared = %s", literal(destination), literal(compared.encode()))
	condition := fmt.Sprintf("coalesce(destination, %s) = %[1]s AND %s", literal(destination), db.holdsLease())
	return db.commitFenced(ctx, "bind the sync", db.update("state", changes, condition))
}

// Bind binds the sync to a new destination. Followers of the previous destination cannot finish any more
// rounds.
func (db *DB) Bind(ctx context.Context, destination string) error {
	if _, err := db.Load(ctx); err != nil {
		return err
	}
	changes := "destination = " + literal(destination) + ", registration = NULL, layouts = '', snapshot = NULL, token = NULL"
	return db.commitFenced(ctx, "bind the sync", db.update("state", changes, "true"))
}

// commitFenced runs the statements, and waits for the synchronous standby to confirm the commit. It returns
// ErrFenced if the statements produce no row.
func (db *DB) commitFenced(ctx context.Context, action, statements string) error {
	rows, err := db.work.commit(ctx, statements)
	if err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	if len(rows) == 0 {
		return ErrFenced
	}
	return nil
}

// IsConnected reports whether the connection is still open. Use it after an error to tell a failed statement
// from a lost connection.
func (db *DB) IsConnected(ctx context.Context) bool {
	return ctx.Err() == nil && db.work.pg != nil && !db.work.pg.IsClosed()
}
