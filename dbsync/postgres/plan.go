package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

// plainPlans makes the planner scan every partition sequentially. Each scan in the plan then lists all its
// conditions in one filter, regardless of statistics and indexes.
const plainPlans = `SET LOCAL enable_seqscan = on; SET LOCAL enable_indexscan = off; SET LOCAL enable_indexonlyscan = off;
	SET LOCAL enable_bitmapscan = off; SET LOCAL enable_partition_pruning = off; SET LOCAL constraint_exclusion = off;
	SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL quote_all_identifiers = off;`

// unknownKey is an SQL expression that stands for an arbitrary key. The planner treats it as a constant but
// does not know its value, so the resulting plan is valid for every key.
const unknownKey = `current_setting('pemba.key'::text, true)`

// verifyKey proves that a table's key column is correct: changing a row can affect only the tuples whose ID
// equals that row's key.
//
// It asks PostgreSQL to plan the query with a filter on one arbitrary ID. The planner pushes the filter down
// through joins, views and groups only where that preserves the result. So if every scan of the table ends up
// filtering on the key column, rows with other keys cannot affect the tuples for that ID.
func (v *verifier) verifyKey(ctx context.Context, table syncfile.TableName, family []catalogEntry, key tableKey) error {
	if key.side == noSide {
		return nil
	}

	const allowed = "an integer, a UUID or text with a deterministic collation"
	columnType, err := v.keyTypeOf(ctx, "SELECT "+identifier(key.column)+" FROM "+tableIdentifier(table))
	if err != nil {
		return fmt.Errorf("the key of %s: %w", table, err)
	}
	if columnType == "" {
		return setupErrorf(`the key column %s of %s is not %s; choose another column, or list the table as "all"`, key.column, table, allowed)
	}

	outputType, err := v.keyTypeOf(ctx, "SELECT q."+string(key.side)+v.query.from)
	if err != nil {
		return err
	}
	if outputType == "" {
		return setupErrorf(`the column %s of the query is not %s; return the key column unchanged, or list %s as "all"`, key.side, allowed, table)
	}

	scans, err := v.scans(ctx, fmt.Sprintf("q.%s = %s::%s", key.side, unknownKey, outputType))
	if err != nil {
		return err
	}
	for _, scan := range scans {
		columns := scan.restrictedColumns()
		isOfTable := slices.ContainsFunc(family, func(e catalogEntry) bool { return e.name == scan.table() })
		if isOfTable && !slices.ContainsFunc(columns, func(c restrictedColumn) bool { return c.name == key.column && c.keepsText(columnType) }) {
			return setupErrorf(`the key column %s of %s does not reach the column %s unchanged wherever the query reads the table; `+
				`correct the key, or list the table as "all", which self-joins, recursion, LIMIT and functions of the key need`, key.column, table, key.side)
		}
		if err := v.warnOfMissingIndex(ctx, scan.table(), columns); err != nil {
			return err
		}
	}
	return nil
}

// keyTypeOf returns the key type of a single-column query. It returns "" if the column cannot be used as a
// key.
func (v *verifier) keyTypeOf(ctx context.Context, sql string) (keyType, error) {
	fields, err := v.snapshot.describe(ctx, sql)
	if err != nil {
		return "", err
	}
	keyType := keyTypes[fields[0].DataTypeOID]
	if keyType != textKey {
		return keyType, nil
	}
	rows, err := v.snapshot.run(ctx, "SELECT FROM pg_collation WHERE collisdeterministic AND oid = to_regcollation(pg_collation_for(("+sql+" LIMIT 0)))")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return textKey, nil
}

// warnOfMissingIndex adds a warning if the table has no index for key lookups. It applies to every table that
// the query filters by the key, including joined tables.
func (v *verifier) warnOfMissingIndex(ctx context.Context, table syncfile.TableName, columns []restrictedColumn) error {
	if len(columns) == 0 {
		return nil
	}
	// Casting an integer or a UUID to text prevents the use of its index.
	rows, err := v.snapshot.run(ctx, fmt.Sprintf(`
		SELECT coalesce(pg_partition_root(attrelid), attrelid)::regclass,
			EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indkey[0] = attnum AND indisvalid), attcollation <> 0
		FROM pg_attribute WHERE attrelid = ANY (%s) AND attname = %s`, regclass(table), literal(columns[0].name)))
	if err != nil || len(rows) == 0 {
		return err
	}
	name := rows[0][0]
	hasIndex := rows[0][1] == sqlTrue
	isText := rows[0][2] == sqlTrue
	switch {
	case columns[0].cast == string(textKey) && !isText:
		v.warnf("the query casts the key column %s of %s to text, so no index finds its rows; remove the cast", columns[0].name, name)
	case !hasIndex:
		v.warnf("no index of %s starts with the column %s, so each change reads the whole table; create one", name, columns[0].name)
	}
	return nil
}

