package guard

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// selectors are the fields of the native API that select more, or something else, if they are omitted.
// So do all fields of filters.
var (
	selectors = []protoreflect.Name{"tenant", "new_tenant", "if_unchanged_since", "from", "caller", "id_prefix"}
	filters   = []protoreflect.Name{"TupleFilter", "SubjectFilter"}
)

// Unmarshal also refuses a selector that is given but empty, as after "$unset" in a script. Protobuf's
// binary format cannot tell that from an omitted one, but JSON can.
func (c jsonCodec) Unmarshal(text []byte, m proto.Message) error {
	if err := c.JSONCodec.Unmarshal(text, m); err != nil {
		return err
	}
	d := m.ProtoReflect().Descriptor()
	if d.ParentFile().Package() != "pemba.v1" || !bytes.Contains(text, []byte(`""`)) {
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

// findEmptySelector searches a valid JSON value for one or more messages of type d.
func findEmptySelector(value any, d protoreflect.MessageDescriptor) error {
	items, _ := value.([]any)
	for _, item := range items {
		if err := findEmptySelector(item, d); err != nil {
			return err
		}
	}
	object, _ := value.(map[string]any)
	for name, value := range object {
		f := d.Fields().ByJSONName(name)
		if f == nil {
			f = d.Fields().ByTextName(name)
		}
		switch {
		case f == nil: // a key of a map
		case f.Message() != nil:
			if err := findEmptySelector(value, f.Message()); err != nil {
				return err
			}
		case value == "" && (slices.Contains(selectors, f.Name()) || slices.Contains(filters, d.Name())):
			return fmt.Errorf("empty field %q", name)
		}
	}
	return nil
}
