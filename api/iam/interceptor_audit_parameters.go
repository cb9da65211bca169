package iam

import (
	"bytes"
	"regexp"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/structpb"
)

// maxParameters limits how many bytes of a request are stored in the audit trail.
const maxParameters = 4 << 10

// secretFields matches the names of fields that may contain a secret. It also matches public keys,
// which are not secret but too long to be worth keeping.
var secretFields = regexp.MustCompile(`(^|_)(token|jwt|key|secret|password|signature|certificate)s?$`)

func isSecret(f protoreflect.FieldDescriptor) bool {
	return secretFields.MatchString(string(f.Name()))
}

// hasSecrets reports whether a message of type m may contain a secret field at any depth. The remaining
// arguments are the types already being visited, which prevents infinite recursion.
func hasSecrets(m protoreflect.MessageDescriptor, enclosing ...protoreflect.FullName) bool {
	if slices.Contains(enclosing, m.FullName()) {
		return false
	}
	enclosing = append(enclosing, m.FullName())
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if isSecret(f) || (f.Message() != nil && hasSecrets(f.Message(), enclosing...)) {
			return true
		}
	}
	return false
}

// parametersOf encodes a request for the audit trail, without its secrets. The mayHaveSecrets argument must
// be the result of hasSecrets for r's type.
//
// If the encoding exceeds maxParameters, parametersOf also leaves out lists and maps. If it is still too
// long, parametersOf returns nil.
func parametersOf(r proto.Message, mayHaveSecrets bool) []byte {
	shown := r
	if mayHaveSecrets {
		shown = cloneWithout(r, isSecret)
	}
	data := encodeWithName(shown)
	if len(data) > maxParameters {
		data = encodeWithName(cloneWithout(r, func(f protoreflect.FieldDescriptor) bool { return isSecret(f) || f.IsList() || f.IsMap() }))
	}
	if len(data) > maxParameters {
		return nil
	}
	return data
}

// cloneWithout returns a copy of r without the fields for which omit returns true, at any depth.
func cloneWithout(r proto.Message, omit func(protoreflect.FieldDescriptor) bool) proto.Message {
	out := proto.Clone(r)
	clearFields(out.ProtoReflect(), omit)
	return out
}

// clearFields recursively clears the fields of m for which omit returns true.
func clearFields(m protoreflect.Message, omit func(protoreflect.FieldDescriptor) bool) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case omit(f):
			m.Clear(f)
		case f.IsMap() || f.Message() == nil:
			// Scalars have no fields, and the values of maps are not searched.
		case f.IsList():
			for i := range v.List().Len() {
				clearFields(v.List().Get(i).Message(), omit)
			}
		default:
			clearFields(v.Message(), omit)
		}
		return true
	})
}

// encodeWithName returns the full name of r's type, a space, and the protobuf encoding of r.
func encodeWithName(r proto.Message) []byte {
	data, err := proto.MarshalOptions{}.MarshalAppend(append([]byte(r.ProtoReflect().Descriptor().FullName()), ' '), r)
	if err != nil {
		// This cannot happen, because r was just decoded.
		return nil
	}
	return data
}

// parametersIn decodes a request that parametersOf has encoded, and returns it in the JSON form of
// Yandex Cloud's audit logs. It returns nil if data is empty or cannot be decoded, for example because
// the message type no longer exists.
func parametersIn(data []byte) *structpb.Struct {
	name, encoded, _ := bytes.Cut(data, []byte{' '})
	known, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(name))
	if err != nil {
		return nil
	}
	r := known.New().Interface()
	if proto.Unmarshal(encoded, r) != nil {
		return nil
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(r)
	out := &structpb.Struct{}
	if err != nil || protojson.Unmarshal(text, out) != nil {
		return nil
	}
	return out
}
