package spicedb

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// These limit the size and the nesting of the caveat context in a request.
const (
	// DefaultContextLimit is the default of Config.ContextLimit, and MaxContextLimit is its highest allowed
	// value.
	DefaultContextLimit = 64 << 10
	MaxContextLimit     = 1 << 20
	maxContextDepth     = 32
)

// contextOf converts and validates the caveat context of a request. It returns nil if s is empty.
func (b *base) contextOf(s *structpb.Struct) (map[string]any, error) {
	if len(s.GetFields()) == 0 {
		return nil, nil
	}
	if n := proto.Size(s); n > b.contextLimit {
		return nil, &authz.Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitByteCount,
			Message: fmt.Sprintf("the context has %d bytes", n),
			Fix:     fmt.Sprintf("the limit is %d", b.contextLimit),
		}
	}
	if depthOf(structpb.NewStructValue(s)) > maxContextDepth {
		return nil, invalid("context", "the context is nested too deeply", fmt.Sprintf("the limit is %d levels", maxContextDepth))
	}
	return s.AsMap(), nil
}

// depthOf returns how deeply objects and lists are nested in v. A scalar has depth 0.
func depthOf(v *structpb.Value) (depth int) {
	if v.GetStructValue() == nil && v.GetListValue() == nil {
		return 0
	}
	for _, field := range v.GetStructValue().GetFields() {
		depth = max(depth, depthOf(field))
	}
	for _, element := range v.GetListValue().GetValues() {
		depth = max(depth, depthOf(element))
	}
	return depth + 1
}

// jsonOf encodes s as a JSON object with sorted keys. It returns "" if s is empty.
func jsonOf(s *structpb.Struct) string {
	if len(s.GetFields()) == 0 {
		return ""
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	// Encoding cannot fail, because AsMap returns only values that JSON can represent.
	_ = encoder.Encode(tuple.MarkRounded(s.AsMap()))
	return strings.TrimSuffix(text.String(), "\n")
}

// storedContextOf converts a tuple's caveat context to the canonical JSON form used for storage. Errors refer
// to the tuple as "field[i]".
func storedContextOf(field string, i int, t tuple.Tuple, s *structpb.Struct) (string, error) {
	text := jsonOf(s)
	if len(text) > tuple.MaxContextLen {
		return "", &authz.Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitByteCount,
			Field:   elementPath(field, i),
			Err:     contextTooLong,
			Message: fmt.Sprintf("the caveat's context has %d bytes", len(text)),
			Fix:     fmt.Sprintf("the limit is %d", tuple.MaxContextLen),
			Metadata: map[string]string{
				"relationship":     t.Key().String(),
				"context_size":     strconv.Itoa(len(text)),
				"max_allowed_size": strconv.Itoa(tuple.MaxContextLen),
			},
		}
	}
	text, err := tuple.CanonicalContext([]byte(text))
	if err != nil {
		return "", invalidValue(elementPath(field, i), err)
	}
	return text, nil
}

// protoStruct converts a JSON object that pemba has already validated to a Struct. It returns nil if
// text is empty.
func protoStruct(text string) *structpb.Struct {
	if text == "" {
		return nil
	}
	var object any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&object) // cannot fail, because text is valid JSON
	return protoValue(object).GetStructValue()
}

// protoValue converts decoded JSON, in which numbers have the type json.Number, to a Value.
func protoValue(v any) *structpb.Value {
	switch v := v.(type) {
	case map[string]any:
		fields := make(map[string]*structpb.Value, len(v))
		for name, field := range v {
			fields[name] = protoValue(field)
		}
		return structpb.NewStructValue(&structpb.Struct{Fields: fields})
	case []any:
		list := &structpb.ListValue{}
		for _, element := range v {
			list.Values = append(list.Values, protoValue(element))
		}
		return structpb.NewListValue(list)
	case json.Number:
		// A Struct stores numbers as doubles. An integer that could lose precision is sent as a string,
		// which a numeric parameter accepts too. If it is written back into a parameter of type any, it
		// stays a string, and no longer equals the number.
		f, err := v.Float64()
		isInteger := !strings.ContainsAny(string(v), ".eE")
		if err != nil || (isInteger && math.Abs(f) > tuple.MaxExactInteger) {
			return structpb.NewStringValue(string(v))
		}
		return structpb.NewNumberValue(f)
	case string:
		return structpb.NewStringValue(v)
	case bool:
		return structpb.NewBoolValue(v)
	}
	return structpb.NewNullValue()
}
