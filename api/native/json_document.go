package native

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// A jsonDocument merges the JSON messages of a response stream into a single JSON object. Result lists and
// bytes fields are concatenated, and nested messages are merged recursively. Any other field keeps its last
// non-default value, except for the fields in progressFields.
type jsonDocument struct {
	fields []jsonField
	// isFull makes add drop the results of further messages. isCut is set once it has dropped any, also from a
	// nested document. Every field whose name ends in "complete" is then written as false.
	isFull, isCut bool
}

// A jsonField collects the value of one field of a jsonDocument.
type jsonField struct {
	protoreflect.FieldDescriptor
	// parts holds the pieces of the value, usually as JSON. For a bytes field, the pieces are raw bytes,
	// because base64 strings cannot be concatenated.
	parts []json.RawMessage
	// nested is used instead of parts if the field is a nested message. It is nil until the field has been
	// set.
	nested *jsonDocument
}

// progressFields lists the fields that describe a stream's progress. When messages are merged, these fields
// take their value from the last message, even if that value is the default.
var progressFields = map[protoreflect.Name]bool{"cursor": true, "unreachable_node_ids": true}

func newJSONDocument(message protoreflect.MessageDescriptor) *jsonDocument {
	d := &jsonDocument{}
	for i := range message.Fields().Len() {
		d.fields = append(d.fields, jsonField{FieldDescriptor: message.Fields().Get(i)})
	}
	return d
}

// isResultList reports whether f is a list that the stream delivers in pieces, which must be concatenated.
// Other lists are sent in full in each message.
func (f *jsonField) isResultList() bool {
	return f.IsList() && (f.Message() != nil || f.Kind() == protoreflect.BytesKind)
}

// isNested reports whether f is a singular message field that is encoded as a JSON object. It reports false
// for well-known types such as Timestamp.
func (f *jsonField) isNested() bool {
	return !f.IsList() && f.Message() != nil && f.Message().ParentFile().Package() != "google.protobuf"
}

// isDefault reports whether value is the JSON for the default of f.
func (f *jsonField) isDefault(value json.RawMessage) bool {
	switch string(value) {
	case `""`, "[]", "false", "0":
		return true
	case `"0"`:
		// Protobuf's JSON format encodes 64-bit integers as strings.
		return f.Kind() != protoreflect.StringKind
	}
	// Enum values are encoded by name, and the first value of an enum is its default.
	return f.Enum() != nil && string(value) == `"`+string(f.Enum().Values().Get(0).Name())+`"`
}

// add merges the next message into the document and returns the number of bytes by which the
// document has grown. The message must be encoded with its default-valued fields included.
func (d *jsonDocument) add(message []byte) (added int, err error) {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(message, &values); err != nil {
		return 0, err
	}
	for i := range d.fields {
		f := &d.fields[i]
		value := values[f.JSONName()]
		if value == nil || string(value) == "null" {
			continue
		}
		if d.isFull && f.isResultList() {
			d.isCut = d.isCut || !f.isDefault(value)
			continue
		}
		n, err := f.add(value, d.isFull)
		if err != nil {
			return 0, err
		}
		d.isCut = d.isCut || (f.nested != nil && f.nested.isCut)
		added += n
	}
	return max(added, 0), nil
}

// has reports whether the scalar field with the given name has a value other than its default.
func (d *jsonDocument) has(name protoreflect.Name) bool {
	return slices.ContainsFunc(d.fields, func(f jsonField) bool { return f.Name() == name && len(f.parts) > 0 && !f.isDefault(f.parts[0]) })
}

// add merges the next value into f, and returns the number of bytes by which f has grown or shrunk. isFull is
// the value of that field in f's document.
func (f *jsonField) add(value json.RawMessage, isFull bool) (added int, err error) {
	switch {
	case f.isNested():
		if f.nested == nil {
			f.nested = newJSONDocument(f.Message())
		}
		f.nested.isFull = isFull
		return f.nested.add(value)
	case f.isResultList():
		if f.isDefault(value) {
			return 0, nil
		}
		// Strip the brackets, so that write can join the elements of all messages.
		value = value[1 : len(value)-1]
	case f.Kind() == protoreflect.BytesKind:
		var data []byte
		if err := json.Unmarshal(value, &data); err != nil {
			return 0, err
		}
		value = data
	case len(f.parts) == 0:
		// This is the first value.
	case f.isDefault(value) && !progressFields[f.Name()]:
		return 0, nil
	default:
		// The new value replaces the previous one.
		added = -len(f.parts[0])
		f.parts = f.parts[:0]
	}

	f.parts = append(f.parts, value)
	return added + len(value), nil
}

// writeTo writes the document as one line.
func (d *jsonDocument) writeTo(out io.Writer) error {
	w := bufio.NewWriter(out) // errors are sticky, so only Flush needs to be checked
	d.write(w)
	_ = w.WriteByte('\n')
	return w.Flush()
}

func (d *jsonDocument) write(w *bufio.Writer) {
	separator := ""
	_ = w.WriteByte('{')
	for _, f := range d.fields {
		if d.isCut && strings.HasSuffix(string(f.Name()), "complete") {
			f.parts = []json.RawMessage{[]byte("false")}
		}
		if len(f.parts) > 0 || f.nested != nil || f.isResultList() {
			fmt.Fprintf(w, "%s%q:", separator, f.JSONName())
			separator = ","
			f.write(w)
		}
	}
	_ = w.WriteByte('}')
}

func (f *jsonField) write(w *bufio.Writer) {
	switch {
	case f.isNested():
		f.nested.write(w)
	case f.isResultList():
		_ = w.WriteByte('[')
		for i, part := range f.parts {
			if i > 0 {
				_ = w.WriteByte(',')
			}
			_, _ = w.Write(part)
		}
		_ = w.WriteByte(']')
	case f.Kind() == protoreflect.BytesKind:
		_ = w.WriteByte('"')
		encoder := base64.NewEncoder(base64.StdEncoding, w)
		for _, part := range f.parts {
			_, _ = encoder.Write(part)
		}
		encoder.Close()
		_ = w.WriteByte('"')
	default:
		_, _ = w.Write(f.parts[0])
	}
}
