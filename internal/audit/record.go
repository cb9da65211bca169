package audit

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Kind says what a record is about.
type Kind string

const (
	Write        Kind = "write"         // tuples, named records or the schema of a tenant
	CreateTenant Kind = "create_tenant" // also the first tenant of a new cluster, and a restored one when it is complete
	DeleteTenant Kind = "delete_tenant" // with all its data
	Recover      Kind = "recover"       // the cluster was recovered from one node; later writes may be lost
	Refused      Kind = "refused"       // calls without valid credentials or without the right to call
	KeysFile     Kind = "keys_file"     // a node loaded its keys file; Node and Message say which, and what has changed
	Gap          Kind = "gap"           // revisions whose records no member has
	Replica      Kind = "copy"          // a replica started to load a tenant; the fields are those of refused calls
	Export       Kind = "export"        // a client started to export a tenant; likewise
	Backup       Kind = "backup"        // a backup of the cluster was started; likewise
	Credential   Kind = "credential"    // a caller got a token or an ephemeral key of another account; likewise
)

// Record is an entry of the trail. Its JSON form is what the files contain.
type Record struct {
	// ID is unique in the cluster, and the same on all nodes.
	ID   string    `json:"id"`
	Kind Kind      `json:"kind"`
	Time time.Time `json:"time"` // of a change, the cluster's time, which never decreases

	Revision  uint64 `json:"revision,omitempty"` // of a change; of a gap, the last one
	Tenant    string `json:"tenant,omitempty"`
	Caller    string `json:"caller,omitempty"`
	Address   string `json:"address,omitempty"` // of the client
	RequestID string `json:"request_id,omitempty"`

	Deleted []string `json:"deleted,omitempty"` // tuples that were deleted or replaced, as they were, in the form of tuple.ParseTuple; see limitContexts
	Written []string `json:"written,omitempty"` // tuples that were created or replace one of Deleted
	Records []string `json:"records,omitempty"` // keys of named records that were written or deleted
	Schema  string   `json:"schema,omitempty"`  // text of the new schema

	// Consistency tokens of the tenant before and after the revision of a write. They are not stored:
	// package authz sets them while they are valid.
	TokenBefore string `json:"token_before,omitempty"`
	TokenAfter  string `json:"token_after,omitempty"`

	// Event is what the package that made the change, or refused the call, says about
	// it in its own format.
	Event []byte `json:"event,omitempty"`

	// Of refused calls:
	Incarnation uint64 `json:"incarnation,omitempty"` // of Tenant at that time; 0 = there was none, or it is unknown

	Node    string    `json:"node,omitempty"`   // that refused them
	Method  string    `json:"method,omitempty"` // SERVICE/METHOD, or the pattern of an HTTP path
	Code    string    `json:"code,omitempty"`   // UNAUTHENTICATED, PERMISSION_DENIED or RESOURCE_EXHAUSTED
	Reason  string    `json:"reason,omitempty"`
	Message string    `json:"message,omitempty"` // of the first call
	Count   int       `json:"count,omitempty"`   // of equal calls
	Last    time.Time `json:"last,omitzero"`     // time of the last one, if there are several

	// After is the last revision before a gap.
	After uint64 `json:"after,omitempty"`
}

// ClusterIncarnation returns the incarnation of the cluster in which a change was made.
func (r *Record) ClusterIncarnation() uint64 {
	number, _, _ := strings.Cut(r.ID, "-")
	n, _ := strconv.ParseUint(number, 10, 64) // 0 if the record is no change
	return n
}

// position orders the records of a log: by revision, and by command within one. Refused
// calls have their time in nanoseconds instead of a revision.
type position struct {
	at    uint64
	index int
}

const lastIndex = 1 << 30 // behind all records of a revision

func (p position) isAfter(q position) bool {
	return p.at > q.at || p.at == q.at && p.index > q.index
}

// idOf makes a record's ID, which ends with its position. prefix makes it unique.
func idOf(prefix string, p position) string {
	return prefix + "-" + strconv.FormatUint(p.at, 10) + "-" + strconv.Itoa(p.index)
}

// A line of a log begins with the record's ID, so that its position can be read without
// decoding it. Lines without a record say up to which revision the log is complete.
const (
	lineStart  = `{"id":"`
	untilStart = `{"until":`
)

// positionOf returns the position of the first of some lines, and whether it holds a record.
func positionOf(line []byte) (p position, isRecord bool, err error) {
	if rest, ok := bytes.CutPrefix(line, []byte(untilStart)); ok {
		number, _, _ := bytes.Cut(rest, []byte{'}'})
		p.at, err = strconv.ParseUint(string(number), 10, 64)
		p.index = lastIndex
		return p, false, err
	}
	rest, ok := bytes.CutPrefix(line, []byte(lineStart))
	id, _, closed := bytes.Cut(rest, []byte{'"'})
	parts := bytes.Split(id, []byte{'-'})
	if n := len(parts); ok && closed && n >= 3 {
		if p.at, err = strconv.ParseUint(string(parts[n-2]), 10, 64); err == nil {
			p.index, err = strconv.Atoi(string(parts[n-1]))
		}
		return p, true, err
	}
	return p, false, fmt.Errorf("not a record: %.40q", line)
}

func (r *Record) position() position {
	p, _, _ := positionOf([]byte(lineStart + r.ID + `"`)) // an ID that was decoded is valid
	return p
}

