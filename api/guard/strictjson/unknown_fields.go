package strictjson

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/schema"
)

// maxUnknownFields limits the number of distinct unknown fields in one request. Each unknown field costs CPU
// time, because it is compared with every known field name to detect typos.
const maxUnknownFields = 100

// A FieldPolicy specifies how a gateway handles unknown fields in JSON requests.
//
// SpiceDB and OpenFGA ignore all unknown fields, so their newer clients may send some. But ignoring a field
// can grant access: a tuple with a misspelled condition field becomes unconditional. An unknown field is
// therefore an error if it is inside a strict message or resembles a known field. Other unknown fields, and
// unknown fields whose value is null, are ignored and counted. Unknown enum values are treated in the same
// way.
type FieldPolicy struct {
	// IsStrict reports whether unknown fields and enum values are forbidden in a message type, including its
	// nested messages. It is required.
	IsStrict func(protoreflect.MessageDescriptor) bool
	// Harmless lists the full names of unknown fields that are always ignored. Each has the form
	// "package.Message.field".
	Harmless []protoreflect.FullName
}

// GatewayCodec returns a codec for a Gateway. It encodes JSON like grpc-gateway's default codec, and
// decodes requests according to policy. It increments ignored for each request in which it ignores unknown fields.
func GatewayCodec(policy FieldPolicy, ignored *atomic.Uint64) runtime.Marshaler {
	return gatewayCodec{JSONPb: &runtime.JSONPb{MarshalOptions: protojson.MarshalOptions{EmitUnpopulated: true}}, ignored: ignored, policy: policy}
}

type gatewayCodec struct {
	*runtime.JSONPb
	ignored *atomic.Uint64
	policy  FieldPolicy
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
	c.ignored.Add(1)
	return nil
}

// A fieldSearch walks one request, looking for unknown fields that the FieldPolicy forbids.
type fieldSearch struct {
	policy FieldPolicy
	// accepted caches the unknown fields that have been found not to resemble any known field.
	accepted map[protoreflect.FullName]bool
}

// checkMessage looks for forbidden unknown fields in a decoded JSON message of type d. The isStrict argument
// is true if an enclosing message forbids all unknown fields.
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

// checkEnumValue returns an error if name is an unknown enum value that is not safe to ignore. For example,
// ignoring a misspelled consistency mode could serve stale data that lacks a recent revocation.
func checkEnumValue(name string, field protoreflect.FieldDescriptor, isStrict bool) error {
	if field.Enum().Values().ByName(protoreflect.Name(name)) != nil {
		return nil
	}
	known := enumNames(field.Enum())
	hint := hintForName(strings.ToUpper(name), known)
	if hint == "" && !isStrict {
		return nil
	}
	return fmt.Errorf("unknown value %q for the field %s: %s",
		excerpt.Truncate(name, excerpt.MaxQuoted), field.Name(), cmp.Or(hint, "use one of "+strings.Join(known, ", ")))
}

// checkUnknown returns an error unless it is safe to ignore the unknown field with the given name in a
// message of type d.
func (s fieldSearch) checkUnknown(name string, d protoreflect.MessageDescriptor, isStrict bool) error {
	fullName := d.FullName().Append(protoreflect.Name(name))
	if slices.Contains(s.policy.Harmless, fullName) || (s.accepted[fullName] && !isStrict) {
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
	return fmt.Errorf("unknown field %q in %s: %s", excerpt.Truncate(name, excerpt.MaxQuoted), d.Name(), fix)
}

// hintForField suggests a fix for an unknown field that looks misspelled or misplaced, or returns "" if it
// has no suggestion. It looks for a similar name in d itself, in d's consistency field, and in the elements
// of d's lists.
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

// minNamePart is the minimum length of a partial name that gets a "did you mean" suggestion.
const minNamePart = 5

// hintForName returns a "did you mean" suggestion if name resembles one of the known names, and "" otherwise.
// It detects typos as well as missing words, such as "relation" for "optional_relation".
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
