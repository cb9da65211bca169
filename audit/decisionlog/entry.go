package decisionlog

import (
	"bytes"
	"encoding/json"
	"strconv"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

// A Request holds the fields that all lines of one request share. Empty fields are omitted from the log.
type Request struct {
	Time          int64 // Unix nanoseconds
	Caller        string
	Tenant        string
	Model         string
	Token         string
	Consistency   string
	TraceID       string
	CorrelationID string
	// Owner is charged for the buffer space that the lines use. It is not written to the log.
	Owner work.Owner
}

// An Entry is one check or list with its outcome. It becomes one line, in which empty fields are omitted.
type Entry struct {
	// List is the kind of results that a list request returns, such as "objects". It is empty for a check.
	List string
	// Type is the type of a list's results.
	Type string
	// Path replaces Object in a check of the IAM layer. It holds the resource, then its ancestors.
	Path       []string
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	Context    map[string]any
	Contextual []tuple.Tuple

	Outcome Outcome
	// Error is the error's reason if the outcome is Failed.
	Error string
	// Missing names the missing context parameters if the outcome is Conditional.
	Missing []string
	// Count is the number of results if the outcome is Listed.
	Count int
	// Reads is the number of tuple reads that the evaluation took.
	Reads int
}

// A Batch collects the lines of one request and adds them to a Log. It is not safe for concurrent use.
type Batch struct {
	log   *Log
	owner work.Owner
	// prefix holds the encoded Request, with which each line begins.
	prefix []byte
	// data holds the complete lines that have not been passed to the Log yet.
	data []byte
}

// flushBytes is the number of bytes that a Batch collects before it takes the Log's lock to pass them on.
const flushBytes = 32 << 10

var batches = sync.Pool{New: func() any { return new(Batch) }}

// Begin returns a Batch for the lines of the request r. The caller must call End.
func (l *Log) Begin(r *Request) *Batch {
	b := batches.Get().(*Batch)
	p := appendTime(b.prefix[:0], time.Unix(0, r.Time))
	p = appendField(p, `,"caller":"`, r.Caller)
	p = appendField(p, `,"tenant":"`, r.Tenant)
	p = appendField(p, `,"openfga_model_id":"`, r.Model)
	p = appendField(p, `,"consistency_token":"`, r.Token)
	p = appendField(p, `,"consistency":"`, r.Consistency)
	p = appendField(p, `,"correlation_id":"`, r.CorrelationID)
	b.log = l
	b.owner = r.Owner
	b.prefix = appendField(p, `,"trace_id":"`, r.TraceID)
	return b
}

// Add adds a line for e. It does not apply sampling, so call Log.Samples first.
func (b *Batch) Add(e *Entry) {
	d := append(b.data, b.prefix...)
	if e.List != "" {
		d = appendField(appendField(d, `,"list":"`, e.List), `,"type":"`, e.Type)
	}
	if len(e.Path) > 0 {
		d = appendList(appendField(d, `,"object":"`, e.Path[0]), `,"ancestors":[`, e.Path[1:])
	}
	d = appendSubject(d, `,"object":"`, &tuple.Subject{Type: e.Object.Type, ID: e.Object.ID})
	d = appendField(d, `,"permission":"`, e.Permission)
	d = appendSubject(d, `,"subject":"`, &e.Subject)
	if len(e.Context) > 0 || len(e.Contextual) > 0 {
		d = appendContext(d, e, b.log.maxContext)
	}

	d = append(d, b.log.outcomes[e.Outcome]...)
	switch e.Outcome {
	case Failed:
		d = appendField(d, `,"error_reason":"`, e.Error)
	case Conditional:
		d = appendList(d, `,"missing_context":[`, e.Missing)
	case Listed:
		d = strconv.AppendInt(append(d, `,"count":`...), int64(e.Count), 10)
	}
	if len(e.Path) == 0 {
		d = strconv.AppendInt(append(d, `,"reads":`...), int64(e.Reads), 10)
	}

	b.data = append(d, "}\n"...)
	if len(b.data) >= flushBytes {
		b.log.put(b.owner, b.data)
		b.data = b.data[:0]
	}
}

// End passes the remaining lines to the Log. b must not be used afterward.
func (b *Batch) End() {
	if len(b.data) > 0 {
		b.log.put(b.owner, b.data)
	}
	b.log = nil
	b.data = b.data[:0]
	if cap(b.data) <= 2*flushBytes {
		batches.Put(b)
	}
}

// lineStart is the prefix of every log line.
const lineStart = `{"time":"`

// appendTime appends the beginning of a line, up to and including its "time" field.
func appendTime(d []byte, t time.Time) []byte {
	return append(t.UTC().AppendFormat(append(d, lineStart...), time.RFC3339Nano), '"')
}

// appendContext appends e's caveat context and contextual tuples. It appends "context_omitted" instead if
// they need more than limit bytes, or if the context is too long to be replayed through the native API.
func appendContext(d []byte, e *Entry, limit int) []byte {
	start := len(d)
	fits := limit > 0
	if fits && len(e.Context) > 0 {
		text, err := marshalContext(e.Context)
		d = append(append(d, `,"context":`...), text...)
		fits = err == nil && len(text) <= tuple.MaxContextLen
	}
	separator := `,"contextual_tuples":["`
	for i := 0; i < len(e.Contextual) && fits && len(d)-start <= limit; i++ {
		d = append(appendEscaped(append(d, separator...), e.Contextual[i].String()), '"')
		separator = `,"`
	}
	if len(e.Contextual) > 0 {
		d = append(d, ']')
	}
	if !fits || len(d)-start > limit {
		return append(d[:start], `,"context_omitted":true`...)
	}
	return d
}

// marshalContext encodes context as JSON without escaping HTML characters, which would take six bytes each.
func marshalContext(context map[string]any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(tuple.MarkRounded(context))
	return bytes.TrimSpace(text.Bytes()), err
}

// appendSubject is like appendField for a subject.
func appendSubject(d []byte, key string, s *tuple.Subject) []byte {
	if s.Type == "" && s.ID == "" {
		return d
	}
	d = appendName(append(appendName(append(d, key...), s.Type), ':'), s.ID)
	if s.Relation != "" {
		d = appendName(append(d, '#'), s.Relation)
	}
	return append(d, '"')
}

// appendField appends a string field, unless value is empty. key is the text before the value,
// including the comma and the opening quote.
func appendField(d []byte, key, value string) []byte {
	if value == "" {
		return d
	}
	return append(appendName(append(d, key...), value), '"')
}

// appendList appends an array of strings, unless it is empty. key is the text before the first
// element, including the comma and the opening bracket.
func appendList(d []byte, key string, values []string) []byte {
	if len(values) == 0 {
		return d
	}
	d = append(d, key...)
	for _, v := range values {
		d = append(appendName(append(d, '"'), v), `",`...)
	}
	d[len(d)-1] = ']'
	return d
}

// appendName appends name with JSON escapes. An overlong name is truncated, but keeps one byte more than the
// maximum length. Replaying the line then rejects the name, just as the original request did.
func appendName(d []byte, name string) []byte {
	return appendEscaped(d, name[:min(len(name), tuple.MaxIDLen+1)])
}

// isPlain is true for each byte that needs no escaping in a JSON string.
var isPlain = func() (plain [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		plain[c] = c != '"' && c != '\\'
	}
	return plain
}()

// appendEscaped appends s as the content of a JSON string. Invalid UTF-8 becomes U+FFFD.
func appendEscaped(d []byte, s string) []byte {
	i := 0
	for i < len(s) && isPlain[s[i]] {
		i++
	}
	d = append(d, s[:i]...)
	const hex = "0123456789abcdef"
	for _, r := range s[i:] {
		switch {
		case r == '"' || r == '\\':
			d = append(d, '\\', byte(r))
		case r < ' ' || r == '\u0085' || r == '\u2028' || r == '\u2029': // some readers treat these as line breaks
			d = append(d, '\\', 'u', hex[r>>12], hex[r>>8&15], hex[r>>4&15], hex[r&15])
		default:
			d = utf8.AppendRune(d, r)
		}
	}
	return d
}