// appendLine appends r as a line.
func appendLine(dst []byte, r *Record) []byte {
	text, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen with strings, numbers and valid times
	}
	return append(append(dst, text...), '\n')
}

// appendChange appends the line of a command's effect, or nothing if that changes no data.
// It writes the JSON of a Record, faster than encoding/json.
func appendChange(dst []byte, e *store.Effect) []byte {
	kind, c := kindOf(e), e.Command
	if kind == "" {
		return dst
	}
	dst = append(dst, lineStart...)
	dst = strconv.AppendUint(dst, e.Incarnation, 10)
	dst = strconv.AppendUint(append(dst, '-'), e.Revision, 10)
	dst = strconv.AppendInt(append(dst, '-'), int64(e.Index), 10)
	dst = append(append(dst, `","kind":"`...), kind...)
	dst = time.Unix(0, e.Time).UTC().AppendFormat(append(dst, `","time":"`...), time.RFC3339Nano)
	dst = strconv.AppendUint(append(dst, `","revision":`...), e.Revision, 10)
	for _, f := range [...]struct{ name, value string }{
		{`,"tenant":`, c.Tenant}, {`,"caller":`, c.Actor}, {`,"address":`, c.Address}, {`,"request_id":`, c.RequestID},
	} {
		if f.value != "" {
			dst = appendText(append(dst, f.name...), f.value)
		}
	}
	deleted := limitContexts(e.Deleted)
	dst = appendTuples(dst, `,"deleted":[`, deleted, slices.ContainsFunc(c.Updates, func(u store.Update) bool { return u.Op == store.OpReplace }))
	dst = appendTuples(dst, `,"written":[`, e.Written, false)
	dst = appendRecords(dst, c.Records, strings.HasPrefix(c.Tenant, "_"))
	if len(c.Event) > 0 {
		dst = base64.StdEncoding.AppendEncode(append(dst, `,"event":"`...), c.Event)
		dst = append(dst, '"')
	}
	return append(dst, '}', '\n')
}

// kindOf returns the kind of an effect's record, "" if it needs none.
func kindOf(e *store.Effect) Kind {
	switch c := e.Command; c.Kind {
	case store.KindInit, store.KindCreateTenant, store.KindOpenTenant:
		return CreateTenant
	case store.KindDeleteTenant:
		return DeleteTenant
	case store.KindIncarnation:
		return Recover
	case store.KindWrite:
		if len(e.Deleted)+len(e.Written)+len(c.Records)+len(c.Event) > 0 {
			return Write
		}
	}
	return ""
}

// maxDeletedContexts limits the contexts of a record's deleted tuples, in bytes of its line. The size of a
// command does not: it names only their keys.
const maxDeletedContexts = 4 << 20

// limitContexts returns tuples, or a copy with tuple.OmittedContext if their contexts are too large.
func limitContexts(tuples []tuple.Tuple) []tuple.Tuple {
	var text []byte
	size := 0
	for i := 0; i < len(tuples) && size <= maxDeletedContexts; i++ {
		if context := tuples[i].Context; context != "" {
			text = appendText(text[:0], context)
			size += len(text)
		}
	}
	if size <= maxDeletedContexts {
		return tuples
	}
	tuples = slices.Clone(tuples)
	for i := range tuples {
		if len(tuples[i].Context) > len(tuple.OmittedContext) {
			tuples[i].Context = tuple.OmittedContext
		}
	}
	return tuples
}

// appendTuples appends a list of tuples, sorted if their order may differ between nodes.
func appendTuples(dst []byte, name string, tuples []tuple.Tuple, sorted bool) []byte {
	if len(tuples) == 0 {
		return dst
	}
	if sorted {
		var x, y []byte
		slices.SortFunc(tuples, func(a, b tuple.Tuple) int {
			x, y = a.Append(x[:0]), b.Append(y[:0])
			return bytes.Compare(x, y)
		})
	}
	dst = append(dst, name...)
	for _, t := range tuples {
		dst = append(dst, '"')
		start := len(dst)
		dst = append(escapeFrom(t.Append(dst), start), '"', ',')
	}
	dst[len(dst)-1] = ']'
	return dst
}

// appendRecords appends the keys of records. Values may be secret, except the text of a
// schema. Reserved tenants have no such text: their schema is generated.
func appendRecords(dst []byte, records []store.RecordUpdate, isReserved bool) []byte {
	if len(records) == 0 {
		return dst
	}
	dst = append(dst, `,"records":[`...)
	for _, r := range records {
		dst = append(appendText(dst, r.Key), ',')
	}
	dst[len(dst)-1] = ']'
	for _, r := range records {
		if r.Key == store.SchemaRecord && !r.Delete && !isReserved {
			dst = appendText(append(dst, `,"schema":`...), string(r.Value))
		}
	}
	return dst
}

func appendText(dst []byte, s string) []byte {
	dst = append(dst, '"')
	start := len(dst)
	return append(escapeFrom(append(dst, s...), start), '"')
}

// escapeFrom escapes what b has from start on, for a JSON string.
func escapeFrom(b []byte, start int) []byte {
	plain := true
	for _, c := range b[start:] {
		if c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			plain = false
			break
		}
	}
	if plain {
		return b
	}
	text, err := json.Marshal(string(b[start:]))
	if err != nil {
		panic(err) // cannot happen with a string
	}
	return append(b[:start], text[1:len(text)-1]...)
}
