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

// templateSlot marks the place of the test in Column.Template.
const templateSlot = "{}"

// Columns describes an application's table for a [RowFilter]. The key "id" is required, and is the ID of the
// row's object. Every other key is a relation that the table also stores, with one subject type, such as
// "folder@folder", "viewer@team#member" or "private@user:*". These relations must also exist as tuples.
type Columns map[string]Column

// A Column says where and how a table stores IDs. SQL and Template become part of the query verbatim, so they
// must never come from user input.
type Column struct {
	// SQL is the expression for the value, such as "documents.folder_id". Only RowFilter.SQL needs it.
	SQL string
	// Type is required.
	Type ColumnType
	// Template, if set, is a condition in which {} stands for the test of SQL. Use it for a join table, as in
	// "documents.id IN (SELECT document_id FROM shares WHERE {})", or for a polymorphic column, as in
	// "parent_type = 'folder' AND {}".
	Template string
}

// A ColumnType says which IDs a column can hold. Databases would equate the ID "007" with the row 7, although
// they are different objects in pemba. So an ID that is not in the type's canonical form matches no row, and a
// filter that excludes such an ID is an error.
type ColumnType string

const (
	// TextColumn holds any ID. Comparisons are case-sensitive.
	TextColumn ColumnType = "text"
	// IntegerColumn holds signed 64-bit integers. Their IDs are decimal, without a plus sign or leading zeros.
	IntegerColumn ColumnType = "integer"
	// Int32Column holds signed 32-bit integers, such as PostgreSQL's integer and serial. PostgreSQL is many times
	// slower if such a column is declared as IntegerColumn. IDs outside its range match no row, even in an exclusion.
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

// canIgnore reports whether an ID that the type cannot hold is certainly no other spelling of one that it can.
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
