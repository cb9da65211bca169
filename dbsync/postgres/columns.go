package postgres

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A columnFilter determines which UPDATEs a trigger records as changes.
type columnFilter struct {
	// isAll is true if the trigger records every update. Otherwise it records only updates that change one of
	// the columns.
	isAll   bool
	columns []string
}

// condition returns an SQL expression that is true if the trigger can ignore an update. It must match the
// expression that install.sql generates. The expression compares raw bytes, so it works for every type and
// runs no user-defined code.
func (f columnFilter) condition() string {
	if f.isAll {
		return "false"
	}
	var after, before []string
	for _, column := range f.columns {
		after = append(after, "NEW."+identifier(column))
		before = append(before, "OLD."+identifier(column))
	}
	return fmt.Sprintf("record_image_eq(ROW(%s), ROW(%s))", strings.Join(after, ", "), strings.Join(before, ", "))
}

// These regular expressions extract the compared columns from the source of a trigger function.
var (
	comparedRow    = regexp.MustCompile(`record_image_eq\(ROW\(((?:NEW\."(?:[^"]|"")+"(?:, )?)*)\)`)
	comparedColumn = regexp.MustCompile(`NEW\.("(?:[^"]|"")+")`)
)

// comparedColumns finds out which columns an installed trigger compares, by searching the source of its
// function. This does not prove that the function is correct, so the caller must still verify the whole
// source.
func (v *verifier) comparedColumns(ctx context.Context, t trigger) (columnFilter, error) {
	rows, err := v.snapshot.run(ctx, fmt.Sprintf("SELECT prosrc FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace WHERE nspname = %s AND proname = %s",
		literal(schemaOf(t.sync)), literal(t.name())))
	if err != nil || len(rows) == 0 {
		return columnFilter{}, err
	}
	row := comparedRow.FindStringSubmatch(rows[0][0])
	if row == nil {
		return columnFilter{isAll: true}, nil
	}
	var filter columnFilter
	for _, name := range captures(comparedColumn, row[1]) {
		filter.columns = append(filter.columns, unquote(name))
	}
	return filter, nil
}

// selectedColumnsField matches a table reference in a parse tree. It captures the table's OID and the list of
// selected columns.
var selectedColumnsField = regexp.MustCompile(`:relid\s+(\d+)[^{}]*?:selectedCols\s+\(b([\s\d]*)\)`)

// wholeRow is the column number that PostgreSQL uses for a reference to a whole row. System columns have
// lower numbers.
const wholeRow = 0

// readColumns returns the numbers of the columns that a parse tree reads, keyed by table OID.
func readColumns(tree string) map[string][]int {
	// PostgreSQL adds this offset to each column number in the tree, so that system columns get positive
	// numbers.
	const offset = 7
	columns := map[string][]int{}
	for _, match := range selectedColumnsField.FindAllStringSubmatch(tree, -1) {
		numbers := columns[match[1]]
		for field := range strings.FieldsSeq(match[2]) {
			number, _ := strconv.Atoi(field) // The expression matches only digits.
			numbers = append(numbers, number-offset)
		}
		columns[match[1]] = numbers
	}
	for _, table := range captures(relationField, tree) {
		if _, isKnown := columns[table]; !isKnown {
			columns[table] = []int{wholeRow}
		}
	}
	return columns
}

// requireCompared checks that the trigger watches every column that the query reads from its table. It
// returns a *SetupError otherwise.
func (v *verifier) requireCompared(ctx context.Context, t trigger, filter columnFilter) error {
	if filter.isAll {
		return nil
	}
	var tables, numbers []string
	for table, columns := range v.columns {
		for _, number := range columns {
			tables = append(tables, table)
			numbers = append(numbers, strconv.Itoa(number))
		}
	}
	// Triggers cannot see the values of virtual generated columns, so treat these columns as hidden.
	rows, err := v.snapshot.run(ctx, fmt.Sprintf(`%s SELECT attname FROM unnest(%s, %s) AS used(oid, number) JOIN family USING (oid)
		LEFT JOIN pg_attribute ON attrelid = family.oid AND attnum = number AND attnum > 0 AND attgenerated <> 'v' ORDER BY 1`,
		withFamily(regclass(t.table)), array(tables, "oid"), array(numbers, "integer")))
	if err != nil {
		return err
	}
	for _, row := range rows {
		switch name := row[0]; {
		case name == "":
			return setupErrorf("the query reads whole rows or hidden columns of %s, but the trigger compares only some columns; "+
				"write each column as TABLE.COLUMN, or %s", t.table, applyAgain)
		case !slices.Contains(filter.columns, name):
			return setupErrorf("the query reads the column %s of %s, which the trigger does not compare; %s", name, t.table, applyAgain)
		}
	}
	return nil
}
