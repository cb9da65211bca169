package audit

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Kind is the type of event that a record describes.
type Kind string

const (
	// Write is a change to the tuples, named records or schema of a tenant.
	Write Kind = "write"
	// CreateTenant is the creation of a tenant. That includes the first tenant of a new cluster, and
	// a tenant whose restore has completed.
	CreateTenant Kind = "create_tenant"
	// DeleteTenant is the deletion of a tenant with all its data.
	DeleteTenant Kind = "delete_tenant"
	// Recover is the recovery of the cluster from one node, which may have lost the latest writes.
	Recover Kind = "recover"
	// TimeChange is a reset of the time by an operator. Record.Message describes it.
	TimeChange Kind = "time_change"
	// Rejected is a call that lacked valid credentials or privileges, or exceeded a limit.
	Rejected Kind = "refused"
	// KeysFile means that Record.Node loaded its keys file. Record.Message describes what changed.
	KeysFile Kind = "keys_file"
	// Gap stands for a range of revisions whose records are missing on all members.
	Gap Kind = "gap"

	// The remaining kinds are successful calls that change no data but are sensitive, such as exports. Their
	// records have the same fields as the records of rejected calls.

	// Replica means that a client-side replica started to load a tenant.
	Replica Kind = "copy"
	// Export means that a client started to export a tenant.
	Export Kind = "export"
	// Backup means that a backup of the cluster was started.
	Backup Kind = "backup"
	// Credential means that a caller obtained a token or an ephemeral key of another account.
	Credential Kind = "credential"
)

// Record is an entry of the trail. Its JSON form is what the files contain.
type Record struct {
	// ID is unique in the cluster, and the same on all nodes.
	ID   string `json:"id"`
	Kind Kind   `json:"kind"`
	// Time is when the event happened. A change has the leader's time, which goes backward only if fast
	// clocks are corrected. A call has the cluster's time as seen by the node that handled it.
	Time time.Time `json:"time"`

	// Revision is the revision of a change, or the last revision of a gap.
	Revision uint64 `json:"revision,omitempty"`
	Tenant   string `json:"tenant,omitempty"`
	Caller   string `json:"caller,omitempty"`
	// Address is the client's network address.
	Address   string `json:"address,omitempty"`
	RequestID string `json:"request_id,omitempty"`
	// CorrelationID is the request's X-Request-Id. It is empty in a record that counts duplicate calls.
	CorrelationID string `json:"correlation_id,omitempty"`
	// Reason is the caller's own explanation of a change. For a rejected call, it is the error reason.
	Reason string `json:"reason,omitempty"`
	// Checks holds the checks that authorized a write, as OBJECT#PERMISSION@SUBJECT, without their context.
	Checks []string `json:"checks,omitempty"`

	// Deleted holds the old form of the tuples that were deleted or replaced, in the syntax of
	// tuple.ParseTuple. Very large caveat contexts are replaced with tuple.OmittedContext.
	Deleted []string `json:"deleted,omitempty"`
	// HasOmittedContexts is true if contexts in Deleted were replaced with tuple.OmittedContext. Contexts in
	// Written are always kept.
	HasOmittedContexts bool `json:"contexts_omitted,omitempty"`
	// Written holds the tuples that were created, and the new form of those that were replaced.
	Written []string `json:"written,omitempty"`
	// Records holds the keys of the store's named records that were written or deleted.
	Records []string `json:"records,omitempty"`
	// Schema is the text of the new schema, if the write changed it.
	Schema string `json:"schema,omitempty"`
	// Metadata is the write's metadata, as JSON text. If IsMetadataCut is set, it has been truncated to at
	// most maxMetadata bytes, and may not be valid JSON.
	Metadata      string `json:"metadata,omitempty"`
	IsMetadataCut bool   `json:"metadata_cut,omitempty"`

	// TokenBefore and TokenAfter are the tenant's consistency tokens before and after a write. They
	// are not stored. Package authz fills them in for as long as the revisions are readable.
	TokenBefore string `json:"token_before,omitempty"`
	TokenAfter  string `json:"token_after,omitempty"`

	// Event holds details from the package that made the change or rejected the call, in that package's own
	// format.
	Event []byte `json:"event,omitempty"`
	// Organizations lists the organizations that can find the record with Query.Organizations, separated by
	// spaces. It is copied from Event, if Event is a JSON object whose first field is "readers".
	Organizations string `json:"organizations,omitempty"`

	// The fields from Incarnation to Last describe calls, not changes.

	// Incarnation distinguishes Tenant from earlier or later tenants with the same name. It is 0 if the
	// tenant did not exist or its incarnation is unknown.
	Incarnation uint64 `json:"incarnation,omitempty"`

	// Node is the ID of the node that handled the call.
	Node   string `json:"node,omitempty"`
	Method string `json:"method,omitempty"` // SERVICE/METHOD, or the pattern of an HTTP path
	Code   string `json:"code,omitempty"`   // UNAUTHENTICATED, PERMISSION_DENIED or RESOURCE_EXHAUSTED
	// Message is the error message. If several calls were merged into this record, it comes from the first
	// call.
	Message string `json:"message,omitempty"`
	// Count is the number of identical calls that this record represents.
	Count int `json:"count,omitempty"`
	// Last is the time of the last call, if the record counts duplicate calls.
	Last time.Time `json:"last,omitzero"`

	// After is the last revision before a gap.
	After uint64 `json:"after,omitempty"`
}

