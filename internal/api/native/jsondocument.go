package native

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// A jsonDocument merges the messages of a stream into one. Lists of messages and bytes are concatenated.
// Other fields, such as cursors and counts, have their value in the last message, except stickyFields.
type jsonDocument struct {
	fields protoreflect.FieldDescriptors
	parts  [][]json.RawMessage // by the index of the field; for bytes, decoded
}

// stickyFields keep their value if a later message has the default.
var stickyFields = map[protoreflect.FullName]bool{
	"pemba.v1.ExportResponse.schema":                   true,
	"pemba.v1.ReadChangesResponse.schema_changed":      true,
	"pemba.v1.DeleteMatchingResponse.unsafe_relations": true,
}

func newJSONDocument(response protoreflect.MessageDescriptor) *jsonDocument {
	return &jsonDocument{response.Fields(), make([][]json.RawMessage, response.Fields().Len())}
}

func isResultList(f protoreflect.FieldDescriptor) bool { return f.IsList() && f.Message() != nil }

// add merges the next message, which must have all fields with default values. It returns by how many
// bytes the document has grown.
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
			value = value[1 : len(value)-1]
		case f.Kind() == protoreflect.BytesKind:
			var data []byte
			if err := json.Unmarshal(value, &data); err != nil {
				return 0, err
			}
			value = data
		case value == nil, len(parts) > 0 && isDefault && stickyFields[f.FullName()]:
			continue
		case len(parts) > 0:
			added -= len(parts[0])
			parts = parts[:0]
		}
		added += len(value)
		d.parts[i] = append(parts, value)
	}
	return max(added, 0), nil
}

// writeTo writes the document as one line.
func (d *jsonDocument) writeTo(to io.Writer) error {
	w := bufio.NewWriter(to) // keeps the first error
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
