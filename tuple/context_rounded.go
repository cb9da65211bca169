package tuple

import (
	"encoding"
	"encoding/json"
	"maps"
	"math"
	"reflect"
	"strconv"
)

// MaxExactInteger is the largest integer that a float64 represents unambiguously. Beyond it, different
// integers round to the same float64.
const MaxExactInteger = 1<<53 - 1

// maxExactInFloat32 is the equivalent of MaxExactInteger for a float32.
const maxExactInFloat32 = 1<<24 - 1

// maxMarkDepth stops MarkRounded in a value that contains itself. It is far above maxContextDepth, because
// pointers and interfaces count as levels too.
const maxMarkDepth = 1000

// MarkRounded prepares a caveat context for encoding/json, so that a rounded number does not look exact.
//
// For example, json.Unmarshal rounds the ID 1283746501928374657 to a float64, and json.Marshal prints that as
// 1283746501928374800, which is another ID. So MarkRounded replaces each floating-point number beyond
// [MaxExactInteger] with a json.Number in exponent notation. Caveats accept such a number only for parameters
// of type double.
//
// MarkRounded looks into all maps, slices, arrays and pointers. It does not look into structs, or into types
// with a MarshalJSON or MarshalText method: encoding/json alone decides how these are encoded.
//
// It never modifies context. The result shares all unchanged parts with it, and may be context itself.
func MarkRounded(context map[string]any) map[string]any {
	var m roundedMarker
	if marked := m.markObject(context, 0); marked != nil {
		return marked
	}
	return context
}

// A roundedMarker implements MarkRounded. Each of its methods returns a replacement for a value, or nil if the
// value needs none.
type roundedMarker struct {
	// isTooDeep ends the whole walk. Such a context is rejected later, by json.Marshal or by DecodeContext.
	isTooDeep bool
}

func (m *roundedMarker) mark(v reflect.Value, depth int) any {
	if depth > maxMarkDepth {
		m.isTooDeep = true
	}
	if m.isTooDeep || !mayHoldFloat(v.Kind()) || hasOwnEncoding(v) {
		return nil
	}

	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return m.mark(v.Elem(), depth+1)
	case reflect.Slice, reflect.Array:
		return m.markList(v, depth+1)
	case reflect.Map:
		return m.markMap(v, depth+1)
	default:
		return markFloat(v.Float(), v.Type().Bits())
	}
}

// markObject is like markMap, but avoids the allocations of iterating with reflection.
func (m *roundedMarker) markObject(object map[string]any, depth int) map[string]any {
	var copied map[string]any
	for name, value := range object {
		marked := m.mark(reflect.ValueOf(value), depth)
		if marked == nil {
			continue
		}

		if copied == nil {
			copied = maps.Clone(object)
		}
		copied[name] = marked
	}
	return copied
}

func (m *roundedMarker) markMap(v reflect.Value, depth int) any {
	if !mayHoldFloat(v.Type().Elem().Kind()) {
		return nil
	}
	if object, ok := v.Interface().(map[string]any); ok {
		if marked := m.markObject(object, depth); marked != nil {
			return marked
		}
		return nil
	}

	var copied reflect.Value
	for entry := v.MapRange(); entry.Next(); {
		marked := m.mark(entry.Value(), depth)
		if marked == nil {
			continue
		}

		if !copied.IsValid() {
			copied = copyMap(v)
		}
		copied.SetMapIndex(entry.Key(), reflect.ValueOf(marked))
	}

	if !copied.IsValid() {
		return nil
	}
	return copied.Interface()
}

func (m *roundedMarker) markList(v reflect.Value, depth int) any {
	var copied []any
	for i := range v.Len() {
		marked := m.mark(v.Index(i), depth)
		if marked == nil {
			continue
		}

		if copied == nil {
			copied = copyList(v)
		}
		copied[i] = marked
	}

	if copied == nil {
		return nil
	}
	return copied
}

// markFloat returns the replacement for a float of the given size, or nil if it needs none.
func markFloat(f float64, bits int) any {
	switch {
	case math.IsInf(f, 0):
		return nil // json.Marshal rejects it.
	case math.Abs(f) > MaxExactInteger:
		return json.Number(strconv.FormatFloat(f, 'e', -1, bits))
	case bits == 32 && math.Abs(f) > maxExactInFloat32:
		// As a float32, 1073741824 would be printed as 1073741800.
		return f
	}
	return nil
}

// copyMap returns a copy of the map v that can hold values of any type.
func copyMap(v reflect.Value) reflect.Value {
	copied := reflect.MakeMap(reflect.MapOf(v.Type().Key(), reflect.TypeFor[any]()))
	for key, value := range v.Seq2() {
		copied.SetMapIndex(key, value)
	}
	return copied
}

// copyList returns the elements of the slice or array v.
func copyList(v reflect.Value) []any {
	copied := make([]any, v.Len())
	for i := range copied {
		copied[i] = v.Index(i).Interface()
	}
	return copied
}

// mayHoldFloat reports whether MarkRounded looks at values of this kind.
func mayHoldFloat(kind reflect.Kind) bool {
	switch kind {
	case reflect.Float32, reflect.Float64, reflect.Pointer, reflect.Interface, reflect.Slice, reflect.Array, reflect.Map:
		return true
	}
	return false
}

// hasOwnEncoding reports whether encoding/json calls a method to encode v. A method with a pointer receiver
// counts only if v is addressable.
func hasOwnEncoding(v reflect.Value) bool {
	return isMarshaler(v.Type()) || (v.CanAddr() && isMarshaler(v.Addr().Type()))
}

func isMarshaler(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
