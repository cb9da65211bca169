package strictjson

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// A jsonType is the type of a JSON value, phrased for use in an error message.
type jsonType string

const (
	jsonObject  jsonType = "an object"
	jsonList    jsonType = "a list"
	jsonString  jsonType = "a string"
	jsonNumber  jsonType = "a number"
	jsonBoolean jsonType = "a boolean"
	jsonNull    jsonType = "null"
)

// jsonTypeOf returns the type of a valid JSON value that has no leading space.
func jsonTypeOf(value []byte) jsonType {
	switch value[0] {
	case '{':
		return jsonObject
	case '[':
		return jsonList
	case '"':
		return jsonString
	case 't', 'f':
		return jsonBoolean
	case 'n':
		return jsonNull
	}
	return jsonNumber
}

// A jsonForm describes how a protobuf type is written in JSON. See protobuf.dev/programming-guides/json.
type jsonForm struct {
	// text describes the form in a way that completes the sentence "the field must be ...".
	text string
	// partly lists the JSON types that are only sometimes valid. For example, a timestamp is a string, but
	// not every string is a timestamp.
	partly []jsonType
}

// insteadOf describes the expected form for an error message, as in "a list, not a string". The argument is
// the JSON type that the client sent.
func (f jsonForm) insteadOf(got jsonType) string {
	switch {
	case slices.Contains(f.partly, got):
		return f.text
	case f.text == string(jsonString) && got == jsonString:
		return "valid Unicode text"
	case f.text == string(jsonObject) && got == jsonObject:
		return "an object with unique keys and valid values"
	}
	return f.text + ", not " + string(got)
}

// formOf returns the form of a single value of a field.
func formOf(field protoreflect.FieldDescriptor) jsonForm {
	if field.Enum() != nil {
		return jsonForm{"one of " + strings.Join(enumNames(field.Enum()), ", "), []jsonType{jsonString, jsonNumber}}
	}
	if field.Message() == nil {
		return scalarForm(field.Kind())
	}
	if form, isSpecial := wellKnownForms[field.Message().FullName()]; isSpecial {
		return form
	}
	return jsonForm{text: string(jsonObject)}
}

// scalarForm returns the form of a field that is neither a message nor an enum.
func scalarForm(kind protoreflect.Kind) jsonForm {
	numeric := []jsonType{jsonNumber, jsonString}
	switch kind {
	case protoreflect.StringKind:
		return jsonForm{text: string(jsonString)}
	case protoreflect.BoolKind:
		return jsonForm{text: "true or false"}
	case protoreflect.BytesKind:
		return jsonForm{"a string in base64", []jsonType{jsonString}}
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return jsonForm{"a floating-point number", numeric}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return jsonForm{"an integer from 0 to 4294967295", numeric}
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return jsonForm{"a 64-bit integer that is not negative", numeric}
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return jsonForm{"a 32-bit integer", numeric}
	default:
		return jsonForm{"a 64-bit integer", numeric}
	}
}

// wellKnownForms describes the well-known protobuf types that appear in requests and have a special JSON
// representation.
var wellKnownForms = map[protoreflect.FullName]jsonForm{
	"google.protobuf.Timestamp":  {`a time such as "2030-01-02T15:04:05Z"`, []jsonType{jsonString}},
	"google.protobuf.Duration":   {`a duration in seconds such as "90s"`, []jsonType{jsonString}},
	"google.protobuf.FieldMask":  {`a string of field names in lowerCamelCase such as "name,expiresAt"`, []jsonType{jsonString}},
	"google.protobuf.Struct":     {text: string(jsonObject)},
	"google.protobuf.Int64Value": scalarForm(protoreflect.Int64Kind),
}
