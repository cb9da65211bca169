package tuple

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// OmittedContext is a placeholder for a caveat context that is too large to include in an audit record, an
// expansion or an explanation. A tuple with this placeholder cannot be written back by accident, because
// "(omitted)" is not a valid parameter name.
const OmittedContext = `{"(omitted)":"too large"}`

// maxContextDepth is the maximum nesting depth of a caveat context.
const maxContextDepth = 32

// CanonicalContext validates a caveat context, which must be a JSON object, and returns its canonical text:
// sorted keys, no white space, and numbers as written. For empty input and for "{}", it returns "".
//
// It returns a *[FieldError] if [DecodeContext] rejects data, or if the canonical text is longer than
// [MaxContextLen] bytes.
func CanonicalContext(data []byte) (string, error) {
	if len(data) == 0 {
		return "", nil
	}

	bad := func(fix string) (string, error) {
		return "", &FieldError{"caveat.context", string(data), fix}
	}
	// The limit applies to the canonical text. The input may be six times as long, because an
	// encoder may escape every character.
	if len(data) > len(`\u0026`)*MaxContextLen {
		return bad("a stored context can have at most 65,536 bytes")
	}

	m, err := DecodeContext(data)
	if err != nil {
		return bad(err.Error())
	}
	if len(m) == 0 {
		return "", nil
	}

	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(m); err != nil {
		return bad(err.Error())
	}
	if b.Len()-1 > MaxContextLen {
		return bad("a stored context can have at most 65,536 bytes")
	}
	return string(bytes.TrimSuffix(b.Bytes(), []byte("\n"))), nil
}

// EncodeContext returns the canonical text of a caveat context, for use as Tuple.Context. It returns "" for an
// empty context. Prefer it to json.Marshal, which makes a rounded number look exact; see [MarkRounded].
func EncodeContext(context map[string]any) (string, error) {
	if len(context) == 0 {
		return "", nil
	}

	text, err := json.Marshal(MarkRounded(context))
	if err != nil {
		return "", fmt.Errorf("the context is not JSON: %w", err)
	}
	return CanonicalContext(text)
}

// DecodeContext decodes a caveat context, which must be a JSON object with at most 32 levels of nesting.
// Numbers have type json.Number. A key that occurs twice in one object is an error, because programs disagree
// about which of its values counts.
func DecodeContext(data []byte) (map[string]any, error) {
	r := jsonReader{rest: string(data)}
	if !json.Valid(data) || r.peek() != '{' {
		return nil, errors.New("a context must be one JSON object with nothing after it, for example {\"now\": 5}")
	}
	context := r.value(0)
	if r.isTooDeep {
		return nil, errors.New("a context can have at most 32 levels of nesting")
	}
	if r.hasDuplicate {
		return nil, errors.New("an object in a context must not have the same key twice")
	}
	return context.(map[string]any), nil
}
