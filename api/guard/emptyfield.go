package guard

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Some fields of the native API select more data, or other data, if they are omitted. selectors names
// such fields, and filters names the messages in which all fields are like that.
var (
	selectors = []protoreflect.Name{"tenant", "new_tenant", "if_unchanged_since", "from", "caller", "id_prefix"}
	filters   = []protoreflect.Name{"TupleFilter", "SubjectFilter"}
)

// Unmarshal decodes a message. It refuses a selector that is present but empty, which is what a script
// sends if a variable is unset. Protobuf's binary format cannot tell an empty field from an omitted
// one, but JSON can.
func (c jsonCodec) Unmarshal(text []byte, m proto.Message) error {
	d := m.ProtoReflect().Descriptor()
	if err := c.JSONCodec.Unmarshal(text, m); err != nil {
		return explainJSON(text, d, err)
	}
	// In these requests, an empty list in the filter would select more tuples.
	hasFilter := d.Name() == "ReadRequest" || d.Name() == "DeleteMatchingRequest"
	mayHaveEmptySelector := hasFilter || bytes.Contains(text, []byte(`""`))
	if d.ParentFile().Package() != "pemba.v1" || !mayHaveEmptySelector {
		return nil
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return err
	}
	return findEmptySelector(value, d)
}

// findEmptySelector returns an error if value has an empty selector. value is decoded JSON that holds
// a message of type d, or a list of such messages.
func findEmptySelector(value any, d protoreflect.MessageDescriptor) error {
	items, _ := value.([]any)
	for _, item := range items {
		if err := findEmptySelector(item, d); err != nil {
			return err
		}
	}
	object, _ := value.(map[string]any)
	for name, value := range object {
		f := fieldOf(d, name)
		switch {
		case f == nil: // name is a key of a map, not a field
		case f.Message() != nil:
			if err := findEmptySelector(value, f.Message()); err != nil {
				return err
			}
		case isEmpty(value) && (slices.Contains(selectors, f.Name()) || slices.Contains(filters, d.Name())):
			return jsonError("", fmt.Sprintf("empty field %q", name), "give it a value, or omit it")
		}
	}
	return nil
}

// isEmpty reports whether a decoded JSON value is an empty string or an empty list.
func isEmpty(value any) bool {
	list, isList := value.([]any)
	return isList && len(list) == 0 || value == ""
}
