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

// A target says which tuples the key of a mark selects. Its shape identifies a relation of the file.
type target struct {
	shape tuple.Shape
	side  side
}

// source is the value of marks.source for the marks that a round keeps for t.
func (t target) source() string { return t.shape.String() + " " + string(t.side) }

// A trigger marks the values of one column for one sync. In the database, it consists of a function, and
// a trigger on each partition. Relations that use the same column share it, so that the application writes
// only one mark. TRUNCATE needs no trigger; see Snapshot.layouts.
type trigger struct {
	sync  string
	table syncfile.TableName
	// column is empty if the trigger marks whole relations.
	column  string
	targets []target
}

// triggersOf returns the triggers that some relations of a sync need, in the order of their first use.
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

// source is the value of marks.source for the marks of t.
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

// name is the name of the function and of the trigger.
func (t trigger) name() string { return triggerPrefix(t.sync) + shortHash(t.source()) }

// unchangedPlaceholder is the word that install.sql replaces with the condition of a body. Only the database knows
// which columns a query reads.
const unchangedPlaceholder = "UNCHANGED"

// body returns the code of the function. A NULL key marks whole relations. That is also the result of any
// error in computing a key, for example after a migration, so the application's writes do not fail. Unlike a
// cast, concat cannot call code that the table's owner has defined. PL/pgSQL prepares each expression again
// in every transaction, so the code evaluates as few of them as possible.
//
// unchanged is the condition under which an update needs no mark. If a migration has broken it, the update is marked.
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

// applyAgain is the remedy for everything that InstallSQL repairs.
const applyAgain = `apply the output of "pemba sync sql"`

// verifyTriggers returns a *SetupError unless every listed table and all its partitions and children have their triggers,
// and these compare all columns that the query reads.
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
