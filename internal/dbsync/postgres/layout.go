package postgres

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

// A layout holds what Verify has learned about the database. It is valid while the fingerprint stays the same.
type layout struct {
	queries map[tuple.Shape]query
	// relations holds the OIDs of the listed tables, and of the tables and views that the queries read.
	relations []string
	// withoutTruncateTrigger holds the OIDs of the tables whose truncation leaves no mark.
	withoutTruncateTrigger []string
	fingerprint            string
}

// withFamily returns a WITH clause for the table "family", which holds the given OIDs and those of their
// partitions and children. oids is an SQL expression.
func withFamily(oids string) string {
	return "WITH RECURSIVE family(oid) AS (SELECT unnest(" + oids + ") UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid)"
}

// fingerprint returns a hash that changes whenever the result of a query can have changed without a mark.
//
// It uses the xmin of catalog rows instead of their content. So it also notices a trigger that was
// disabled and enabled again, and an ALTER TABLE that rewrote a column without changing its type.
func (s *Snapshot) fingerprint(ctx context.Context, l *layout) (string, error) {
	rows, err := s.run(ctx, fmt.Sprintf(`%s
		SELECT extract(epoch FROM pg_postmaster_start_time()), sha256(textsend(string_agg(ROW(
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
		withFamily(array(l.relations, "oid")), array(l.withoutTruncateTrigger, "oid"), literal(triggerPrefix(s.db.file.Name))))
	if err != nil {
		return "", err
	}
	return rows[0][0] + rows[0][1], nil
}
