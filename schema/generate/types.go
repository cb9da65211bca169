package generate

import (
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/schema"
)

// A typeTable maps the type of a caveat's parameter to a type of a language. For "list" and "map", the value is a
// format for the type of the elements.
type typeTable map[string]string

// paramTypes has the table of each language. The values of these types encode as the JSON that caveats take.
var paramTypes = map[Language]typeTable{
	Go: {
		"bool": "bool", "string": "string", "int": "int64", "uint": "uint64", "double": "float64", "bytes": "[]byte", "duration": "string",
		"timestamp": "time.Time", "ipaddress": "string", "any": "any", "list": "[]%s", "map": "map[string]%s",
	},
	TypeScript: {
		"bool": "boolean", "string": "string", "int": "number | bigint", "uint": "number | bigint", "double": "number", "bytes": "string", "duration": "string",
		"timestamp": "Date", "ipaddress": "string", "any": "pemba.Json", "list": "ReadonlyArray<%s>", "map": "{ readonly [key: string]: %s }",
	},
	Python: {
		"bool": "bool", "string": "str", "int": "int", "uint": "int", "double": "float", "bytes": "str", "duration": "str",
		"timestamp": "datetime", "ipaddress": "str", "any": "Any", "list": "list[%s]", "map": "dict[str, %s]",
	},
}

func (table typeTable) of(t schema.ParamType) string {
	if t.Elem == nil {
		return table[t.Name]
	}
	return fmt.Sprintf(table[t.Name], table.of(*t.Elem))
}

// literals returns the names of a schema as string literals with a separator between them. No name needs an escape.
func literals(names []string, separator string) string {
	return `"` + strings.Join(names, `"`+separator+`"`) + `"`
}

// maxGoUnion is the largest number of terms that Go's compiler accepts in one union.
const maxGoUnion = 100

// unions writes the types that accept several kinds of subjects.
type unions struct {
	language Language

	// large maps a union that is too large for Go to an interface that takes its place.
	large map[string]largeUnion
}

// A largeUnion is an interface with one method, which only the types of its kinds have.
type largeUnion struct {
	Name  string
	Kinds []subjectKind
}

// of returns the type whose values are the subjects of the given kinds. In Go, it is a constraint.
func (u *unions) of(kinds []subjectKind) string {
	terms := make([]string, len(kinds))
	for i, kind := range kinds {
		terms[i] = kind.Name(u.language).Pascal()
	}
	text := strings.Join(terms, " | ")
	if u.language != Go || len(terms) <= maxGoUnion {
		return text
	}
	if _, exists := u.large[text]; !exists {
		u.large[text] = largeUnion{Name: fmt.Sprint("subjects", len(u.large)+1), Kinds: kinds}
	}
	return u.large[text].Name
}
