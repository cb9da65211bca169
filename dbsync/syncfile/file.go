// Package syncfile parses sync files. A sync file has a name and a list of relations. Each relation
// consists of an SQL query and the tables that the query reads.
// This package is not part of the supported API and may change in any version.
package syncfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/tuple"
)

// A File describes a sync.
type File struct {
	// Path is the file's name, for use in messages.
	Path string
	// Name identifies the sync, both in the tenant and in the database.
	Name string
	// MaxAge, if not zero, limits how far the sync may fall behind. While the sync lags by more, checks and
	// lists that depend on it fail.
	MaxAge time.Duration
	// Text is the content of the file.
	Text string
	// Relations lists the relations in file order. It is not empty, and no shape appears twice.
	Relations []Relation
}

// Shapes returns the shapes of all relations, in the order of the file.
func (f *File) Shapes() []tuple.Shape {
	var shapes []tuple.Shape
	for _, relation := range f.Relations {
		shapes = append(shapes, relation.Shapes...)
	}
	return shapes
}

// A Relation defines the tuples of one shape by an SQL query. Several shapes can share one query.
type Relation struct {
	// Shape equals Shapes[0], and identifies the Relation.
	Shape tuple.Shape
	// Shapes lists the shapes that share the query. They differ only in the relation name.
	Shapes []tuple.Shape
	// Query is a SELECT statement without a final semicolon. It returns one row for each tuple.
	Query string
	// Tables lists the tables that the query reads.
	Tables []Table
	// Line is the line number of the shape in the file.
	Line int
}

// A Table is a table that a relation's query reads. It tells the sync which tuples can change when one of the
// table's rows changes.
type Table struct {
	Name TableName
	// Object and Subject name the columns that hold the object ID and the subject ID of the affected tuples.
	// Either or both may be empty.
	Object, Subject string
	// Line is the line number of the table's name in the file.
	Line int
}

// IsAll reports whether a change to the table can affect any tuple of the relation.
func (t Table) IsAll() bool { return t.Object == "" && t.Subject == "" }

// Load reads and parses the file at path.
func Load(path string) (*File, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Parse(path, data)
}

// Parse parses the content of a sync file. Errors begin with the path and, if possible, the line number.
// Parse does not validate the SQL queries, because only the database can do that.
func Parse(path string, data []byte) (*File, error) {
	p := parser{path}
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	var document, second yaml.Node
	err := decoder.Decode(&document)
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf(`%s: the file is empty; it needs the keys "name" and "relations"`, path)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: the file has more than one YAML document; give each sync its own file", path)
	}
	file, err := p.file(document.Content[0])
	if err != nil {
		return nil, err
	}
	file.Text = string(data)
	return file, nil
}

type parser struct{ path string }

func (p parser) errorf(at *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %w", p.path, at.Line, fmt.Errorf(format, args...))
}

// validName matches valid sync names. A name must be acceptable to the server, and short enough to be part of
// a PostgreSQL schema name.
var validName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,56}$`)

// CheckName returns an error unless a sync can have this name. The error does not quote the name.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return errors.New("the name of a sync has 1 to 57 letters, digits, '-', '_' and '.', and does not start with '-' or '.'")
	}
	return nil
}

func (p parser) file(node *yaml.Node) (*File, error) {
	fields, err := p.fields(node, "the file", "name", "max_age", "relations")
	if err != nil {
		return nil, err
	}
	name := fields["name"]
	relations := fields["relations"]
	if name == nil || relations == nil {
		return nil, p.errorf(node, `the file needs the keys "name" and "relations"`)
	}
	if err := CheckName(text(name)); err != nil {
		return nil, p.errorf(name, "%w", err)
	}

	entries, err := p.entries(relations, `"relations"`)
	if err != nil {
		return nil, err
	}
	if len(entries) == 0 {
		return nil, p.errorf(relations, `"relations" is empty; add a key such as doc#viewer@user`)
	}

	file := &File{Path: p.path, Name: name.Value}
	if node := fields["max_age"]; node != nil {
		file.MaxAge, err = time.ParseDuration(text(node))
		if err != nil || file.MaxAge < time.Minute {
			return nil, p.errorf(node, `"max_age" must be a duration of at least a minute, such as 90s or 5m`)
		}
	}

	for _, e := range entries {
		relation, err := p.relation(e)
		if err != nil {
			return nil, err
		}
		earlier := file.Shapes()
		for _, shape := range relation.Shapes {
			if slices.Contains(earlier, shape) {
				return nil, p.errorf(e.key, "%s is listed twice; give it one query", shape)
			}
			earlier = append(earlier, shape)
		}
		file.Relations = append(file.Relations, relation)
	}
	return file, nil
}

// shapes parses the YAML key of a relation, which is a comma-separated list of shapes.
func (p parser) shapes(key *yaml.Node) ([]tuple.Shape, error) {
	var shapes []tuple.Shape
	for text := range strings.SplitSeq(key.Value, ",") {
		shape, err := tuple.ParseShape(strings.TrimSpace(text))
		if err != nil {
			return nil, p.errorf(key, "%w", err)
		}
		shapes = append(shapes, shape)
		renamed := shape
		renamed.Relation = shapes[0].Relation
		if renamed != shapes[0] {
			return nil, p.errorf(key, "%s and %s cannot share a query, because they differ in more than the relation", shapes[0], shape)
		}
	}
	return shapes, nil
}

