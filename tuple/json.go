package tuple

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// A jsonReader builds the values of a text that json.Valid has accepted, as a json.Decoder with UseNumber
// does. That takes more than twice as long, which is most of a check with a caveat.
type jsonReader struct {
	rest      string
	isTooDeep bool // a value has more than maxContextDepth levels; it was not read
}

// peek skips spaces and separators, and returns the first byte of the next value, or a closing bracket.
func (r *jsonReader) peek() byte {
	for r.rest[0] <= ' ' || r.rest[0] == ',' || r.rest[0] == ':' {
		r.rest = r.rest[1:]
	}
	return r.rest[0]
}

// next reports whether an object or a list has another element, and otherwise skips its closing bracket.
func (r *jsonReader) next() bool {
	if r.isTooDeep {
		return false
	}
	if c := r.peek(); c != '}' && c != ']' {
		return true
	}
	r.rest = r.rest[1:]
	return false
}

// value reads a value inside depth objects and lists.
func (r *jsonReader) value(depth int) any {
	c := r.peek()
	if c == '"' {
		return r.text()
	}
	if c != '{' && c != '[' {
		return r.literal()
	}
	r.rest, r.isTooDeep = r.rest[1:], depth == maxContextDepth
	if c == '[' {
		list := []any{}
		for r.next() {
			list = append(list, r.value(depth+1))
		}
		return list
	}
	object := map[string]any{}
	for r.next() {
		key := r.text()
		object[key] = r.value(depth + 1)
	}
	return object
}

func (r *jsonReader) text() string {
	end := 1
	for ; r.rest[end] != '"'; end++ {
		if r.rest[end] == '\\' {
			end++
		}
	}
	quoted := r.rest[:end+1]
	r.rest = r.rest[end+1:]
	if !strings.Contains(quoted, `\`) && utf8.ValidString(quoted) {
		return quoted[1:end]
	}
	var text string
	_ = json.Unmarshal([]byte(quoted), &text) // it is valid
	return text
}

// literal reads a number, true, false or null inside an object or a list.
func (r *jsonReader) literal() any {
	end := 1
	for c := r.rest[end]; c > ' ' && c != ',' && c != '}' && c != ']'; c = r.rest[end] {
		end++
	}
	word := r.rest[:end]
	r.rest = r.rest[end:]
	switch word[0] {
	case 't', 'f':
		return word == "true"
	case 'n':
		return nil
	}
	return json.Number(word)
}
