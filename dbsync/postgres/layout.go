package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// A layout holds what Verify has learned about the database. It is valid while the fingerprint stays the same.
type layout struct {
	report  Report
	queries map[tuple.Shape]query
	// relations holds the OIDs of the listed tables, and of the tables and views that the queries read.
	relations []string
	// names is the text of an array with the names of relations, as the search path resolves them.
	names string
	// enums holds the OIDs of the enum types that the queries use, and composites those of the relations of their composite types.
	enums, composites []string
	// locks holds the statements that lock the listed tables and the views.
	locks string
	// partitioned holds the OIDs of the partitioned tables among relations.
	partitioned []string
	// withoutTruncateTrigger holds the OIDs of the tables whose truncation leaves no mark.
	withoutTruncateTrigger []string
	fingerprint            string
}

// serverRun is an SQL expression whose value changes when the server restarts. Behind a pooler, no
// connection fails to show that. After the crash of a backend, only the statistics start again.
const serverRun = "concat(extract(epoch FROM pg_postmaster_start_time()), ' ', extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()))"

// withFamily returns a WITH clause for the table "family", which holds the given OIDs and those of their
// partitions and children. oids is an SQL expression.
func withFamily(oids string) string {
	return "WITH RECURSIVE family(oid) AS (SELECT unnest(" + oids + ") UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid)"
}

// newLayout describes the given tables, views and types.
func (s *Snapshot) newLayout(ctx context.Context, queries map[tuple.Shape]query, relations []catalogEntry, types []string) (*layout, error) {
	l := &layout{queries: queries}
	for _, e := range relations {
		l.relations = append(l.relations, e.oid)
		if e.kind == partitionedTableKind {
			l.partitioned = append(l.partitioned, e.oid)
		}
	}
	slices.Sort(l.relations)
	l.relations = slices.Compact(l.relations)
	// A lock extends to partitions, and to the views below a view, for which the role needs no privileges.
	views, err := s.run(ctx, `SELECT oid::regclass FROM pg_class WHERE relkind = 'v' AND has_schema_privilege(relnamespace, 'USAGE')
		AND has_table_privilege(oid, 'SELECT') AND oid = ANY (`+array(l.relations, "oid")+")")
	if err != nil {
		return nil, err
	}
	names := slices.Concat(views...)
	for _, t := range triggersOf(s.db.file) {
		names = append(names, tableIdentifier(t.table))
	}
	if len(names) > 0 {
		l.locks = "LOCK " + strings.Join(names, ", ") + " IN ACCESS SHARE MODE;"
	}
	// Locking checks the privileges.
	if _, err := s.run(ctx, l.locks); err != nil {
		return nil, fmt.Errorf("lock the tables of %s: %w", s.db.file.Path, err)
	}
	l.enums, l.composites, err = s.expandTypes(ctx, types)
	if err != nil {
		return nil, err
	}
	l.fingerprint, err = s.fingerprint(ctx, l)
	if err != nil {
		return nil, err
	}
	// The names come last, so that they cannot be out of date while the fingerprint is current.
	rows, err := s.run(ctx, "SELECT "+l.currentNames())
	if err != nil {
		return nil, err
	}
	l.names = rows[0][0]
	return l, nil
}

// currentNames returns an SQL expression for the value of l.names. It ignores the snapshot, as the names in queries do.
func (l *layout) currentNames() string { return array(l.relations, "regclass") + "::text" }

// expandTypes returns the values for layout.enums and layout.composites. It looks into arrays, domains and composite types.
func (s *Snapshot) expandTypes(ctx context.Context, types []string) (enums, composites []string, err error) {
	rows, err := s.run(ctx, `WITH RECURSIVE used(oid) AS (
			SELECT unnest(`+array(types, "oid")+`) UNION SELECT part FROM used JOIN pg_type USING (oid),
				unnest(ARRAY[typelem, typbasetype] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)) AS part
		)
		SELECT typtype, oid, typrelid FROM used JOIN pg_type USING (oid)`)
	for _, row := range rows {
		switch row[0] {
		case "e":
			enums = append(enums, row[1])
		case "c":
			composites = append(composites, row[2])
		}
	}
	return enums, composites, err
}

// requireSameTables returns ErrChanged if the queries can have read other tables than those of the snapshot. The
// locks do not prevent attaching a partition, renaming a schema, or creating a table that hides another one.
func (s *Snapshot) requireSameTables(ctx context.Context) error {
	l := s.db.layout
	statements := "SELECT WHERE " + l.currentNames() + " <> " + literal(l.names)
	if len(l.partitioned) > 0 {
		// Unlike the table pg_inherits, the function ignores the snapshot.
		statements += "; SELECT FROM unnest(" + array(l.partitioned, "oid") + `) AS parent, pg_partition_tree(parent)
			WHERE level > 0 AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = relid AND inhparent = parentrelid)`
	}
	rows, err := s.run(ctx, statements)
	if err == nil && len(rows) > 0 {
		return ErrChanged
	}
	return err
}

// fingerprint returns a text that changes whenever the result of a query can have changed without a mark.
//
// It uses the xmin of catalog rows instead of their content. So it also notices a trigger that was
// disabled and enabled again, and an ALTER TABLE that rewrote a column without changing its type.
func (s *Snapshot) fingerprint(ctx context.Context, l *layout) (string, error) {
	rows, err := s.run(ctx, fmt.Sprintf(`%s
		SELECT %s, sha256(textsend(string_agg(ROW(
			c.oid, relname, relnamespace::regnamespace, pg_table_is_visible(c.oid), relowner, relrowsecurity, relforcerowsecurity,
			CASE WHEN c.oid = ANY (%s) THEN relfilenode END,
			ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum),
			ARRAY(SELECT xmin FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno),
			ARRAY(SELECT xmin FROM pg_rewrite WHERE ev_class = c.oid ORDER BY rulename),
			ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid AND indisunique AND indisvalid ORDER BY 1),
			ARRAY(SELECT ROW(xmin, (SELECT hashtext(prosrc) FROM pg_proc WHERE oid = tgfoid))
				FROM pg_trigger WHERE tgrelid = c.oid AND starts_with(tgname, %s) ORDER BY tgname)
		)::text, '' ORDER BY c.oid))),
			ARRAY(SELECT xmin FROM pg_enum WHERE enumtypid = ANY (%s) ORDER BY oid),
			ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = ANY (%s) ORDER BY attrelid, attnum)
		FROM pg_class c WHERE c.oid = ANY (ARRAY(SELECT oid FROM family))`,
		withFamily(array(l.relations, "oid")), serverRun, array(l.withoutTruncateTrigger, "oid"), literal(triggerPrefix(s.db.file.Name)),
		array(l.enums, "oid"), array(l.composites, "oid")))
	if err != nil {
		return "", err
	}
	return strings.Join(rows[0], " "), nil
}