// ClusterIncarnation returns the incarnation of the cluster in which a change was made.
func (r *Record) ClusterIncarnation() uint64 {
	number, _, _ := strings.Cut(r.ID, "-")
	n, _ := strconv.ParseUint(number, 10, 64) // Only the ID of a change begins with the incarnation.
	return n
}

// A position orders the records of a log. A change is identified by its revision (at) and the command's place
// within that revision (index). For a rejected call, the at field holds a time in Unix nanoseconds.
type position struct {
	at    uint64
	index int
}

// lastIndex is greater than the index of any record, so it marks the end of a revision.
const lastIndex = 1 << 30

func (p position) isAfter(q position) bool {
	return p.at > q.at || (p.at == q.at && p.index > q.index)
}

// previous returns the highest position before p.
func (p position) previous() position {
	if p.index == 0 {
		return position{p.at - 1, lastIndex}
	}
	return position{p.at, p.index - 1}
}

// idOf returns the record ID PREFIX-AT-INDEX. The prefix makes the ID unique within the cluster.
func idOf(prefix string, p position) string {
	return prefix + "-" + strconv.FormatUint(p.at, 10) + "-" + strconv.Itoa(p.index)
}

// The line of a record begins with lineStart and the record's ID, so that its position can be read
// without decoding the JSON. A line that begins with untilStart holds no record. It marks the revision
// up to which the log is complete.
const (
	lineStart  = `{"id":"`
	untilStart = `{"until":`
)

