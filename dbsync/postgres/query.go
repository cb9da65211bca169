package postgres

import (
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema/syncquery"
)

// A Row is one row of a relation's query result. It need not be a valid tuple. NULL becomes "" or 0.
type Row struct {
	// Relation is the value of the column "relation". If there is no such column, it is the name of the
	// query's only relation.
	Relation string
	// Object and Subject are the IDs. For a wildcard shape whose query has no subject column, Subject is "*".
	Object, Subject string
	Caveat          string
	// Context is the text of the column "context", which should be a JSON object.
	Context string
	// Expires is in Unix nanoseconds, or 0 for "never". It may be in the past, and is 1 for times before 1970.
	Expires int64
}

// Columns describes which optional columns a query has.
type Columns = syncquery.Columns

// A keyType is the SQL type of a key in a lookup. Keys are cast to match the column's type, so that the
// lookup can use an index.
type keyType string

const (
	integerKey keyType = "bigint"
	uuidKey    keyType = "uuid"
	textKey    keyType = "text"
)

// keyTypes maps the OIDs of smallint, integer, bigint, uuid, text and varchar to their key types. Two values
// of these types are equal if and only if their text forms are equal.
var keyTypes = map[uint32]keyType{21: integerKey, 23: integerKey, 20: integerKey, 2950: uuidKey, 25: textKey, 1043: textKey}

const (
	dateOID        = 1082
	timestamptzOID = 1184
)

var canonicalUUID = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// canHold reports whether key is the canonical text form of a value of type t.
func (t keyType) canHold(key string) bool {
	switch t {
	case integerKey:
		number, err := strconv.ParseInt(key, 10, 64)
		return err == nil && strconv.FormatInt(number, 10) == key
	case uuidKey:
		return canonicalUUID.MatchString(key)
	}
	return true
}

// A query holds a relation's SQL query and the types of its columns.
type query struct {
	// from is a FROM clause that contains the query as a subquery with the alias q.
	from string
	// relation is the value for Row.Relation if the query has no "relation" column.
	relation string
	// types maps the names of the columns to the OIDs of their types.
	types map[string]uint32
}

// fromClause returns a FROM clause that contains the relation's query with the alias q. It adds line breaks,
// because the query may end with a comment.
func fromClause(relation syncfile.Relation) string { return " FROM (\n" + relation.Query + "\n) AS q" }

func newQuery(relation syncfile.Relation, fields []pgconn.FieldDescription) (query, error) {
	q := query{from: fromClause(relation), relation: relation.Shape.Relation, types: map[string]uint32{}}
	for _, field := range fields {
		// Reject unknown columns. Ignoring a misnamed column such as expires_at would grant access forever.
		if !slices.Contains([]string{"object", "relation", "subject", "caveat", "context", "expires"}, field.Name) || q.has(field.Name) {
			return query{}, setupErrorf("the query has an unknown or duplicate column %q; its columns can be object, relation, subject, caveat, context and expires",
				field.Name)
		}
		q.types[field.Name] = field.DataTypeOID
	}
	switch {
	case !q.has("object") || (!q.has("subject") && !relation.Shape.IsWildcard):
		return query{}, setupErrorf("the query needs the columns object and subject; name them with AS")
	case len(relation.Shapes) > 1 && !q.has("relation"):
		return query{}, setupErrorf("the query serves several relations, so it needs the column relation; name it with AS")
	case q.has("context") && !q.has("caveat"):
		return query{}, setupErrorf("the query has the column context, but no column caveat; add the name of the caveat")
	case q.has("expires") && q.types["expires"] != timestamptzOID && q.types["expires"] != dateOID:
		return query{}, setupErrorf("the column expires must have the type timestamptz or date; convert it, for example with AT TIME ZONE 'UTC'")
	}
	return q, nil
}

func (q query) has(column string) bool { return q.types[column] != 0 }

// column returns an SQL expression for the named column, cast to the given type. If the query has no such
// column, the fallback expression takes its place.
func (q query) column(name, asType, fallback string) string {
	if q.has(name) {
		return "q." + name + "::" + asType
	}
	return fallback + "::" + asType
}

// statements builds the SELECT statements for the given keys. Their columns are in the order that decodeRow
// expects. Objects and subjects are looked up by separate statements, because combining them with OR would
// prevent the use of indexes across a join.
func (q query) statements(keys Keys) []statement {
	expires := q.column("expires", "timestamptz", "NULL")
	if q.types["expires"] == dateOID {
		// A plain cast would depend on the time zone of the session.
		expires = "q.expires::timestamp AT TIME ZONE 'UTC'"
	}
	all := fmt.Sprintf("SELECT q.object::text, %s, %s, %s, %s, %s%s", q.column("relation", "text", literal(q.relation)),
		q.column("subject", "text", "'*'"), q.column("caveat", "text", "NULL"), q.column("context", "text", "NULL"), expires, q.from)
	if keys.IsAll {
		return []statement{{sql: all}}
	}
	return slices.Concat(q.restrict(all, "object", keys.Objects), q.restrict(all, "subject", keys.Subjects))
}

func (q query) restrict(all, column string, keys []string) []statement {
	expression := "q." + column
	keyType, isKeyType := keyTypes[q.types[column]]
	if !isKeyType {
		expression = q.column(column, "text", "'*'")
		keyType = textKey
	}
	var statements []statement
	if slices.Contains(keys, "") {
		statements = append(statements, statement{sql: all + " WHERE " + expression + " IS NULL"})
	}
	keys = slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !keyType.canHold(key) })
	switch {
	case len(keys) == 1:
		// Use "=" for a single key. The planner propagates an equality to both sides of a join, but does not
		// do so for ANY.
		statements = append(statements, statement{fmt.Sprintf("%s WHERE %s = $1::%s", all, expression, keyType), [][]byte{[]byte(keys[0])}})
	case len(keys) > 1:
		statements = append(statements, statement{fmt.Sprintf("%s WHERE %s = ANY ($1::%s[])", all, expression, keyType), [][]byte{[]byte(arrayText(keys))}})
	}
	return statements
}

func decodeRow(values [][]byte) Row {
	return Row{
		Object:   string(values[0]),
		Relation: string(values[1]),
		Subject:  string(values[2]),
		Caveat:   string(values[3]),
		Context:  string(values[4]),
		Expires:  decodeExpiry(values[5]),
	}
}

// decodeExpiry decodes a timestamptz, which counts microseconds since 2000. The extreme values mean infinity.
func decodeExpiry(value []byte) int64 {
	if value == nil {
		return 0
	}
	const year2000 = 946_684_800_000_000
	microseconds := min(int64(binary.BigEndian.Uint64(value)), math.MaxInt64-year2000)
	return unixnano.Clamp(time.UnixMicro(max(microseconds+year2000, 0)))
}
