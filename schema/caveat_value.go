package schema

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"time"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"

	"github.com/pemba-authz/pemba/tuple"
)

// A scalar is a parameter type other than list and map.
type scalar struct {
	cel *cel.Type
	// want describes a valid argument. It completes the error message "parameter p must be ...".
	want    string
	convert func(v any) (ref.Val, bool)
}

// scalarTypes maps the names of a dialect's scalar types to their definitions.
type scalarTypes map[string]scalar

var scalars = scalarTypes{
	"any":       {cel.DynType, "a JSON value without rounded numbers; pass integers beyond 2^53 in a parameter of type int or uint", toAny},
	"bool":      {cel.BoolType, "a bool, for example true", toBool},
	"string":    {cel.StringType, "a string", toString},
	"int":       {cel.IntType, "an int, for example 42 or \"42\"", toInt},
	"uint":      {cel.UintType, "a uint, for example 42 or \"42\"", toUint},
	"double":    {cel.DoubleType, "a double, for example 1.5", toDouble},
	"bytes":     {cel.BytesType, "bytes in base64, for example \"aGk=\"", toBytes},
	"duration":  {cel.DurationType, "a duration, for example \"1h30m\"", toDuration},
	"timestamp": {cel.TimestampType, "an RFC 3339 timestamp, for example \"2030-01-31T12:00:00Z\"", toTimestamp},
	"ipaddress": {ipType, "an IP address without a zone, for example \"10.0.0.1\" or \"2001:db8::1\"", toIP},
}

// signedScalars defines the scalar types of the dialect signedCEL, in which a uint parameter is a
// non-negative CEL int.
var signedScalars = scalars.withType("uint", scalar{cel.IntType, "a uint below 2^63, for example 42 or \"42\"", func(v any) (ref.Val, bool) {
	i, ok := toInt(v)
	return i, ok && i.(types.Int) >= 0
}})

// openfgaScalars defines the scalar types under "use openfga". They accept an argument only if OpenFGA would
// convert it to the same value. For example, OpenFGA caps a uint at 2^63-1, and rejects a numeric string that
// a double cannot represent exactly.
var openfgaScalars = scalars.
	withType("any", scalar{cel.AnyType, scalars["any"].want, toAny}).
	withType("uint", scalar{cel.UintType, signedScalars["uint"].want, func(v any) (ref.Val, bool) {
		u, ok := toUint(v)
		return u, ok && u.(types.Uint) <= math.MaxInt64
	}}).
	withType("double", scalar{cel.DoubleType, "a double, for example 1.5; a string must be finite and need no rounding", func(v any) (ref.Val, bool) {
		d, ok := toDouble(v)
		_, isText := v.(string)
		return d, ok && (!isText || isValidInOpenFGA("double", v))
	}})

// withType returns a copy of s that maps the given name to t.
func (s scalarTypes) withType(name string, t scalar) scalarTypes {
	out := maps.Clone(s)
	out[name] = t
	return out
}

// celType returns the CEL type of t, which must have passed checkParams.
func (s scalarTypes) celType(t *ParamType) *cel.Type {
	switch t.Name {
	case "list":
		return cel.ListType(s.celType(t.Elem))
	case "map":
		return cel.MapType(cel.StringType, s.celType(t.Elem))
	}
	return s[t.Name].cel
}

// conversionError describes the part of an argument that has the wrong type.
type conversionError struct {
	path  string // the location within the argument, such as "[3].name"
	value any
	want  string
}

func (e *conversionError) Error() string {
	return fmt.Sprintf("%s: expected %s", e.path, e.want)
}

// convertArg converts a JSON value to a CEL value of type t and checks its size.
func (s scalarTypes) convertArg(t *ParamType, v any) (ref.Val, error) {
	out, err := s.convert(t, v)
	if err == nil && sizeOf(out) > maxCaveatMemory {
		return nil, &conversionError{value: "...", want: fmt.Sprintf("a value with at most %d elements, where 10 bytes of text count as one", maxCaveatMemory)}
	}
	return out, err
}

