package strictjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
)

// maxExplainedDepth limits how deeply explainJSON descends into nested messages. Each level costs another
// scan of the text.
const maxExplainedDepth = 8

// explainJSON converts a protojson decoding error to an error that is helpful to the client. The arguments
// are the JSON input, the expected message type and the original error.
//
// The result names the invalid field and says what the API expects there. It quotes field names but never
// values, which may be secrets. explainJSON does not validate the text itself, but relies on the position
// that protojson reported.
func explainJSON(text []byte, d protoreflect.MessageDescriptor, cause error) *authz.Error {
	if !json.Valid(text) {
		line, column := positionAt(text, syntaxErrorOffset(text))
		return jsonError("", fmt.Sprintf("it is not valid JSON at line %d, column %d", line, column), "check the quotes, commas and brackets there")
	}
	offset, found := offsetOf(text, cause)
	if !found {
		return Malformed("it is not what the API expects")
	}
	leadingSpace := len(text) - len(bytes.TrimLeft(text, jsonSpace))
	return jsonErrorSite{value: bytes.Trim(text, jsonSpace), offset: offset - leadingSpace}.inMessage(d)
}

const jsonSpace = " \t\r\n"

// syntaxErrorOffset returns the offset of the byte that makes text invalid JSON.
func syntaxErrorOffset(text []byte) int {
	syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(struct{})))
	if !ok {
		return 0
	}
	return int(syntax.Offset) - 1
}

// ExplainParameter returns the error for an unknown or invalid URL parameter in a REST request. The name is a
// field path, such as "filter.name", within the request type d.
func ExplainParameter(name string, d protoreflect.MessageDescriptor) *authz.Error {
	var field protoreflect.FieldDescriptor
	for key := range strings.SplitSeq(name, ".") {
		if d == nil {
			return jsonError(name, fmt.Sprintf("unknown parameter %q", name), "")
		}
		field = fieldOf(d, key)
		if field == nil {
			return jsonError(name, fmt.Sprintf("unknown parameter %q", name), adviceForKey(key, d))
		}
		d = field.Message()
	}
	return jsonError(name, fmt.Sprintf("the parameter %q must be %s", name, formOf(field).text), "")
}

// jsonError returns the error for a problem in the field with the given path, which may be empty.
func jsonError(path, problem, fix string) *authz.Error {
	e := Malformed(problem)
	e.Field = path
	e.Fix = cmp.Or(fix, e.Fix)
	return e
}

// positionAt returns the line and the column of the byte at offset. Both count from 1.
func positionAt(text []byte, offset int) (line, column int) {
	before := text[:max(offset, 0)]
	lineStart := bytes.LastIndexByte(before, '\n') + 1
	return bytes.Count(before, []byte("\n")) + 1, utf8.RuneCount(before[lineStart:]) + 1
}

var protojsonPosition = regexp.MustCompile(`\(line (\d+):(\d+)\)`)

// offsetOf returns the byte offset in text at which a protojson error occurred. It parses the line and column
// from the error message.
func offsetOf(text []byte, cause error) (offset int, found bool) {
	match := protojsonPosition.FindStringSubmatch(cause.Error())
	if match == nil {
		return 0, false
	}
	line, lineErr := strconv.Atoi(match[1])
	column, columnErr := strconv.Atoi(match[2])
	if lineErr != nil || columnErr != nil {
		return 0, false
	}
	for range line - 1 {
		offset += bytes.IndexByte(text[offset:], '\n') + 1
	}
	for range column - 1 {
		_, size := utf8.DecodeRune(text[offset:])
		offset += size
	}
	return offset, true
}

// A jsonErrorSite is a JSON value that contains a decoding error, together with the error's position. Its
// methods descend into the value to find the invalid field.
type jsonErrorSite struct {
	// value is valid JSON without surrounding space.
	value json.RawMessage
	// offset is the position of the error within value. It is negative if the error is in the value's key.
	offset int
	// path leads from the request to the value, as in "updates[2].tuple". It is empty for the request itself.
	path string
	// depth is the number of messages around the value.
	depth int
}

// child returns the object member or list element that contains the error. The child's path is not set.
//
// child also returns the keys that it scanned, ending with the child's own key. List elements have "" as
// their key. If no member or element contains the error, there are no keys.
func (s jsonErrorSite) child() (child jsonErrorSite, keys []string) {
	isObject := s.value[0] == '{'
	if s.offset <= 0 || (!isObject && s.value[0] != '[') {
		return jsonErrorSite{}, nil
	}
	// Scan the text by hand, because a json.Decoder would copy the value several times at each level of a
	// large request.
	for rest := skipSeparators(s.value[1:]); rest[0] != '}' && rest[0] != ']'; {
		key := ""
		if isObject {
			var quoted []byte
			quoted, rest = cutValue(rest)
			_ = json.Unmarshal(quoted, &key) // the key is a valid string
		}
		keys = append(keys, key)
		start := len(s.value) - len(rest)
		child.value, rest = cutValue(rest)
		if s.offset < start+len(child.value) {
			child.offset = s.offset - start
			child.depth = s.depth
			return child, keys
		}
	}
	return jsonErrorSite{}, nil
}

