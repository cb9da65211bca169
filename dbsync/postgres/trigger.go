package postgres

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/tuple"
)

// A side says which ID of a tuple a key is. Its value is the name of the query's column.
type side string

const (
	objectSide  side = "object"
	subjectSide side = "subject"
	// noSide belongs to tables that are listed as "all".
	noSide side = "all"
)

// A tableKey is a column whose values are marked. The column is empty for noSide.
type tableKey struct {
	side   side
	column string
}

func keysOf(table syncfile.Table) []tableKey {
	if table.IsAll() {
		return []tableKey{{side: noSide}}
	}
	keys := []tableKey{{objectSide, table.Object}, {subjectSide, table.Subject}}
	return slices.DeleteFunc(keys, func(k tableKey) bool { return k.column == "" })
}

// A target says which tuples the key of a mark selects.
type target struct {
	shape tuple.Shape
	side  side
}

// source is the value of pemba.marks.source for the marks that a round keeps for t.
func (t target) source() string { return t.shape.String() + " " + string(t.side) }

// A trigger marks the values of one column for one sync. In the database, it consists of a function, and
// on each partition a trigger for rows and a trigger for TRUNCATE. Relations that use the same column
// share it, so that the application writes only one mark.
type trigger struct {
	sync  string
	table syncfile.TableName
	// column is empty if the trigger marks whole relations.
	column  string
	targets []target
}

// triggersOf returns the triggers that a file needs, in the order of their first use.
func triggersOf(file *syncfile.File) []trigger {
	var triggers []trigger
	for _, relation := range file.Relations {
		for _, table := range relation.Tables {
			for _, key := range keysOf(table) {
				i := slices.IndexFunc(triggers, func(t trigger) bool { return t.table == table.Name && t.column == key.column })
				if i < 0 {
					i = len(triggers)
					triggers = append(triggers, trigger{sync: file.Name, table: table.Name, column: key.column})
				}
				triggers[i].targets = append(triggers[i].targets, target{relation.Shape, key.side})
			}
		}
	}
	return triggers
}

// source is the value of pemba.marks.source for the marks of t.
func (t trigger) source() string {
	if t.column == "" {
		return t.table.String()
	}
	return t.table.String() + "(" + t.column + ")"
}

// triggerPrefix starts the names of all triggers and trigger functions of a sync. The names consist of
// hashes because PostgreSQL cuts them after 63 bytes.
func triggerPrefix(sync string) string { return "pemba_" + shortHash(sync) + "_" }

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", sum[:6])
}

// name is the name of the function and of the trigger for rows.
func (t trigger) name() string { return triggerPrefix(t.sync) + shortHash(t.source()) }

// body returns the code of the function. A NULL key marks whole relations. That is also the result if a
// migration has renamed the column or changed its type, so the application's writes do not fail. Unlike a
// cast, concat cannot call code that the table's owner has defined. PL/pgSQL prepares each expression again
// in every transaction, so the code evaluates as few of them as possible.
func (t trigger) body() string {
	insert := fmt.Sprintf("INSERT INTO pemba.marks (sync, source, key) VALUES (%s, %s,", literal(t.sync), literal(t.source()))
	if t.column == "" {
		return fmt.Sprintf(`
  BEGIN
    %s NULL);
    RETURN NULL;
  END `, insert)
	}
	return fmt.Sprintf(`
  DECLARE
    key text;
    old_key text;
  BEGIN
    BEGIN
      IF TG_OP = 'INSERT' THEN
        key := concat(NEW.%[2]s);
      ELSIF TG_OP = 'UPDATE' THEN
        key := concat(NEW.%[2]s);
        old_key := concat(OLD.%[2]s);
      ELSIF TG_OP = 'DELETE' THEN
        key := concat(OLD.%[2]s);
      END IF;
    EXCEPTION WHEN undefined_column OR datatype_mismatch THEN
      key := NULL;
    END;
    %[1]s key);
    IF old_key <> key THEN
      %[1]s old_key);
    END IF;
    RETURN NULL;
  END `, insert, identifier(t.column))
}

// These values of pg_trigger.tgtype mean AFTER INSERT OR UPDATE OR DELETE FOR EACH ROW, and AFTER TRUNCATE.
const (
	rowTriggerType      = 29
	truncateTriggerType = 32
)

// VerifyTriggers checks that the statements of InstallSQL have been applied, and that every listed table
// and all its partitions and children have their triggers. Call it after Verify. Its errors are those of
// Verify, and ErrChanged.
//
// PostgreSQL copies only row triggers to a new partition. So a missing trigger for TRUNCATE is only a
// warning, and truncating such a table causes ErrChanged instead of a mark.
func (db *DB) VerifyTriggers(ctx context.Context) (warnings []string, err error) {
	s, err := db.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	fix := fmt.Sprintf(`apply the statements that "pemba sync sql %s --role ROLE" prints`, db.file.Path)
	rows, err := s.run(ctx, "SELECT FROM pemba.syncs JOIN pemba.leases ON sync = name WHERE name = "+db.name+" AND NOT EXISTS (SELECT FROM pemba.marks LIMIT 0)")
	if isSetupError(err) || err == nil && len(rows) == 0 {
		return nil, setupErrorf("the sync %s is not installed in the database, or this role may not use its tables; %s", db.file.Name, fix)
	}
	if err != nil {
		return nil, err
	}
	updated := *db.layout
	updated.withoutTruncateTrigger = nil
	for _, t := range triggersOf(db.file) {
		exists := fmt.Sprintf(`EXISTS (SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = tgfoid
			WHERE tgrelid = family.oid AND tgenabled = 'A' AND tgqual IS NULL AND tgattr = '' AND prosecdef AND proname = %s
			AND btrim(replace(prosrc, E'\r', '')) = btrim(%s) AND tgtype =`, literal(t.name()), literal(t.body()))
		rows, err := s.run(ctx, fmt.Sprintf("%s SELECT oid, oid::regclass, %s %d), %s %d) FROM family",
			withFamily(regclass(t.table)), exists, rowTriggerType, exists, truncateTriggerType))
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			oid, name, hasRowTrigger, hasTruncateTrigger := row[0], row[1], row[2] == sqlTrue, row[3] == sqlTrue
			if !hasRowTrigger {
				return nil, setupErrorf("on the table %s, the trigger for %s is missing, changed or not ENABLE ALWAYS; %s", name, t.source(), fix)
			}
			if !hasTruncateTrigger && !slices.Contains(updated.withoutTruncateTrigger, oid) {
				updated.withoutTruncateTrigger = append(updated.withoutTruncateTrigger, oid)
				warnings = append(warnings, fmt.Sprintf("the table %s has no trigger for TRUNCATE, so truncating it causes a whole comparison; %s", name, fix))
			}
		}
	}
	updated.fingerprint, err = s.fingerprint(ctx, &updated)
	if err != nil {
		return nil, err
	}
	db.layout = &updated
	return warnings, nil
}
