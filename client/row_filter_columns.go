package client

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// idColumn is the name of the column that holds a row's object ID.
const idColumn = "id"

// templateSlot is the placeholder in Column.Template where the ID comparison is inserted.
const templateSlot = "{}"

// Columns describes an application's table for a [RowFilter].
//
// The key "id" is required, and describes the column that holds each row's object ID. Every other key names a
// relation and one subject type that the table stores in a column, such as "folder@folder",
// "viewer@team#member" or "private@user:*". These relations must also be stored in pemba as tuples.
type Columns map[string]Column

// A Column describes where and how a table stores IDs. SQL and Template become part of the query verbatim, so
// they must never come from user input.
type Column struct {
	// SQL is the expression for the value, such as "documents.folder_id". Only RowFilter.SQL needs it.
	SQL string
	// Type is the column's data type. It is required.
	Type ColumnType
	// Template, if set, is an SQL condition that wraps the comparison on this column, with {} as the
	// placeholder for the comparison. Use it for a join table, as in "documents.id IN (SELECT document_id
	// FROM shares WHERE {})", or for a polymorphic column, as in "parent_type = 'folder' AND {}".
	Template string
}

// A ColumnType is the data type of a column, which determines the IDs that the column can hold.
//
// Each type has one canonical spelling for an ID. For example, a database would treat "007" as the integer 7,
// but "007" and "7" are different objects in pemba. So a non-canonical ID matches no row, and a filter that
// needs to exclude such an ID fails with an error.
type ColumnType string

const (
	// TextColumn holds any ID. Comparisons are case-sensitive.
	TextColumn ColumnType = "text"
	// IntegerColumn holds signed 64-bit integers. Their IDs are decimal, without a plus sign or leading zeros.
	IntegerColumn ColumnType = "integer"
	// Int32Column holds signed 32-bit integers, such as PostgreSQL's integer and serial. Declaring such a
	// column as IntegerColumn makes PostgreSQL many times slower. IDs outside the 32-bit range simply match
	// no row, even in an exclusion.
	Int32Column ColumnType = "int32"
	// UUIDColumn holds UUIDs. Their IDs are in lowercase, with hyphens.
	UUIDColumn ColumnType = "uuid"
	// BooleanColumn is the type of wildcard columns, such as "private@user:*". True means that the tuple exists.
	BooleanColumn ColumnType = "boolean"
)

var (
	canonicalInteger = regexp.MustCompile(`^(0|-?[1-9][0-9]*)$`)
	canonicalUUID    = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
)

// canIgnore reports whether an ID that does not fit the column type can be dropped from a list of excluded
// IDs. That is safe only for an out-of-range integer. Any other ID might be a different spelling of a value
// in the table.
func (t ColumnType) canIgnore(id string) bool {
	return t == Int32Column && canonicalInteger.MatchString(id)
}

func (t ColumnType) canHold(id string) bool {
	switch t {
	case IntegerColumn, Int32Column:
		n, err := strconv.ParseInt(id, 10, 64)
		return err == nil && strconv.FormatInt(n, 10) == id && (t == IntegerColumn || n == int64(int32(n)))
	case UUIDColumn:
		return canonicalUUID.MatchString(id)
	case BooleanColumn:
		return id == tuple.Wildcard
	}
	return true
}

// relations validates c, and returns its sorted keys without "id".
func (c Columns) relations() ([]string, error) {
	if _, ok := c[idColumn]; !ok {
		return nil, invalidField("columns", errors.New(`the column "id" is missing; map it to the column that holds the object's ID`))
	}
	names := slices.Sorted(maps.Keys(c))
	for _, name := range names {
		if err := c[name].validate(name); err != nil {
			return nil, invalidField("columns", err)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == idColumn }), nil
}

func (c Column) validate(name string) error {
	types := []ColumnType{TextColumn, IntegerColumn, Int32Column, UUIDColumn}
	if strings.HasSuffix(name, ":*") {
		types = []ColumnType{BooleanColumn}
	}
	if !slices.Contains(types, c.Type) {
		return fmt.Errorf("the type of the column %q must be one of %v, but is %q", name, types, c.Type)
	}
	if c.Template != "" && strings.Count(c.Template, templateSlot) != 1 {
		return fmt.Errorf("the template of the column %q must contain {} exactly once", name)
	}
	return nil
}
