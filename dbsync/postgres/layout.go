package postgres

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

// A layout caches the result of verifying one relation's query, including the database objects that the query
// depends on. It is valid as long as its fingerprint stays the same.
type layout struct {
	report Report
	query  query
	// hasPolicies is true if row-level security policies apply to the query. These policies have been
	// verified to hide no rows.
	hasPolicies bool
	// tables holds the OIDs of all tables and views that the query reads. It also includes the tables listed
	// in the sync file, and their partitions.
	tables []string
	// partitioned holds the OIDs of the partitioned tables. It is a subset of the previous field.
	partitioned []string
	// enums holds the OIDs of the enum types that the query uses. composites holds the pg_class OIDs of the
	// composite types that it uses.
	enums, composites []string
	// functions and operators hold the OIDs of the functions and operators that the query calls.
	functions, operators []string
	// locked holds the quoted names of the tables and views that a snapshot must lock.
	locked []string
	// names records how table names and roles were resolved during verification. See currentNames.
	names string

	// fingerprint changes whenever the query's meaning may have changed, or a trigger may have missed a
	// change.
	fingerprint string

	// After a timeout, the query is not retried until these times. Full scans and key lookups back off
	// separately, because lookups often still work and can deliver revocations.
	allRetryAt, keysRetryAt time.Time
}

// withFamily returns a WITH clause that defines "family" as the given tables plus all their partitions and
// child tables. The argument is an SQL expression for an array of table OIDs.
func withFamily(oids string) string {
	return "WITH RECURSIVE family(oid) AS (SELECT unnest(" + oids + ") UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid)"
}

// newLayout builds the layout for a query that v has verified successfully.
func (v *verifier) newLayout(ctx context.Context) (*layout, error) {
	s := v.snapshot
	result := &layout{report: v.report, query: v.query, hasPolicies: v.hasPolicies, functions: v.functions, operators: v.operators}
	for _, e := range v.relations {
		result.tables = append(result.tables, e.oid)
		if e.kind == partitionedTableKind {
			result.partitioned = append(result.partitioned, e.oid)
		}
	}
	slices.Sort(result.tables)
	result.tables = slices.Compact(result.tables)

	// Lock only the views that the role can read. The others are nested inside these, and PostgreSQL locks
	// nested views automatically, without requiring privileges on them.
	views, err := s.run(ctx, `SELECT oid::regclass FROM pg_class WHERE relkind = 'v' AND has_schema_privilege(relnamespace, 'USAGE')
		AND has_table_privilege(oid, 'SELECT') AND oid = ANY (`+array(result.tables, "oid")+")")
	if err != nil {
		return nil, err
	}
	result.locked = append(slices.Concat(views...), listedTables(v.relation)...)
	// Taking the locks verifies that the role has the necessary privileges.
	if _, err := s.run(ctx, lockStatement(result.locked)); err != nil {
		return nil, err
	}

	result.enums, result.composites, err = s.expandTypes(ctx, v.types)
	if err != nil {
		return nil, err
	}
	catalog, err := s.readCatalog(ctx, result)
	if err != nil {
		return nil, err
	}
	result.fingerprint, _ = catalog.describe(result)

	// Read the names after the fingerprint. In the opposite order, a concurrent change could leave outdated
	// names next to a current fingerprint.
	rows, err := s.run(ctx, "SELECT "+result.currentNames())
	if err != nil {
		return nil, err
	}
	result.names = rows[0][0]

	if result.hasPolicies {
		// Check the policies again, because a role may have changed since they were first checked.
		_, err = v.parse(ctx)
	}
	return result, err
}

// listedTables returns the quoted names of a relation's tables.
func listedTables(relation syncfile.Relation) []string {
	var names []string
	for _, table := range relation.Tables {
		names = append(names, tableIdentifier(table.Name))
	}
	return names
}

// lockStatement returns a statement that locks the named tables or views against migrations, or "" if names
// is empty.
func lockStatement(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "LOCK " + strings.Join(names, ", ") + " IN ACCESS SHARE MODE;"
}

// currentNames returns an SQL expression whose value changes when name resolution or roles change. The value
// contains the table names as resolved by the search path, and the roles that determine which policies apply.
// Like the queries themselves, the expression sees the latest names and roles, regardless of the snapshot.
func (l *layout) currentNames() string {
	names := array(l.tables, "regclass") + "::text"
	if !l.hasPolicies {
		return names
	}
	return names + ` || ARRAY(
		SELECT ROW(oid, rolbypassrls, rolsuper, ARRAY(SELECT g.oid FROM pg_roles g WHERE NOT r.rolsuper AND pg_has_role(r.oid, g.oid, 'USAGE') ORDER BY 1))
		FROM pg_roles r WHERE rolname = current_user OR oid IN (SELECT relowner FROM pg_class WHERE relkind = 'v' AND oid = ANY (` + array(l.tables, "oid") + `))
		ORDER BY oid)::text`
}

// expandTypes finds all enum and composite types that the given types use. It looks inside arrays, domains
// and composite types.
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

