package client

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// A Dialect is the SQL dialect of a database.
type Dialect string

const (
	// PostgreSQL uses the placeholders $1, $2 and so on, one for each list of IDs. If the driver prepares
	// statements, as pgx does, set plan_cache_mode=force_custom_plan, because a generic plan is very slow for
	// a large filter.
	PostgreSQL Dialect = "postgresql"
	// MySQL is also the dialect of MariaDB. It has one placeholder for each ID.
	MySQL Dialect = "mysql"
	// SQLite has one placeholder for each list of IDs, and needs the built-in function json_each.
	SQLite Dialect = "sqlite"
)

// SQL renders f as a parenthesized condition for a WHERE clause. IDs are always passed as parameters, and
// never appear in the text.
//
// If the query has parameters before the condition, pass them as args. The result allArgs is a copy of args,
// followed by the filter's parameters.
//
// The condition contains the table names from Column.SQL verbatim, so use it only in queries whose table
// aliases you control. With an ORM, use [Fold].
//
// SQL fails if f is nil, the dialect is unknown, or a column has no SQL expression.
func (f *RowFilter) SQL(dialect Dialect, args ...any) (condition string, allArgs []any, err error) {
	if !f.isInitialized() {
		return "", nil, errNoFilter
	}
	if dialect != PostgreSQL && dialect != MySQL && dialect != SQLite {
		return "", nil, fmt.Errorf("render a row filter: unknown dialect %q; use PostgreSQL, MySQL or SQLite", dialect)
	}
	for name, column := range f.request.Columns {
		if column.SQL == "" {
			return "", nil, fmt.Errorf("render a row filter: the column %q has no SQL expression", name)
		}
	}
	r := sqlRenderer{dialect: dialect, columns: f.request.Columns, args: slices.Clone(args)}
	condition = foldNode(f.root, FoldFuncs[string]{
		In: r.in,
		// Use IS NOT TRUE, because NOT would drop the rows for which the comparison is NULL.
		NotIn: func(column string, ids []string) string { return "(" + r.in(column, ids) + " IS NOT TRUE)" },
		Or:    func(operands []string) string { return "(" + strings.Join(operands, " OR ") + ")" },
		And:   func(operands []string) string { return "(" + strings.Join(operands, " AND ") + ")" },
	})
	return condition, slices.Clip(r.args), nil
}

// A sqlRenderer renders the leaves of a filter as SQL, and collects their parameters. All parameters are
// strings, because every driver passes strings unchanged. The TypeScript and Python clients must render the
// same text; see test/suites/sql.
type sqlRenderer struct {
	dialect Dialect
	columns Columns
	args    []any
}

func (r *sqlRenderer) in(name string, ids []string) string {
	if len(ids) == 0 {
		return "(1 = 0)"
	}
	column := r.columns[name]
	if column.Type == UUIDColumn && r.dialect != PostgreSQL {
		// On databases without a UUID type, Django and SQLAlchemy store UUIDs without hyphens.
		ids = slices.Clone(ids)
		for _, id := range ids {
			ids = append(ids, strings.ReplaceAll(id, "-", ""))
		}
	}
	test := "(" + column.SQL + ")"
	switch {
	case column.Type == BooleanColumn:
		// A boolean column needs no comparison.
	case r.dialect == PostgreSQL:
		test = r.postgreSQL(test, column.Type, ids)
	case r.dialect == MySQL:
		test = r.mySQL(test, column.Type, ids)
	default:
		test = r.sqlite(test, column.Type, ids)
	}
	return "(" + strings.Replace(cmp.Or(column.Template, templateSlot), templateSlot, test, 1) + ")"
}

var arrayEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func (r *sqlRenderer) postgreSQL(value string, t ColumnType, ids []string) string {
	elements := make([]string, len(ids))
	for i, id := range ids {
		elements[i] = `"` + arrayEscaper.Replace(id) + `"`
	}
	r.args = append(r.args, "{"+strings.Join(elements, ",")+"}")
	switch t {
	case IntegerColumn:
		return fmt.Sprintf("%s = ANY (CAST($%d AS bigint[]))", value, len(r.args))
	case Int32Column:
		// PostgreSQL looks values up in a hash table only if the array has the column's type. Otherwise it scans the array for each row.
		return fmt.Sprintf("%s = ANY (CAST($%d AS integer[]))", value, len(r.args))
	case UUIDColumn:
		return fmt.Sprintf("%s = ANY (CAST($%d AS uuid[]))", value, len(r.args))
	}
	// Use the database's default collation, which is always case-sensitive. The column's own collation may
	// not be.
	return fmt.Sprintf(`%s = ANY (CAST($%d AS text[]) COLLATE "default")`, value, len(r.args))
}

func (r *sqlRenderer) mySQL(value string, t ColumnType, ids []string) string {
	for _, id := range ids {
		r.args = append(r.args, id)
	}
	others := len(ids) - 1
	switch t {
	case IntegerColumn, Int32Column:
		// Without the casts, the comparison could use floating point.
		return value + " IN (CAST(? AS SIGNED)" + strings.Repeat(", CAST(? AS SIGNED)", others) + ")"
	case UUIDColumn:
		return value + " IN (?" + strings.Repeat(", ?", others) + ")"
	}
	// Compare with utf8mb4_bin, which is case-sensitive. Setting the collation on one element sets it for the
	// whole list. That collation still ignores trailing spaces, so also require that the value has none.
	return fmt.Sprintf("(%[1]s IN (CONVERT(? USING utf8mb4) COLLATE utf8mb4_bin%[2]s) AND LENGTH(%[1]s) = LENGTH(RTRIM(%[1]s)))",
		value, strings.Repeat(", ?", others))
}

func (r *sqlRenderer) sqlite(value string, t ColumnType, ids []string) string {
	if t == IntegerColumn || t == Int32Column {
		r.args = append(r.args, "["+strings.Join(ids, ",")+"]")
	} else {
		array, _ := json.Marshal(ids) // Encoding strings cannot fail.
		r.args = append(r.args, string(array))
	}
	if t == TextColumn {
		value += " COLLATE BINARY"
	}
	// The unary plus removes SQLite's type affinity. Without it, integer IDs would never match a text column,
	// so excluded rows would be returned.
	return value + " IN (SELECT +value FROM json_each(?))"
}