// A planNode is a node in the output of EXPLAIN.
type planNode struct {
	Schema, Alias, Filter string
	Table                 string `json:"Relation Name"`
	Plans                 []planNode
}

func (n planNode) table() syncfile.TableName {
	return syncfile.TableName{Schema: n.Schema, Table: n.Table}
}

// scans plans the query with an SQL condition, and returns the nodes that read tables.
func (v *verifier) scans(ctx context.Context, condition string) ([]planNode, error) {
	explain := "EXPLAIN (VERBOSE, COSTS OFF, FORMAT JSON) SELECT *" + v.query.from + " WHERE " + condition
	// Rolling back restores the settings.
	rows, err := v.snapshot.run(ctx, "SAVEPOINT plan;"+plainPlans+explain+"; ROLLBACK TO plan; RELEASE plan")
	if err != nil {
		return nil, err
	}
	var plans []struct{ Plan planNode }
	if err := json.Unmarshal([]byte(rows[0][0]), &plans); err != nil {
		return nil, fmt.Errorf("decode the plan: %w", err)
	}
	var nodes []planNode
	for _, p := range plans {
		nodes = append(nodes, p.Plan)
	}
	for i := 0; i < len(nodes); i++ {
		nodes = append(nodes, nodes[i].Plans...)
	}
	return slices.DeleteFunc(nodes, func(n planNode) bool { return n.Table == "" }), nil
}

// A restrictedColumn is a column that a scan filters on by comparing it with unknownKey, possibly after a
// cast.
type restrictedColumn struct{ name, cast string }

// keepsText reports whether c's cast leaves the text form of the column's values unchanged.
func (c restrictedColumn) keepsText(column keyType) bool {
	isToInteger := slices.Contains([]string{"smallint", "integer", "bigint"}, c.cast)
	return c.cast == "" || c.cast == string(textKey) || c.cast == string(column) || (isToInteger && column == integerKey)
}

// keyConditions matches a condition such as (m.id)::text = unknownKey, with the operands in either order. The
// capture groups are the alias, the column and the cast.
var keyConditions = func() []*regexp.Regexp {
	const name = `([a-z_][a-z0-9_]*|"(?:[^"]|"")+")`
	const column = `\(?` + name + `\.` + name + `(?:\)::([a-z]+))?`
	key := `\(*` + regexp.QuoteMeta(unknownKey) + `(?:\)::(?:bigint|uuid|text))*`
	return []*regexp.Regexp{regexp.MustCompile(`^` + column + ` = ` + key + `$`), regexp.MustCompile(`^` + key + ` = ` + column + `$`)}
}()

func (n planNode) restrictedColumns() []restrictedColumn {
	var columns []restrictedColumn
	for _, condition := range conjuncts(n.Filter) {
		for _, pattern := range keyConditions {
			match := pattern.FindStringSubmatch(condition)
			if match != nil && unquote(match[1]) == n.Alias {
				columns = append(columns, restrictedColumn{name: unquote(match[2]), cast: match[3]})
			}
		}
	}
	return columns
}

func unquote(name string) string {
	if !strings.HasPrefix(name, `"`) {
		return name
	}
	return strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
}

// conjuncts splits a filter from EXPLAIN at its top-level ANDs, and strips the outer parentheses from each
// part. It relies on EXPLAIN enclosing every operation in parentheses.
func conjuncts(filter string) []string {
	const and = " AND "
	var quote byte
	var depth, firstClose int
	for i := range len(filter) {
		c := filter[i]
		switch {
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '\'' || c == '"':
			quote = c
		case c == '(':
			depth++
		case c == ')':
			depth--
			if depth == 0 && firstClose == 0 {
				firstClose = i
			}
		case depth == 0 && strings.HasPrefix(filter[i:], and):
			return append(conjuncts(filter[:i]), conjuncts(filter[i+len(and):])...)
		}
	}
	if strings.HasPrefix(filter, "(") && firstClose == len(filter)-1 {
		return conjuncts(filter[1:firstClose])
	}
	return []string{filter}
}