// positionOf returns the position of a line, and whether the line holds a record or only a marker. If the
// argument has several lines, only the first is used.
func positionOf(line []byte) (p position, isRecord bool, err error) {
	if rest, ok := bytes.CutPrefix(line, []byte(untilStart)); ok {
		number, _, _ := bytes.Cut(rest, []byte{','})
		p.at, err = strconv.ParseUint(string(number), 10, 64)
		p.index = lastIndex
		return p, false, err
	}
	rest, ok := bytes.CutPrefix(line, []byte(lineStart))
	id, _, closed := bytes.Cut(rest, []byte{'"'})
	parts := bytes.Split(id, []byte{'-'})
	if n := len(parts); ok && closed && n >= 3 {
		p.at, err = strconv.ParseUint(string(parts[n-2]), 10, 64)
		if err == nil {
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

// textField extracts a string field from a flat JSON object without parsing the object. It searches for the
// given prefix, which has the form `"name":"` and therefore cannot occur inside a JSON string. It returns the
// raw text up to the next quote, or an empty result if the field is missing.
func textField(object []byte, start string) []byte {
	_, rest, _ := bytes.Cut(object, []byte(start))
	text, _, _ := bytes.Cut(rest, []byte{'"'})
	return text
}

// These prefixes mark the start of a field's value in a line. See textField.
const (
	tenantStart        = `,"tenant":"`
	callerStart        = `,"caller":"`
	organizationsStart = `,"organizations":"`
)

// Organizations yields the organization names in a record's line, without decoding the line. Only records of
// reserved tenants have organizations.
func Organizations(line []byte) iter.Seq[[]byte] {
	if !tenantname.Name(textField(line, tenantStart)).IsReserved() {
		line = nil
	}
	return bytes.FieldsSeq(textField(line, organizationsStart))
}

// readersOf returns the "readers" field of an event, which becomes Record.Organizations.
func readersOf(event []byte) string { return string(textField(event, `{"readers":"`)) }

// AppendLine appends r as a line.
func AppendLine(dst []byte, r *Record) []byte {
	text, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen with strings, numbers and valid times
	}
	return append(append(dst, text...), '\n')
}

// AppendChange appends a line that records a command's effect. It appends nothing if the command changed no
// data. logName, if not empty, becomes part of the record's ID, which keeps IDs unique when each tenant has
// its own revisions.
//
// AppendChange writes the JSON form of a Record by hand, because encoding/json is too slow for this path.
func AppendChange(dst []byte, logName string, effect *store.Effect) []byte {
	kind := kindOf(effect)
	command := effect.Command
	if kind == "" {
		return dst
	}

	dst = append(dst, lineStart...)
	dst = strconv.AppendUint(dst, effect.Incarnation, 10)
	if logName != "" {
		dst = append(append(dst, '-'), logName...)
	}
	dst = strconv.AppendUint(append(dst, '-'), effect.Revision, 10)
	dst = strconv.AppendInt(append(dst, '-'), int64(effect.Index), 10)

	dst = append(append(dst, `","kind":"`...), kind...)
	dst = time.Unix(0, effect.Time).UTC().AppendFormat(append(dst, `","time":"`...), time.RFC3339Nano)
	dst = strconv.AppendUint(append(dst, `","revision":`...), effect.Revision, 10)
	for _, f := range [...]struct{ name, value string }{
		{`,"tenant":`, command.Tenant}, {`,"caller":`, command.Actor}, {`,"address":`, command.Address}, {`,"request_id":`, command.RequestID},
		{`,"correlation_id":`, command.CorrelationID}, {`,"reason":`, command.Reason},
	} {
		if f.value != "" {
			dst = appendText(append(dst, f.name...), f.value)
		}
	}

	dst = appendTuples(dst, `,"checks":[`, checksOf(command), false)
	deleted, hasOmitted := limitContexts(effect.Deleted)
	// A replace operation may delete tuples in a different order on each node, so sort them.
	hasReplacement := slices.ContainsFunc(command.Updates, func(u store.Update) bool { return u.Op == store.OpReplace })
	dst = appendTuples(dst, `,"deleted":[`, deleted, hasReplacement)
	if hasOmitted {
		dst = append(dst, `,"contexts_omitted":true`...)
	}
	dst = appendTuples(dst, writtenStart, effect.Written, false)
	dst = appendRecords(dst, command.Records, tenantname.Name(command.Tenant).IsReserved())

	if kind == TimeChange {
		dst = appendText(append(dst, `,"message":`...), "an operator has set the time back to "+unixnano.Format(command.Watermark.Time))
	}
	if len(command.Event) > 0 {
		dst = base64.StdEncoding.AppendEncode(append(dst, `,"event":"`...), command.Event)
		dst = append(dst, '"')
	}
	if readers := readersOf(command.Event); readers != "" {
		dst = appendText(append(dst, `,"organizations":`...), readers)
	}
	return append(dst, '}', '\n')
}

// checksOf returns an authorized write's checks, expressed as tuples.
func checksOf(c *store.Command) (checks []tuple.Tuple) {
	for i := range c.Preconditions {
		if p := &c.Preconditions[i]; p.Kind == store.PreAllowed {
			checks = append(checks, tuple.Tuple{Object: p.Object, Relation: p.Relation, Subject: p.Subject})
		}
	}
	return checks
}

// kindOf returns the kind of an effect's record, or "" if it needs none.
func kindOf(e *store.Effect) Kind {
	switch c := e.Command; c.Kind {
	case store.KindInit, store.KindCreateTenant, store.KindOpenTenant:
		return CreateTenant
	case store.KindDeleteTenant:
		return DeleteTenant
	case store.KindIncarnation:
		return Recover
	case store.KindResetTime:
		return TimeChange
	case store.KindWrite:
		changes := len(e.Deleted) + len(e.Written) + len(c.Records) + len(c.Event)
		// Skip the status report that a sync writes every ten seconds, because it does not affect access.
		isReport := len(c.Records) == 1 && strings.HasPrefix(c.Records[0].Key, store.SyncReportPrefix)
		if changes > 1 || (changes == 1 && !isReport) {
			return Write
		}
	}
	return ""
}

// maxDeletedContexts limits the total JSON size of the deleted tuples' caveat contexts in one record. The
// command size limit does not bound these contexts, because a delete command contains only tuple keys.
const maxDeletedContexts = 4 << 20

// limitContexts enforces maxDeletedContexts. If the contexts fit, it returns the tuples unchanged. Otherwise
// it returns a copy in which long contexts are replaced with tuple.OmittedContext, and sets hasOmitted.
func limitContexts(tuples []tuple.Tuple) (limited []tuple.Tuple, hasOmitted bool) {
	var text []byte
	size := 0
	for i := 0; i < len(tuples) && size <= maxDeletedContexts; i++ {
		if context := tuples[i].Context; context != "" {
			text = appendText(text[:0], context)
			size += len(text)
		}
	}
	if size <= maxDeletedContexts {
		return tuples, false
	}
	tuples = slices.Clone(tuples)
	for i := range tuples {
		if len(tuples[i].Context) > len(tuple.OmittedContext) {
			tuples[i].Context = tuple.OmittedContext
		}
	}
	return tuples, true
}

// appendTuples appends a JSON field that holds the tuples as an array. The name argument must include the
// opening bracket. If sorted is true, the tuples are first sorted in place; use this for lists whose order
// could differ between nodes.
func appendTuples(dst []byte, name string, tuples []tuple.Tuple, sorted bool) []byte {
	if len(tuples) == 0 {
		return dst
	}
	if sorted {
		// Compare only the keys. They are distinct, and the contexts may be long.
		var x, y []byte
		slices.SortFunc(tuples, func(a, b tuple.Tuple) int {
			a.Context, b.Context = "", ""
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

// appendRecords appends the keys of the named records that a command updates. Their values may be secret, so
// it includes only two: the schema text and the write's metadata. For a reserved tenant, it includes no
// values at all.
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
		if r.Delete || isReserved {
			continue
		}
		switch r.Key {
		case store.SchemaRecord:
			dst = appendText(append(dst, `,"schema":`...), string(r.Value))
		case store.MetadataRecord:
			dst = appendMetadata(dst, r.Value)
		}
	}
	return dst
}

// maxMetadata limits how many bytes of a write's metadata are kept in its record.
const maxMetadata = 4 << 10

// appendMetadata appends metadata as a JSON string. It truncates long metadata at a character boundary, and
// then adds the field "metadata_cut".
func appendMetadata(dst, metadata []byte) []byte {
	dst = append(dst, `,"metadata":`...)
	if len(metadata) <= maxMetadata {
		return appendText(dst, string(metadata))
	}
	dst = appendText(dst, strings.ToValidUTF8(string(metadata[:maxMetadata]), ""))
	return append(dst, `,"metadata_cut":true`...)
}

// appendText appends s as a JSON string.
func appendText(dst []byte, s string) []byte {
	dst = append(dst, '"')
	start := len(dst)
	return append(escapeFrom(append(dst, s...), start), '"')
}

// escapeFrom escapes b[start:] for use inside a JSON string and returns the updated slice.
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
