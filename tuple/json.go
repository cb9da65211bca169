package tuple

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// A jsonReader decodes a text that json.Valid has accepted. It produces the same values as a
// json.Decoder with UseNumber, in less than half the time. This matters because decoding the
// context is the largest cost of a check with a caveat.
type jsonReader struct {
	rest string // the unread input
	// isTooDeep is set, and reading stops, when the nesting exceeds maxContextDepth.
	isTooDeep bool
	// hasDuplicate is set if an object has the same key twice.
	hasDuplicate bool
}

// peek skips white space and separators and returns the next byte, which either begins a value or
// is a closing bracket.
func (r *jsonReader) peek() byte {
	for r.rest[0] <= ' ' || r.rest[0] == ',' || r.rest[0] == ':' {
		r.rest = r.rest[1:]
	}
	return r.rest[0]
}

// next reports whether the current object or list has another element. If it has none, next
// consumes the closing bracket.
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

// value reads the next value. depth is the number of objects and lists that enclose it.
func (r *jsonReader) value(depth int) any {
	c := r.peek()
	if c == '"' {
		return r.text()
	}
	if c != '{' && c != '[' {
		return r.literal()
	}
	r.rest = r.rest[1:]
	r.isTooDeep = depth == maxContextDepth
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
		size := len(object)
		object[key] = r.value(depth + 1)
		r.hasDuplicate = r.hasDuplicate || len(object) == size
	}
	return object
}

// text reads a string and resolves its escape sequences.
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
	_ = json.Unmarshal([]byte(quoted), &text) // cannot fail: json.Valid accepted the input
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