// changesDuringSnapshot returns SQL that detects schema changes during a snapshot. The SQL yields a row if
// the query may have read the wrong tables.
//
// Table locks do not prevent all such changes. It is still possible to attach a partition, rename a schema,
// create a table that shadows another, or change a role.
func (l *layout) changesDuringSnapshot() string {
	statements := "SELECT WHERE " + l.currentNames() + " <> " + literal(l.names)
	if len(l.partitioned) > 0 {
		// pg_partition_tree ignores the snapshot, but pg_inherits does not, so a difference reveals a new
		// partition.
		statements += "; SELECT FROM unnest(" + array(l.partitioned, "oid") + `) AS parent, pg_partition_tree(parent)
			WHERE level > 0 AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = relid AND inhparent = parentrelid)`
	}
	return statements
}

// compareLayouts takes the snapshot, and checks that the cached layouts are still valid. It discards any
// layout whose fingerprint has changed.
//
// If mayWait is set, a change results in errTablesChanged, and the caller should verify the relations again
// and retry. Otherwise the affected relations are recorded as failed.
func (s *Snapshot) compareLayouts(ctx context.Context, mayWait bool) error {
	var layouts []*layout
	for _, r := range s.db.verified() {
		layouts = append(layouts, r.layout)
	}
	catalog, err := s.readCatalog(ctx, layouts...)
	if err != nil {
		return err
	}
	for _, r := range s.db.verified() {
		switch fingerprint, _ := catalog.describe(r.layout); {
		case fingerprint == r.layout.fingerprint:
		case mayWait:
			r.layout = nil
			err = errTablesChanged
		default:
			s.db.fail(r, errTablesChanged)
		}
	}
	if err != nil {
		return err
	}
	for _, r := range s.db.verified() {
		_, files := catalog.describe(r.layout)
		s.layouts[r.Shape] = fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, r.Shapes, r.Query, r.layout.names, r.layout.fingerprint, files)))[:32]
	}
	return nil
}

// A catalog holds a version string for each database object. The string changes when the object's definition
// changes. Each key is an OID with a prefix such as "table ", "file " or "enum ".
type catalog map[string]string

// describe computes the current fingerprint of a layout. It also returns the file nodes of the layout's
// tables, which reveal a TRUNCATE.
func (c catalog) describe(l *layout) (fingerprint, files string) {
	join := func(prefix string, oids []string) string {
		values := []string{prefix}
		for _, oid := range oids {
			values = append(values, c[prefix+oid])
		}
		return strings.Join(values, ",")
	}
	types := join("enum ", l.enums) + join("composite ", l.composites)
	calls := join("function ", l.functions) + join("operator ", l.operators)
	return join("table ", l.tables) + types + calls, join("file ", l.tables)
}

// readCatalog reads the state of all database objects that the layouts depend on, in one statement.
//
// It records the xmin of each catalog row instead of its content. This reveals changes that leave the content
// the same, such as briefly disabling a trigger, or rewriting a column with ALTER TABLE.
//
// It includes all overloads of each function and operator, because adding an overload can change which one a
// query calls.
func (s *Snapshot) readCatalog(ctx context.Context, layouts ...*layout) (catalog, error) {
	var tables, enums, composites, functions, operators []string
	for _, l := range layouts {
		tables = append(tables, l.tables...)
		enums = append(enums, l.enums...)
		composites = append(composites, l.composites...)
		functions = append(functions, l.functions...)
		operators = append(operators, l.operators...)
	}

	rows, err := s.run(ctx, fmt.Sprintf(`
		SELECT 'table ', c.oid, sha256(textsend(ROW(
			relname, relnamespace::regnamespace, pg_table_is_visible(c.oid), relowner, relrowsecurity, relforcerowsecurity,
			CASE relkind WHEN 'v' THEN reloptions END,
			ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum),
			ARRAY(SELECT xmin FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno),
			ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = c.oid ORDER BY 1),
			ARRAY(SELECT xmin FROM pg_rewrite WHERE ev_class = c.oid ORDER BY rulename),
			ARRAY(SELECT xmin FROM pg_policy WHERE polrelid = c.oid ORDER BY polname),
			ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid AND indisunique AND indisvalid ORDER BY 1),
			ARRAY(SELECT ROW(xmin, (SELECT p.xmin FROM pg_proc p WHERE p.oid = tgfoid))
				FROM pg_trigger WHERE tgrelid = c.oid AND starts_with(tgname, %s) ORDER BY tgname)
		)::text))::text, relfilenode
		FROM pg_class c WHERE c.oid = ANY (%s)
		UNION ALL SELECT 'enum ', enumtypid, array_agg(xmin ORDER BY oid)::text, 0 FROM pg_enum WHERE enumtypid = ANY (%s) GROUP BY 2
		UNION ALL SELECT 'composite ', attrelid, array_agg(xmin ORDER BY attnum)::text, 0 FROM pg_attribute WHERE attrelid = ANY (%s) GROUP BY 2
		UNION ALL SELECT 'function ', f.oid, ARRAY(SELECT xmin FROM pg_proc WHERE proname = f.proname ORDER BY oid)::text, 0
			FROM pg_proc f WHERE f.oid = ANY (%s)
		UNION ALL SELECT 'operator ', o.oid, ARRAY(SELECT xmin FROM pg_operator WHERE oprname = o.oprname ORDER BY oid)::text, 0
			FROM pg_operator o WHERE o.oid = ANY (%s)`,
		literal(triggerPrefix(s.db.name)), array(tables, "oid"), array(enums, "oid"), array(composites, "oid"), array(functions, "oid"), array(operators, "oid")))

	c := catalog{}
	for _, row := range rows {
		c[row[0]+row[1]] = row[2]
		if row[0] == "table " {
			c["file "+row[1]] = row[3]
		}
	}
	return c, err
}
