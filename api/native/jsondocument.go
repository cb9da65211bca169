package native

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// A jsonDocument merges the JSON messages of a response stream into a single JSON object. Repeated
// message fields and bytes fields are concatenated. Any other field, such as a cursor or a count,
// takes its value from the last message, unless it is listed in stickyFields.
type jsonDocument struct {
	fields protoreflect.FieldDescriptors
	// parts holds the collected pieces of each field's value, indexed like fields. The pieces of a
	// bytes field are raw bytes instead of JSON, because base64 strings cannot be concatenated.
	parts [][]json.RawMessage
}

// stickyFields lists the fields whose value is not overwritten by a default value in a later message.
var stickyFields = map[protoreflect.FullName]bool{
	"pemba.v1.ExportResponse.schema":                   true,
	"pemba.v1.ReadChangesResponse.schema_changed":      true,
	"pemba.v1.DeleteMatchingResponse.unsafe_relations": true,
}

func newJSONDocument(response protoreflect.MessageDescriptor) *jsonDocument {
	return &jsonDocument{fields: response.Fields(), parts: make([][]json.RawMessage, response.Fields().Len())}
}

func isResultList(f protoreflect.FieldDescriptor) bool { return f.IsList() && f.Message() != nil }

// add merges the next message into the document and returns the number of bytes by which the
// document has grown. The message must be encoded with its default-valued fields included.
func (d *jsonDocument) add(message []byte) (added int, err error) {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(message, &values); err != nil {
		return 0, err
	}
	for i, parts := range d.parts {
		f := d.fields.Get(i)
		value := values[f.JSONName()]
		isDefault := value == nil || string(value) == `""` || string(value) == "[]" || string(value) == "false"
		switch {
		case isResultList(f):
			if isDefault {
				continue
			}
			// Strip the brackets, so that writeTo can join the elements of all messages.
			value = value[1 : len(value)-1]
		case f.Kind() == protoreflect.BytesKind:
			var data []byte
			if err := json.Unmarshal(value, &data); err != nil {
				return 0, err
			}
			value = data
		case value == nil, len(parts) > 0 && isDefault && stickyFields[f.FullName()]:
			// The message has no new value for the field, so any earlier value stays.
			continue
		case len(parts) > 0:
			// The new value replaces the previous one.
			added -= len(parts[0])
			parts = parts[:0]
		}
		added += len(value)
		d.parts[i] = append(parts, value)
	}
	return max(added, 0), nil
}

// writeTo writes the document as one line.
func (d *jsonDocument) writeTo(out io.Writer) error {
	w := bufio.NewWriter(out) // keeps the first error
	separator := ""
	_ = w.WriteByte('{')
	for i, parts := range d.parts {
		f := d.fields.Get(i)
		if len(parts) == 0 && !isResultList(f) {
			continue
		}
		fmt.Fprintf(w, "%s%q:", separator, f.JSONName())
		separator = ","
		switch {
		case isResultList(f):
			_ = w.WriteByte('[')
			for j, part := range parts {
				if j > 0 {
					_ = w.WriteByte(',')
				}
				_, _ = w.Write(part)
			}
			_ = w.WriteByte(']')
		case f.Kind() == protoreflect.BytesKind:
			_ = w.WriteByte('"')
			encoder := base64.NewEncoder(base64.StdEncoding, w)
			for _, part := range parts {
				_, _ = encoder.Write(part)
			}
			encoder.Close()
			_ = w.WriteByte('"')
		default:
			_, _ = w.Write(parts[0])
		}
	}
	_, _ = w.WriteString("}\n")
	return w.Flush()
}