// cutValue splits off the first key or value in text, and returns it along with the remainder, which starts
// at the next token. The input must be a suffix of a valid JSON object or list.
func cutValue(text []byte) (value, rest []byte) {
	depth := 0
	isInString := false
	for i := 0; ; i++ {
		switch c := text[i]; {
		case isInString && c == '\\':
			i++
		case c == '"':
			isInString = !isInString
		case isInString:
		case depth == 0 && strings.IndexByte(jsonSpace+",:}]", c) >= 0:
			return text[:i], skipSeparators(text[i:])
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		}
	}
}

func skipSeparators(text []byte) []byte { return bytes.TrimLeft(text, jsonSpace+",:") }

// inMessage explains the error in a value that should be a message of type d.
func (s jsonErrorSite) inMessage(d protoreflect.MessageDescriptor) *authz.Error {
	if form, isSpecial := wellKnownForms[d.FullName()]; isSpecial {
		return s.mismatch(form, "")
	}
	if s.value[0] != '{' {
		return s.mismatch(jsonForm{text: "an object"}, listFields(d))
	}
	child, keys := s.child()
	if len(keys) == 0 || s.depth == maxExplainedDepth {
		return jsonError(s.path, s.name()+" has invalid content", "")
	}
	key := keys[len(keys)-1]
	field := fieldOf(d, key)
	child.path = strings.TrimPrefix(s.path+"."+excerpt.Truncate(key, excerpt.MaxQuoted), ".")
	child.depth++
	switch {
	case field == nil:
		return jsonError(child.path, fmt.Sprintf("unknown field %q in %s", excerpt.Truncate(key, excerpt.MaxQuoted), s.name()), adviceForKey(key, d))
	case child.offset < 0:
		return child.conflict(field, keys[:len(keys)-1])
	case field.IsList():
		return child.inList(field)
	case field.IsMap():
		return child.inMap(field)
	}
	return child.inElement(field)
}

// conflict returns the error for a JSON key that clashes with an earlier key in the same object. The keys
// either name the same field or belong to the same oneof.
func (s jsonErrorSite) conflict(field protoreflect.FieldDescriptor, earlier []string) *authz.Error {
	rival := ""
	for _, key := range earlier {
		other := fieldOf(field.ContainingMessage(), key)
		if other == field {
			return jsonError(s.path, s.name()+" appears twice", "send it once")
		}
		if other != nil && other.ContainingOneof() != nil && other.ContainingOneof() == field.ContainingOneof() {
			rival = key
		}
	}
	return jsonError(s.path, fmt.Sprintf("%s cannot be combined with %q", s.name(), rival), "send only one of them")
}

// inList explains the error in the value of a repeated field.
func (s jsonErrorSite) inList(field protoreflect.FieldDescriptor) *authz.Error {
	child, keys := s.child()
	if s.value[0] != '[' || len(keys) == 0 {
		return s.mismatch(jsonForm{text: "a list"}, "put its elements in square brackets, even if there is only one")
	}
	child.path = fmt.Sprintf("%s[%d]", s.path, len(keys)-1)
	return child.inElement(field)
}

// inMap explains the error in the value of a map field.
func (s jsonErrorSite) inMap(field protoreflect.FieldDescriptor) *authz.Error {
	child, keys := s.child()
	if s.value[0] != '{' || len(keys) == 0 {
		return s.mismatch(jsonForm{text: "an object"}, `write it as {"KEY": VALUE}`)
	}
	child.path = s.path + "." + excerpt.Truncate(keys[len(keys)-1], excerpt.MaxQuoted)
	if child.offset < 0 {
		return jsonError(child.path, "the key of "+child.name()+" is invalid or appears twice", "")
	}
	return child.inElement(field.MapValue())
}

// inElement explains the error in a single value of a field.
func (s jsonErrorSite) inElement(field protoreflect.FieldDescriptor) *authz.Error {
	if field.Message() != nil {
		return s.inMessage(field.Message())
	}
	hint := ""
	var name string
	if field.Enum() != nil && json.Unmarshal(s.value, &name) == nil {
		hint = hintForName(strings.ToUpper(name), enumNames(field.Enum()))
	}
	return s.mismatch(formOf(field), hint)
}

// mismatch returns the error for a value that does not have the wanted form.
func (s jsonErrorSite) mismatch(want jsonForm, fix string) *authz.Error {
	return jsonError(s.path, s.name()+" must be "+want.insteadOf(jsonTypeOf(s.value)), fix)
}

// name returns the phrase that error messages use to refer to the value.
func (s jsonErrorSite) name() string {
	if s.path == "" {
		return "the body"
	}
	return strconv.Quote(s.path)
}

// adviceForKey returns a suggested fix for a JSON key that is not a field of d.
func adviceForKey(key string, d protoreflect.MessageDescriptor) string {
	return cmp.Or(hintForName(key, jsonNames(d)), hintForField(key, d), listFields(d))
}

// listFields returns a suggested fix that lists the fields of d.
func listFields(d protoreflect.MessageDescriptor) string {
	if d.Fields().Len() == 0 {
		return "it has no fields, so write {}"
	}
	return "its fields are " + strings.Join(jsonNames(d), ", ")
}

func jsonNames(d protoreflect.MessageDescriptor) []string {
	names := make([]string, d.Fields().Len())
	for i := range names {
		names[i] = d.Fields().Get(i).JSONName()
	}
	return names
}