// convert converts a JSON value to a CEL value of type t.
func (s scalarTypes) convert(t *ParamType, v any) (ref.Val, error) {
	switch t.Name {
	case "list":
		return s.convertList(t, v)
	case "map":
		return s.convertMap(t, v)
	}
	if out, ok := s[t.Name].convert(v); ok {
		return out, nil
	}

	want := s[t.Name].want
	if (t.Name == "int" || t.Name == "uint") && mayBeRounded(v) {
		// Without this warning, the example would suggest quoting the rounded number, which is another ID.
		want += "; this number may have been rounded, so write an integer beyond 2^53 as a string of its original digits"
	}
	return nil, &conversionError{value: v, want: want}
}

// mayBeRounded reports whether v is a floating-point number beyond tuple.MaxExactInteger.
func mayBeRounded(v any) bool {
	f, _ := v.(float64)
	if n, ok := v.(json.Number); ok && strings.ContainsAny(n.String(), ".eE") {
		f, _ = n.Float64() // An overflow results in infinity.
	}
	return math.Abs(f) > tuple.MaxExactInteger && !math.IsInf(f, 0)
}

func (s scalarTypes) convertList(t *ParamType, v any) (ref.Val, error) {
	list, ok := v.([]any)
	if !ok {
		return nil, &conversionError{value: v, want: "a " + t.String()}
	}
	out := make([]ref.Val, len(list))
	for i, e := range list {
		val, err := s.convert(t.Elem, e)
		if err != nil {
			return nil, inPath(fmt.Sprintf("[%d]", i), err)
		}
		out[i] = val
	}
	return newSizedList(out), nil
}

func (s scalarTypes) convertMap(t *ParamType, v any) (ref.Val, error) {
	m, ok := v.(map[string]any)
	if !ok {
		return nil, &conversionError{value: v, want: "a " + t.String()}
	}
	out := make(map[string]ref.Val, len(m))
	for k, e := range m {
		val, err := s.convert(t.Elem, e)
		if err != nil {
			return nil, inPath("."+k, err)
		}
		out[k] = val
	}
	return newStringMap(out), nil
}

// inPath prepends one element to the path of a conversion error.
func inPath(step string, err error) error {
	if bad, ok := errors.AsType[*conversionError](err); ok {
		bad.path = step + bad.path
	}
	return err
}

// showValue returns v as JSON for an error message.
func showValue(v any) string {
	if s, ok := v.(string); ok {
		return s
	}
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	return string(b)
}

func toBool(v any) (ref.Val, bool) {
	b, ok := v.(bool)
	return types.Bool(b), ok
}

func toString(v any) (ref.Val, bool) {
	s, ok := v.(string)
	return types.String(s), ok
}

