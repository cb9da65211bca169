package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A TupleJSON is a tuple in the form that commands print with --json.
type TupleJSON struct {
	Object   string          `json:"object"`
	Relation string          `json:"relation"`
	Subject  string          `json:"subject"`
	Caveat   string          `json:"caveat,omitempty"`
	Context  json.RawMessage `json:"context,omitempty"`
	Expires  string          `json:"expire_time,omitempty"`
}

// TupleToJSON converts a tuple to the form that commands print with --json.
func TupleToJSON(t tuple.Tuple) TupleJSON {
	j := TupleJSON{
		Object:   t.Object.String(),
		Relation: t.Relation,
		Subject:  t.Subject.String(),
		Caveat:   t.Caveat,
		Context:  json.RawMessage(t.Context),
	}
	if !t.ExpireTime.IsZero() {
		j.Expires = t.ExpireTime.String()
	}
	return j
}

// PrintJSON writes v as one line of JSON.
func PrintJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// PrintText writes text, and adds a final newline if it is missing.
func PrintText(w io.Writer, text string) error {
	_, err := io.WriteString(w, WithFinalNewline(text))
	return err
}

// WithFinalNewline appends a newline to text, unless text is empty or already ends with one.
func WithFinalNewline(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

// PrintMessage writes m as one line of JSON, including the fields that are not set.
func PrintMessage(w io.Writer, m proto.Message) error {
	data, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(m)
	if err != nil {
		return err
	}
	return printCompact(w, data)
}

// PrintSparseMessage writes m as one line of JSON, leaving out the fields that are not set. It keeps
// booleans such as "complete", for which false is the value that a script must notice.
func PrintSparseMessage(w io.Writer, m proto.Message) error {
	data, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil {
		return err
	}
	data, err = withVerdicts(data, m.ProtoReflect())
	if err != nil {
		return err
	}
	return printCompact(w, data)
}

// PrintMessageWith is like PrintSparseMessage, but adds an extra field with the given key and value to the
// JSON object.
func PrintMessageWith(w io.Writer, m proto.Message, key string, value any) error {
	var message, field bytes.Buffer
	if err := cmp.Or(PrintSparseMessage(&message, m), PrintJSON(&field, map[string]any{key: value})); err != nil {
		return err
	}
	line := strings.TrimSuffix(message.String(), "}\n")
	if line != "{" {
		line += ","
	}
	_, err := io.WriteString(w, line+strings.TrimPrefix(field.String(), "{"))
	return err
}

// printCompact writes the output of protojson, which deliberately varies its spacing, as one compact line.
func printCompact(w io.Writer, data []byte) error {
	var line bytes.Buffer
	if err := json.Compact(&line, data); err != nil {
		return err
	}
	line.WriteByte('\n')
	_, err := line.WriteTo(w)
	return err
}

// isVerdict reports whether f is a boolean of m that says whether a result is complete or access is allowed.
func isVerdict(m protoreflect.Message, f protoreflect.FieldDescriptor) bool {
	// Only the audit records of writes have anything that could be incomplete.
	if r, ok := m.Interface().(*pb.AuditRecord); ok && r.GetKind() != pb.AuditRecord_KIND_WRITE {
		return false
	}
	name := string(f.Name())
	return f.Kind() == protoreflect.BoolKind && !f.HasPresence() && (name == "allowed" || name == "complete" || strings.HasSuffix(name, "_complete"))
}

// withVerdicts takes the JSON of m, and adds the verdicts (see isVerdict) that protojson has omitted because
// they are false, at any depth.
func withVerdicts(data []byte, m protoreflect.Message) ([]byte, error) {
	if !strings.HasPrefix(string(m.Descriptor().FullName()), "pemba.") {
		return data, nil
	}

	var values map[string]json.RawMessage
	if err := json.Unmarshal(data, &values); err != nil {
		return nil, err
	}

	var members [][]byte
	for i, fields := 0, m.Descriptor().Fields(); i < fields.Len(); i++ {
		f := fields.Get(i)
		value, isSet := values[f.TextName()]
		var err error
		switch {
		case !isSet && isVerdict(m, f):
			value = []byte("false")
		case !isSet:
			continue
		case f.Message() != nil && f.IsList():
			value, err = listWithVerdicts(value, m.Get(f).List())
		case f.Message() != nil && !f.IsMap():
			value, err = withVerdicts(value, m.Get(f).Message())
		}
		if err != nil {
			return nil, err
		}

		members = append(members, fmt.Appendf(nil, "%q:%s", f.TextName(), []byte(value)))
	}
	return fmt.Appendf(nil, "{%s}", bytes.Join(members, []byte(","))), nil
}

// listWithVerdicts is like withVerdicts, for a list of messages.
func listWithVerdicts(data []byte, list protoreflect.List) ([]byte, error) {
	var values []json.RawMessage
	if err := json.Unmarshal(data, &values); err != nil {
		return nil, err
	}
	items := make([][]byte, len(values))
	for i, value := range values {
		item, err := withVerdicts(value, list.Get(i).Message())
		if err != nil {
			return nil, err
		}
		items[i] = item
	}
	return fmt.Appendf(nil, "[%s]", bytes.Join(items, []byte(","))), nil
}
