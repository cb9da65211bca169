package graph

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/tuple"
)

// A filterColumn is a column of the application's table that mirrors the tuples of one shape.
type filterColumn struct {
	name  string
	shape int32
}

// filterColumns is the resolved description of a table.
type filterColumns struct {
	columns []*filterColumn
	// single lists the column relations that are declared "single".
	single predicate.SingleRelations
	// within is FilterOptions.Within as a predicate: a test of one column, or a constant.
	within predicate.Predicate
}

// columnNamed returns the column with the given name, or nil if there is none.
func (fc *filterColumns) columnNamed(name string) *filterColumn {
	for _, c := range fc.columns {
		if c.name == name {
			return c
		}
	}
	return nil
}

// columnOf returns the column of a shape, or nil.
func (fc *filterColumns) columnOf(shape int32) *filterColumn {
	for _, c := range fc.columns {
		if c.shape == shape {
			return c
		}
	}
	return nil
}

// resolveColumns validates the columns of a table whose rows have the given type.
func (g *Graph) resolveColumns(typ int32, o *FilterOptions) (filterColumns, error) {
	fc := filterColumns{within: predicate.Constant(true)}
	for i, name := range o.Columns {
		field := fmt.Sprintf("columns[%d]", i)
		s, err := g.shapeOfColumn(typ, field, name)
		if err != nil {
			return fc, err
		}
		if sh := &g.shapes[s]; sh.expiring || len(sh.caveats) > 0 {
			return fc, &tuple.FieldError{
				Field: field,
				Value: name,
				Hint:  "its tuples may have a caveat or an expiry, which SQL cannot see; omit the column, and the filter lists the affected rows by ID",
			}
		}

		if fc.columnOf(s) == nil {
			fc.columns = append(fc.columns, &filterColumn{name: name, shape: s})
		}
		if relation := predicate.RelationOf(name); o.Single.Has(g.types[typ].name, relation) && !slices.Contains(fc.single, relation) {
			fc.single = append(fc.single, relation)
		}
	}

	if o.Within == nil {
		return fc, nil
	}
	var err error
	fc.within, err = g.resolveWithin(typ, &fc, o.Within)
	return fc, err
}

func (g *Graph) resolveWithin(typ int32, fc *filterColumns, within *ColumnValues) (predicate.Predicate, error) {
	c := fc.columnNamed(within.Column)
	relation := predicate.RelationOf(within.Column)
	var hint string
	switch {
	case c == nil:
		hint = "name one of the request's columns"
	case g.shapes[c.shape].form != plain:
		hint = "name a column of plain objects, not of usersets or a wildcard"
	case !slices.Contains(fc.single, relation):
		hint = fmt.Sprintf(`a row could have several values in it; add %s#%s to the schema's "single" constraints`, g.types[typ].name, relation)
	}
	if hint != "" {
		return predicate.Predicate{}, &tuple.FieldError{Field: "within.column", Value: within.Column, Hint: hint}
	}

	for i, id := range within.IDs {
		if id == tuple.Wildcard || !tuple.ValidID(id) {
			return predicate.Predicate{}, &tuple.FieldError{Field: fmt.Sprintf("within.ids[%d]", i), Value: id, Hint: "use a valid object ID, without its type"}
		}
	}
	return predicate.Leaf(predicate.In, c.name, predicate.SortedSet(slices.Clone(within.IDs))), nil
}

// withinColumns returns the columns to suggest for FilterOptions.Within when a filter is too large. If the
// largest column is eligible, it is the only suggestion, because restricting another column might not help.
func (g *Graph) withinColumns(fc *filterColumns, largest string) (names []string) {
	for _, c := range fc.columns {
		hasOneValue := c.name == fc.within.Column && len(fc.within.IDs) == 1
		if g.shapes[c.shape].form == plain && slices.Contains(fc.single, predicate.RelationOf(c.name)) && !hasOneValue {
			names = append(names, c.name)
		}
	}
	if slices.Contains(names, largest) {
		return []string{largest}
	}
	return names
}

// shapeOfColumn returns the shape that a column stands for. field is the request field to name in errors.
func (g *Graph) shapeOfColumn(typ int32, field, column string) (int32, error) {
	if column == predicate.IDColumn {
		return 0, &tuple.FieldError{Field: field, Value: column, Hint: "every table has this column, so do not list it"}
	}
	relation, _, _ := strings.Cut(column, "@")
	p, ok := g.types[typ].relations[relation]
	if !ok {
		return 0, g.unknownRelation(field, typ, relation)
	}

	var names []string
	for s := g.programs[p].shapes.from; s < g.programs[p].shapes.to; s++ {
		sh := &g.shapes[s]
		name := relation + "@" + g.types[sh.typ].name
		switch sh.form {
		case wildcard:
			name += ":" + tuple.Wildcard
		case userset:
			name += "#" + g.programs[sh.program].name
		}
		if name == column {
			return s, nil
		}
		names = append(names, name)
	}

	if len(names) == 0 {
		return 0, &tuple.FieldError{Field: field, Value: column, Hint: relation + " is a permission; name a relation that the table also has"}
	}
	const maxSuggested = 4
	return 0, &tuple.FieldError{
		Field: field,
		Value: column,
		Hint:  "name the relation with one of its subject types, such as " + strings.Join(names[:min(len(names), maxSuggested)], " or "),
	}
}
