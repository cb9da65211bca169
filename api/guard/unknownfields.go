package guard

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/schema"
)

// maxUnknownFields limits the different unknown fields in one request, because each is compared with
// the known fields.
const maxUnknownFields = 100

// A FieldPolicy says what a gateway does with unknown fields in JSON requests.
//
// SpiceDB and OpenFGA ignore all unknown fields, so their newer clients may send some. But an ignored
// field can grant access: a tuple with a misspelled condition is unconditional. So an unknown field is an
// error inside a strict message, and also wherever it resembles a known field. Other unknown fields, and
// those whose value is null, are ignored and counted. Unknown values of enums are treated in the same way.
type FieldPolicy struct {
	// IsStrict reports whether a message, and everything inside it, must have no unknown fields or
	// enum values. Required.
	IsStrict func(protoreflect.MessageDescriptor) bool
	// Harmless lists unknown fields that are always ignored, each as the full name of the message
	// followed by a dot and the name of the field.
	Harmless []protoreflect.FullName
}

// GatewayCodec returns a codec for a Gateway. It encodes JSON like grpc-gateway's default codec, and
// decodes requests according to policy.
func (s *Server) GatewayCodec(policy FieldPolicy) runtime.Marshaler {
	return gatewayCodec{JSONPb: &runtime.JSONPb{MarshalOptions: protojson.MarshalOptions{EmitUnpopulated: true}}, server: s, policy: policy}
}

// RequestsWithIgnoredFields returns the number of requests in which a GatewayCodec has ignored unknown fields.
func (s *Server) RequestsWithIgnoredFields() uint64 { return s.withIgnoredFields.Load() }

type gatewayCodec struct {
	*runtime.JSONPb
	server *Server
	policy FieldPolicy
}

// NewDecoder returns a decoder for the requests in r.
func (c gatewayCodec) NewDecoder(r io.Reader) runtime.Decoder {
	decoder := json.NewDecoder(r)
	return runtime.DecoderFunc(func(into any) error {
		message, ok := into.(proto.Message)
		if !ok {
			return fmt.Errorf("%T is not a message", into)
		}
		var text json.RawMessage
		if err := decoder.Decode(&text); err != nil {
			return err
		}
		return c.decode(text, message)
	})
}

func (c gatewayCodec) decode(text []byte, m proto.Message) error {
	if protojson.Unmarshal(text, m) == nil {
		return nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, m); err != nil {
		return err
	}
	// The request is valid except for unknown names. Find them.
	var value any
	if err := json.Unmarshal(text, &value); err != nil {
		return err
	}
	search := fieldSearch{policy: c.policy, accepted: map[protoreflect.FullName]bool{}}
	if err := search.checkMessage(value, m.ProtoReflect().Descriptor(), false); err != nil {
		return err
	}
	c.server.withIgnoredFields.Add(1)
	return nil
}

// A fieldSearch looks for the unknown fields of one request that its policy refuses.
type fieldSearch struct {
	policy FieldPolicy
	// accepted holds the unknown fields that are known to resemble no other field.
	accepted map[protoreflect.FullName]bool
}

