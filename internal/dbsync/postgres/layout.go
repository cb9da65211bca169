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

// newLayout describes the given tables and views.
func (s *Snapshot) newLayout(ctx context.Context, queries map[tuple.Shape]query, relations []catalogEntry) (*layout, error) {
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
	l.fingerprint, err = s.fingerprint(ctx, l)
	return l, err
}

// requireSamePartitions returns ErrChanged if a partition was attached after the snapshot. The locks do not
// prevent that, and queries would show its rows at once.
func (s *Snapshot) requireSamePartitions(ctx context.Context) error {
	if len(s.db.layout.partitioned) == 0 {
		return nil
	}
	// Unlike the table pg_inherits, the function ignores the snapshot.
	rows, err := s.run(ctx, "SELECT FROM unnest("+array(s.db.layout.partitioned, "oid")+`) AS parent, pg_partition_tree(parent)
		WHERE level > 0 AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = relid AND inhparent = parentrelid)`)
	if err == nil && len(rows) > 0 {
		return ErrChanged
	}
	return err
}

// fingerprint returns a hash that changes whenever the result of a query can have changed without a mark.
//
// It uses the xmin of catalog rows instead of their content. So it also notices a trigger that was
// disabled and enabled again, and an ALTER TABLE that rewrote a column without changing its type.
func (s *Snapshot) fingerprint(ctx context.Context, l *layout) (string, error) {
	rows, err := s.run(ctx, fmt.Sprintf(`%s
		SELECT %s, sha256(textsend(string_agg(ROW(
			c.oid, relname, relnamespace::regnamespace, pg_table_is_visible(c.oid), relowner, relrowsecurity, relforcerowsecurity,
			CASE WHEN c.oid = ANY (%s) THEN relfilenode END,
			ARRAY(SELECT ROW(xmin, ARRAY(SELECT xmin FROM pg_enum WHERE enumtypid = atttypid ORDER BY oid))
				FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum),
			ARRAY(SELECT xmin FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno),
			ARRAY(SELECT xmin FROM pg_rewrite WHERE ev_class = c.oid ORDER BY rulename),
			ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid AND indisunique AND indisvalid ORDER BY 1),
			ARRAY(SELECT ROW(xmin, (SELECT hashtext(prosrc) FROM pg_proc WHERE oid = tgfoid))
				FROM pg_trigger WHERE tgrelid = c.oid AND starts_with(tgname, %s) ORDER BY tgname)
		)::text, '' ORDER BY c.oid)))
		FROM pg_class c WHERE c.oid = ANY (ARRAY(SELECT oid FROM family))`,
		withFamily(array(l.relations, "oid")), serverRun, array(l.withoutTruncateTrigger, "oid"), literal(triggerPrefix(s.db.file.Name))))
	if err != nil {
		return "", err
	}
	return rows[0][0] + rows[0][1], nil
}