func (p parser) relation(e entry) (Relation, error) {
	shapes, err := p.shapes(e.key)
	if err != nil {
		return Relation{}, err
	}
	shape := shapes[0]

	fields, err := p.fields(e.value, shape.String(), "query", "tables")
	if err != nil {
		return Relation{}, err
	}
	if fields["query"] == nil || fields["tables"] == nil {
		return Relation{}, p.errorf(e.key, `%s needs the keys "query" and "tables"`, shape)
	}

	relation := Relation{Shape: shape, Shapes: shapes, Query: strings.TrimRight(text(fields["query"]), "; \t\r\n"), Line: e.key.Line}
	if relation.Query == "" || strings.ContainsRune(relation.Query, 0) {
		return Relation{}, p.errorf(fields["query"], "the query of %s must be the text of a SELECT statement", shape)
	}

	entries, err := p.entries(fields["tables"], `"tables"`)
	if err != nil {
		return Relation{}, err
	}
	for _, e := range entries {
		table, err := p.table(e)
		if err != nil {
			return Relation{}, err
		}
		if slices.ContainsFunc(relation.Tables, func(t Table) bool { return t.Name == table.Name }) {
			return Relation{}, p.errorf(e.key, "the table %s is listed twice; remove one of the entries", table.Name)
		}
		if shape.IsWildcard && table.Subject != "" {
			return Relation{}, p.errorf(e.key, `the subject of %s is always the wildcard; list %s as {object: COLUMN} or "all"`, shape, table.Name)
		}
		relation.Tables = append(relation.Tables, table)
	}
	return relation, nil
}

func (p parser) table(e entry) (Table, error) {
	name, err := parseTableName(e.key.Value)
	if err != nil {
		return Table{}, p.errorf(e.key, "%w", err)
	}
	table := Table{Name: name, Line: e.key.Line}
	if text(e.value) == "all" {
		return table, nil
	}
	if e.value.Kind != yaml.MappingNode || len(e.value.Content) == 0 {
		return Table{}, p.errorf(e.key, `list the table %s as {object: COLUMN}, {subject: COLUMN} or "all"`, name)
	}
	fields, err := p.fields(e.value, "the table "+name.String(), "object", "subject")
	if err != nil {
		return Table{}, err
	}
	table.Object, err = p.column(fields["object"])
	if err != nil {
		return Table{}, err
	}
	table.Subject, err = p.column(fields["subject"])
	return table, err
}

// column parses the column name in an optional field. It returns "" if node is nil.
func (p parser) column(node *yaml.Node) (string, error) {
	if node == nil {
		return "", nil
	}
	parts := splitName(text(node))
	if len(parts) != 1 {
		return "", p.errorf(node, `%q is not the name of a column; write a name such as team_id or '"teamId"', or list the table as "all"`, node.Value)
	}
	return parts[0], nil
}

type entry struct{ key, value *yaml.Node }

// entries returns the entries of a YAML mapping, and rejects duplicate keys. The last argument names the
// mapping in error messages.
func (p parser) entries(node *yaml.Node, what string) ([]entry, error) {
	if node.Kind != yaml.MappingNode {
		return nil, p.errorf(node, "%s must be a mapping of keys to values", what)
	}
	var entries []entry
	lines := map[string]int{}
	for pair := range slices.Chunk(node.Content, 2) {
		key, value := pair[0], pair[1]
		if key.Kind != yaml.ScalarNode {
			return nil, p.errorf(key, "the keys of %s must be text", what)
		}
		if line, isDuplicate := lines[key.Value]; isDuplicate {
			return nil, p.errorf(key, "%q is already on line %d; merge the two entries", key.Value, line)
		}
		lines[key.Value] = key.Line
		if value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		entries = append(entries, entry{key, value})
	}
	return entries, nil
}

// fields converts a YAML mapping to a Go map. It returns an error for any key other than the listed ones.
func (p parser) fields(node *yaml.Node, what string, keys ...string) (map[string]*yaml.Node, error) {
	entries, err := p.entries(node, what)
	if err != nil {
		return nil, err
	}
	fields := map[string]*yaml.Node{}
	for _, e := range entries {
		if !slices.Contains(keys, e.key.Value) {
			last := len(keys) - 1
			return nil, p.errorf(e.key, `unknown key %q in %s; the keys are "%s" and %q`, e.key.Value, what, strings.Join(keys[:last], `", "`), keys[last])
		}
		fields[e.key.Value] = e.value
	}
	return fields, nil
}

// text returns the value of a scalar. It returns "" for null and for other nodes.
func text(node *yaml.Node) string {
	if node.Kind != yaml.ScalarNode || node.Tag == "!!null" {
		return ""
	}
	return node.Value
}