// checkMessage checks value, which is the decoded JSON of a message of type d. isStrict says that an
// enclosing message is strict.
func (s fieldSearch) checkMessage(value any, d protoreflect.MessageDescriptor, isStrict bool) error {
	if d.ParentFile().Package() == "google.protobuf" {
		return nil // these types have their own JSON forms, and a Struct may have any keys
	}
	isStrict = isStrict || s.policy.IsStrict(d)
	object, _ := value.(map[string]any) // nil if the value is null
	for _, name := range slices.Sorted(maps.Keys(object)) {
		field := fieldOf(d, name)
		var err error
		if field != nil {
			err = s.checkField(object[name], field, isStrict)
		} else if object[name] != nil {
			err = s.checkUnknown(name, d, isStrict)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkField checks the value of a known field, or each of its elements.
func (s fieldSearch) checkField(value any, field protoreflect.FieldDescriptor, isStrict bool) error {
	elements := []any{value}
	switch {
	case field.IsList():
		elements, _ = value.([]any)
	case field.IsMap():
		entries, _ := value.(map[string]any)
		elements = slices.Collect(maps.Values(entries))
		field = field.MapValue()
	}
	for _, element := range elements {
		if field.Message() != nil {
			if err := s.checkMessage(element, field.Message(), isStrict); err != nil {
				return err
			}
		}
		name, isName := element.(string)
		if isName && field.Enum() != nil {
			if err := checkEnumValue(name, field, isStrict); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkEnumValue returns an error unless name is a value of the field's enum, or may be ignored. Ignoring
// a misspelled consistency would answer from older data, which may lack a revocation.
func checkEnumValue(name string, field protoreflect.FieldDescriptor, isStrict bool) error {
	if field.Enum().Values().ByName(protoreflect.Name(name)) != nil {
		return nil
	}
	known := enumNames(field.Enum())
	hint := hintForName(strings.ToUpper(name), known)
	if hint == "" && !isStrict {
		return nil
	}
	return fmt.Errorf("unknown value %q for the field %s: %s", Truncate(name, MaxQuoted), field.Name(), cmp.Or(hint, "use one of "+strings.Join(known, ", ")))
}

// checkUnknown returns an error unless the unknown field name of a message of type d may be ignored.
func (s fieldSearch) checkUnknown(name string, d protoreflect.MessageDescriptor, isStrict bool) error {
	fullName := d.FullName().Append(protoreflect.Name(name))
	if slices.Contains(s.policy.Harmless, fullName) || s.accepted[fullName] && !isStrict {
		return nil
	}
	fix := hintForField(name, d)
	switch {
	case fix != "":
	case isStrict:
		fix = "remove it, because ignoring a field here could change who has access"
	case len(s.accepted) == maxUnknownFields:
		fix = fmt.Sprintf("a request can have at most %d different unknown fields", maxUnknownFields)
	default:
		s.accepted[fullName] = true
		return nil
	}
	return fmt.Errorf("unknown field %q in %s: %s", Truncate(name, MaxQuoted), d.Name(), fix)
}

// hintForField returns advice if the unknown field name resembles a field of d, or belongs to the
// elements of one of its lists or to its consistency. Otherwise it returns "".
func hintForField(name string, d protoreflect.MessageDescriptor) string {
	name = strings.ToLower(name)
	if hint := hintForName(name, fieldNames(d)); hint != "" {
		return hint
	}
	consistency := d.Fields().ByName("consistency")
	if consistency != nil && consistency.Message() != nil && schema.DidYouMean(name, fieldNames(consistency.Message())) != "" {
		return `it belongs in "consistency"`
	}
	for i := range d.Fields().Len() {
		list := d.Fields().Get(i)
		if list.IsList() && list.Message() != nil && schema.DidYouMean(name, fieldNames(list.Message())) != "" {
			return fmt.Sprintf("it belongs in the elements of %q", list.Name())
		}
	}
	return ""
}

// minNamePart is the length from which the beginning or the end of a name counts as resembling it.
const minNamePart = 5

// hintForName returns advice if name resembles one of the known names, and otherwise "". Besides a typing
// error, that is a name with words missing, such as "relation" for "optional_relation".
func hintForName(name string, known []string) string {
	if hint := schema.DidYouMean(name, known); hint != "" {
		return hint
	}
	part := strings.ReplaceAll(name, "_", "")
	if len(part) < minNamePart {
		return ""
	}
	for _, candidate := range known {
		whole := strings.ReplaceAll(candidate, "_", "")
		if strings.HasPrefix(whole, part) || strings.HasSuffix(whole, part) {
			return fmt.Sprintf("did you mean %q?", candidate)
		}
	}
	return ""
}

// fieldOf returns the field of d that a JSON key names, or nil if there is none.
func fieldOf(d protoreflect.MessageDescriptor, key string) protoreflect.FieldDescriptor {
	if field := d.Fields().ByJSONName(key); field != nil {
		return field
	}
	return d.Fields().ByTextName(key)
}

func enumNames(d protoreflect.EnumDescriptor) []string {
	names := make([]string, d.Values().Len())
	for i := range names {
		names[i] = string(d.Values().Get(i).Name())
	}
	return names
}

func fieldNames(d protoreflect.MessageDescriptor) []string {
	names := make([]string, d.Fields().Len())
	for i := range names {
		names[i] = string(d.Fields().Get(i).Name())
	}
	return names
}
