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

// maxParameters bounds what the audit trail keeps of a request, in bytes.
const maxParameters = 4 << 10

// secretFields matches the names of fields that may contain a secret. It also matches public
// keys, which are long.
var secretFields = regexp.MustCompile(`(^|_)(token|jwt|key|secret|password|signature|certificate)s?$`)

func isSecret(f protoreflect.FieldDescriptor) bool {
	return secretFields.MatchString(string(f.Name()))
}

// hasSecrets reports whether messages of a type may contain a secret. The type is part of those
// in within.
func hasSecrets(m protoreflect.MessageDescriptor, within ...protoreflect.FullName) bool {
	if slices.Contains(within, m.FullName()) {
		return false
	}
	within = append(within, m.FullName())
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if isSecret(f) || f.Message() != nil && hasSecrets(f.Message(), within...) {
			return true
		}
	}
	return false
}

// parametersOf encodes a request for the audit trail, without secrets. mayHide is hasSecrets of
// its type. If it is too long, its lists are omitted; if it is still too long then, it is omitted.
func parametersOf(r proto.Message, mayHide bool) []byte {
	shown := r
	if mayHide {
		shown = without(r, isSecret)
	}
	data := packed(shown)
	if len(data) > maxParameters {
		data = packed(without(r, func(f protoreflect.FieldDescriptor) bool { return isSecret(f) || f.IsList() || f.IsMap() }))
	}
	if len(data) > maxParameters {
		return nil
	}
	return data
}

// without returns a message without the fields that omit selects. It does not change r.
func without(r proto.Message, omit func(protoreflect.FieldDescriptor) bool) proto.Message {
	out := proto.Clone(r)
	clearFields(out.ProtoReflect(), omit)
	return out
}

func clearFields(m protoreflect.Message, omit func(protoreflect.FieldDescriptor) bool) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case omit(f):
			m.Clear(f)
		case f.IsMap() || f.Message() == nil:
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

// packed returns the name of a message and its encoding, separated by a space.
func packed(r proto.Message) []byte {
	data, err := proto.MarshalOptions{}.MarshalAppend(append([]byte(r.ProtoReflect().Descriptor().FullName()), ' '), r)
	if err != nil {
		return nil // a message that was decoded can be encoded
	}
	return data
}

// parametersIn returns the request that parametersOf has encoded, as the vendor's audit logs
// show it; nil = none, or its message no longer exists.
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