// decimal matches the text of a number. Unlike strconv, it excludes "NaN", "Inf" and other bases.
var decimal = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$`)

// number converts a string that holds a number to a json.Number. It returns other values unchanged.
func number(v any) any {
	if text, ok := v.(string); ok && (isInteger(text) || decimal.MatchString(text)) {
		return json.Number(text)
	}
	return v
}

func isInteger(text string) bool {
	if _, err := strconv.ParseInt(text, 10, 64); err == nil {
		return true
	}
	_, err := strconv.ParseUint(text, 10, 64)
	return err == nil
}

// integerText returns the decimal text of v if v is an integer. It accepts strings as well as numbers,
// because JSON encoders often write 64-bit integers as strings.
func integerText(v any) (string, bool) {
	f, isFloat := v.(float64)
	if n, ok := number(v).(json.Number); ok {
		if isInteger(n.String()) {
			return n.String(), true
		}
		// The text may still be an integer in another notation, such as 1e3 or 5.0. Parse it with extra
		// precision, because a double would round 1.0000000000000001 to an integer.
		precise, ok := parseCompatNumber(n.String())
		if !ok || !precise.IsInt() {
			return "", false
		}
		f, _ = precise.Float64()
		isFloat = true
	}
	if !isFloat || f != math.Trunc(f) || math.Abs(f) > tuple.MaxExactInteger {
		return "", false
	}
	return strconv.FormatInt(int64(f), 10), true
}

func toInt(v any) (ref.Val, bool) {
	text, ok := integerText(v)
	if !ok {
		return nil, false
	}
	i, err := strconv.ParseInt(text, 10, 64)
	return types.Int(i), err == nil
}

func toUint(v any) (ref.Val, bool) {
	text, ok := integerText(v)
	if !ok {
		return nil, false
	}
	u, err := strconv.ParseUint(text, 10, 64)
	return types.Uint(u), err == nil
}

func toDouble(v any) (ref.Val, bool) {
	switch v := number(v).(type) {
	case float64:
		return types.Double(v), true
	case json.Number:
		f, err := v.Float64()
		return types.Double(f), err == nil
	}
	return nil, false
}

func toBytes(v any) (ref.Val, bool) {
	s, ok := v.(string)
	if !ok {
		return nil, false
	}
	b, err := base64.StdEncoding.DecodeString(s)
	return types.Bytes(b), err == nil
}

func toDuration(v any) (ref.Val, bool) {
	s, ok := v.(string)
	if !ok {
		return nil, false
	}
	d, err := time.ParseDuration(s)
	return types.Duration{Duration: d}, err == nil
}

func toTimestamp(v any) (ref.Val, bool) {
	s, ok := v.(string)
	if !ok {
		return nil, false
	}
	// Parse relative to UTC, so that the result does not depend on the machine. time.Parse attaches the local
	// time zone if its offset matches the text. Adding a duration could then give different offsets on
	// different nodes.
	t, err := time.ParseInLocation(time.RFC3339Nano, s, time.UTC)
	return types.Timestamp{Time: t}, err == nil
}

func toIP(v any) (ref.Val, bool) {
	s, ok := v.(string)
	if !ok {
		return nil, false
	}
	a, err := netip.ParseAddr(s)
	return ipValue{a.Unmap()}, err == nil && a.Zone() == ""
}

// toAny converts a JSON value to the corresponding CEL value. Numbers normally become doubles, as CEL
// specifies for JSON.
//
// Rounding could make two large IDs compare equal. So an integer that is too large for a double to represent
// exactly stays an integer. A double of that size is rejected, as is an integer of more than 64 bits.
func toAny(v any) (ref.Val, bool) {
	switch v := v.(type) {
	case nil:
		return types.NullValue, true
	case bool:
		return types.Bool(v), true
	case string:
		return types.String(v), true
	case json.Number:
		return anyNumber(v)
	case float64:
		return types.Double(v), math.Abs(v) <= tuple.MaxExactInteger
	case []any:
		out := make([]ref.Val, len(v))
		for i, e := range v {
			val, ok := toAny(e)
			if !ok {
				return nil, false
			}
			out[i] = val
		}
		return newSizedList(out), true
	case map[string]any:
		out := make(map[string]ref.Val, len(v))
		for k, e := range v {
			val, ok := toAny(e)
			if !ok {
				return nil, false
			}
			out[k] = val
		}
		return newStringMap(out), true
	}
	return nil, false
}

// anyNumber converts n to a double or, if that would round an integer, to an int or a uint.
func anyNumber(n json.Number) (ref.Val, bool) {
	if i, err := strconv.ParseInt(n.String(), 10, 64); err == nil && (i > tuple.MaxExactInteger || i < -tuple.MaxExactInteger) {
		return types.Int(i), true
	}
	if u, err := strconv.ParseUint(n.String(), 10, 64); err == nil && u > tuple.MaxExactInteger {
		return types.Uint(u), true
	}
	f, err := n.Float64()
	return types.Double(f), err == nil && math.Abs(f) <= tuple.MaxExactInteger
}
