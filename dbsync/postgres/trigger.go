package postgres

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/tuple"
)

// A side tells whether a key is an object ID or a subject ID. Its value is the name of the corresponding
// query column.
type side string

const (
	objectSide  side = "object"
	subjectSide side = "subject"
	// noSide is used for tables that the sync file lists as "all", which have no key column.
	noSide side = "all"
)

// A tableKey names the column that a trigger records when a row changes. The column is empty if the side is
// noSide.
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

// A target identifies the tuples that a change mark affects. The shape selects a relation in the sync file.
// The side tells whether the mark's key is an object ID or a subject ID.
type target struct {
	shape tuple.Shape
	side  side
}

// source returns the value to store in the "source" column when a mark for t is kept for a later round.
func (t target) source() string { return t.shape.String() + " " + string(t.side) }

// A trigger records changes to one table, by inserting the key column of each changed row into the marks
// table. In the database, it consists of one function and a row trigger on each partition.
//
// Relations that use the same key column share a trigger, so that each change writes only one mark. TRUNCATE
// is detected without a trigger; see Snapshot.layouts.
type trigger struct {
	sync  string
	table syncfile.TableName
	// column is the key column. If it is empty, each change marks whole relations.
	column  string
	targets []target
}

// triggersOf returns the triggers that the given relations need, in the order of their first use.
func triggersOf(sync string, relations ...syncfile.Relation) []trigger {
	var triggers []trigger
	for _, relation := range relations {
		for _, table := range relation.Tables {
			for _, key := range keysOf(table) {
				i := slices.IndexFunc(triggers, func(t trigger) bool { return t.table == table.Name && t.column == key.column })
				if i < 0 {
					i = len(triggers)
					triggers = append(triggers, trigger{sync: sync, table: table.Name, column: key.column})
				}
				triggers[i].targets = append(triggers[i].targets, target{relation.Shape, key.side})
			}
		}
	}
	return triggers
}

// source returns the value that t writes to the column marks.source.
func (t trigger) source() string {
	if t.column == "" {
		return t.table.String()
	}
	return t.table.String() + "(" + t.column + ")"
}

// triggerPrefix returns the common prefix of a sync's trigger and function names. The names are built from
// hashes, because PostgreSQL truncates names to 63 bytes.
func triggerPrefix(sync string) string { return "pemba_" + shortHash(sync) + "_" }

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", sum[:6])
}

// name returns the name of both the trigger and its function.
func (t trigger) name() string { return triggerPrefix(t.sync) + shortHash(t.source()) }

// unchangedPlaceholder stands for the "row is unchanged" condition in a trigger function. install.sql fills
// it in, because only the database knows which columns a query reads.
const unchangedPlaceholder = "UNCHANGED"

// body returns the PL/pgSQL source of the trigger function. The argument is an SQL condition that is true for
// updates that need no mark.
//
// The trigger must never make the application's writes fail, even after a migration. If the condition raises
// an error, the trigger writes a mark anyway. If computing the key raises an error, it writes a NULL key,
// which marks whole relations.
//
// The trigger uses concat instead of a cast, because a cast could call code defined by the table's owner. It
// evaluates as few expressions as possible, because PL/pgSQL prepares each one again in every transaction.
func (t trigger) body(unchanged string) string {
	skip := fmt.Sprintf(`IF TG_OP = 'UPDATE' THEN
      BEGIN
        IF %s THEN
          RETURN NULL;
        END IF;
      EXCEPTION WHEN OTHERS THEN
        NULL;
      END;
    END IF;`, unchanged)
	insert := fmt.Sprintf("INSERT INTO %s.marks (source, key) VALUES (%s,", identifier(schemaOf(t.sync)), literal(t.source()))

	if t.column == "" {
		return fmt.Sprintf(`
  BEGIN
    %s
    %s NULL);
    RETURN NULL;
  END `, skip, insert)
	}

	return fmt.Sprintf(`
  DECLARE
    key text;
    old_key text;
  BEGIN
    %[3]s
    BEGIN
      IF TG_OP = 'INSERT' THEN
        key := concat(NEW.%[2]s);
      ELSIF TG_OP = 'UPDATE' THEN
        key := concat(NEW.%[2]s);
        old_key := concat(OLD.%[2]s);
      ELSIF TG_OP = 'DELETE' THEN
        key := concat(OLD.%[2]s);
      END IF;
    EXCEPTION WHEN OTHERS THEN
      key := NULL;
    END;
    %[1]s key);
    IF old_key <> key THEN
      %[1]s old_key);
    END IF;
    RETURN NULL;
  END `, insert, identifier(t.column), skip)
}

// rowTriggerType is the value of pg_trigger.tgtype for AFTER INSERT OR UPDATE OR DELETE FOR EACH ROW.
const rowTriggerType = 29

// applyAgain is the advice in error messages for any problem that rerunning InstallSQL fixes.
const applyAgain = `apply the output of "pemba sync sql"`

// verifyTriggers checks that the triggers are installed on every listed table, including its partitions and
// child tables. It also checks that they watch every column that the query reads. It returns a *SetupError if
// either check fails.
func (v *verifier) verifyTriggers(ctx context.Context) error {
	for _, t := range triggersOf(v.snapshot.db.name, v.relation) {
		compared, err := v.comparedColumns(ctx, t)
		if err != nil {
			return err
		}
		rows, err := v.snapshot.run(ctx, fmt.Sprintf(`%s SELECT oid::regclass FROM family WHERE NOT EXISTS (
			SELECT FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_namespace n ON n.oid = pronamespace
			WHERE tgrelid = family.oid AND tgenabled = 'A' AND tgqual IS NULL AND tgattr = '' AND tgtype = %d AND prosecdef
			AND nspname = %s AND proname = %s AND tgname = proname AND btrim(replace(prosrc, E'\r', '')) = btrim(%s))`,
			withFamily(regclass(t.table)), rowTriggerType, literal(schemaOf(t.sync)), literal(t.name()), literal(t.body(compared.condition()))))
		if err != nil {
			return err
		}
		if len(rows) > 0 {
			return setupErrorf("on the table %s, the trigger for %s is missing, changed or not ENABLE ALWAYS; %s", rows[0][0], t.source(), applyAgain)
		}
		if err := v.requireCompared(ctx, t, compared); err != nil {
			return err
		}
	}
	return nil
}
