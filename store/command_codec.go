package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

// entryVersion is the first byte of every log entry and identifies its encoding. It will not change after the
// first release. Instead, each command begins with a feature level, which determines how the rest of the
// command is encoded.
//
// The version byte is followed by the number of commands and then the commands, each prefixed with its
// length. The fields of a command have a fixed order. Strings and byte slices are prefixed with their length,
// unsigned integers are uvarints, and times are zigzag varints. An unknown version or command kind is an
// error, and an entry that cannot be decoded stops the server.
const entryVersion = 8

// These are the bits of an encoded command's flags byte. Only optional fields follow that byte. The reason,
// the correlation ID and the limit each have a flag that marks them as present. IsPrepaid and MaxTenants come
// last, and are omitted if both are zero.
const (
	flagRevokes = 1 << iota
	flagAcceptEqual
	flagRejectAbsent
	flagHasReason
	flagHasCorrelationID
	flagHasLimit
	flagIsExempt
	flagForgetsRequests
)

// These are the bits of the last byte of an encoded EmptyShape.
const (
	flagWildcard = 1 << iota
	flagAnyCaveat
	flagExpiring
	flagAnyExpiring
)

// These are the minimum encoded sizes of list elements. reader.count uses them to reject impossible list
// lengths.
const (
	minCommandBytes      = 2
	minPreconditionBytes = 12
	minUpdateBytes       = 10
	minFactBytes         = 11
	minRecordBytes       = 3
	minCountBytes        = 3
	minEmptyShapeBytes   = 6
	minParamBytes        = 2
)

// Entry is the content of one log entry. Its commands take effect in order and
// at the same revision.
type Entry struct {
	Commands []Command
}

// Append appends e's encoding to dst.
func (e *Entry) Append(dst []byte) []byte {
	encoded := make([][]byte, len(e.Commands))
	for i := range e.Commands {
		encoded[i] = e.Commands[i].Append(nil)
	}
	return append(dst, JoinEntry(encoded)...)
}

// AppendAt sets the feature level of all commands in e, and appends e's encoding to dst. Use it only for
// entries that bypass the replicated log. The log sets the level of proposed entries itself.
func (e *Entry) AppendAt(dst []byte, level int) []byte {
	for i := range e.Commands {
		e.Commands[i].FeatureLevel = level
	}
	return e.Append(dst)
}

// JoinEntry encodes an entry from commands that Command.Append has encoded.
func JoinEntry(commands [][]byte) []byte {
	size := 1 + binary.MaxVarintLen64
	for _, c := range commands {
		size += len(c) + binary.MaxVarintLen32
	}
	dst := append(make([]byte, 0, size), entryVersion)
	dst = binary.AppendUvarint(dst, uint64(len(commands)))
	for _, c := range commands {
		dst = binary.AppendUvarint(dst, uint64(len(c)))
		dst = append(dst, c...)
	}
	return dst
}

// DecodeEntry decodes an entry. The result does not share memory with data. However, the strings of
// all its tuples share one buffer, so keeping one tuple keeps the whole entry in memory. If a
// command needs a higher feature level than FeatureLevel, the error wraps ErrNewerVersion.
func DecodeEntry(data []byte) (Entry, error) { return decodeEntry(data, FeatureLevel) }

// DecodeEntry decodes an entry the way Apply does. It rejects commands whose feature level is above
// Options.FeatureLevel.
func (s *Store) DecodeEntry(data []byte) (Entry, error) {
	return decodeEntry(data, s.supportedLevel())
}

func decodeEntry(data []byte, maxLevel int) (Entry, error) {
	r := reader{data: bytes.Clone(data)}
	if v := r.byte(); r.err == nil && v != entryVersion {
		return Entry{}, fmt.Errorf("decode entry: %w", CheckFormat(int(v), entryVersion))
	}
	n := r.count(MaxEntryCommands, minCommandBytes)
	e := Entry{Commands: make([]Command, 0, n)}
	for range n {
		sub := reader{data: r.bytes()}
		e.Commands = append(e.Commands, sub.command(maxLevel))
		if err := errors.Join(r.err, sub.end()); err != nil {
			return Entry{}, fmt.Errorf("decode entry: command %d: %w", len(e.Commands)-1, err)
		}
	}
	if err := r.end(); err != nil {
		return Entry{}, fmt.Errorf("decode entry: %w", err)
	}
	return e, nil
}

// Append appends c's encoding to dst.
func (c *Command) Append(dst []byte) []byte {
	// The level comes first, because a later level may encode the other fields differently.
	dst = binary.AppendUvarint(dst, uint64(c.FeatureLevel))
	dst = append(dst, byte(c.Kind))
	dst = appendString(dst, c.Tenant)
	dst = binary.AppendUvarint(dst, c.Incarnation)
	dst = appendString(dst, c.Actor)
	dst = appendString(dst, c.Address)
	dst = appendString(dst, c.RequestID)
	dst = binary.AppendVarint(dst, c.Time)
	dst = appendWatermark(dst, c.Watermark)

	switch c.Kind {
	case KindWrite:
		dst = binary.AppendUvarint(dst, c.SchemaRevision)
		dst = binary.AppendUvarint(dst, c.SyncsCheckedAt)
		dst = c.appendBody(dst)
		dst = binary.AppendUvarint(dst, uint64(len(c.Empty)))
		for _, e := range c.Empty {
			dst = e.append(dst)
		}
		if c.HasChecks() {
			dst = c.Facts.append(dst)
		}
	case KindCreateTenant:
		dst = appendRecords(dst, c.Records)
	case KindInit:
		dst = appendString(dst, c.ClusterID)
		dst = appendString(dst, string(c.ClusterSecret))
	case KindHorizon:
		dst = binary.AppendUvarint(dst, c.Horizon)
	case KindIncarnation:
		dst = binary.AppendUvarint(dst, c.NewIncarnation)
	case KindOpenTenant:
		dst = binary.AppendUvarint(dst, c.VerifiedAt)
	}

	dst = appendString(dst, c.Organization)
	dst = appendString(dst, string(c.Event))
	dst = binary.AppendUvarint(dst, uint64(len(c.Counts)))
	for _, n := range c.Counts {
		dst = appendString(dst, n.Record)
		dst = binary.AppendVarint(dst, n.Add)
		dst = appendString(dst, n.Limit)
	}

	flags := boolByte(c.Revokes)*flagRevokes | boolByte(c.AcceptEqual)*flagAcceptEqual | boolByte(c.RejectAbsent)*flagRejectAbsent
	flags |= boolByte(c.Reason != "")*flagHasReason | boolByte(c.CorrelationID != "")*flagHasCorrelationID
	flags |= boolByte(c.Limit != 0)*flagHasLimit | boolByte(c.IsExempt)*flagIsExempt | boolByte(c.ForgetsRequests)*flagForgetsRequests
	dst = append(dst, flags)

	if c.Reason != "" {
		dst = appendString(dst, c.Reason)
	}
	if c.CorrelationID != "" {
		dst = appendString(dst, c.CorrelationID)
	}
	if c.Limit != 0 {
		dst = binary.AppendVarint(dst, c.Limit)
		dst = binary.AppendVarint(dst, c.CompiledSize)
	}
	if c.IsPrepaid || c.MaxTenants != 0 {
		dst = append(dst, boolByte(c.IsPrepaid))
		dst = binary.AppendVarint(dst, int64(c.MaxTenants))
	}
	return dst
}

// appendBody appends the parts of a write that the client chose: its preconditions, updates and
// records. Command.bodyDigest hashes this encoding to recognize the retry of a request.
func (c *Command) appendBody(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(c.Preconditions)))
	for _, p := range c.Preconditions {
		dst = p.append(dst)
	}
	dst = binary.AppendUvarint(dst, uint64(len(c.Updates)))
	for _, u := range c.Updates {
		dst = append(dst, byte(u.Op))
		dst = appendTuple(dst, u.Tuple)
	}
	return appendRecords(dst, c.Records)
}

func appendRecords(dst []byte, records []RecordUpdate) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(records)))
	for _, r := range records {
		dst = appendString(dst, r.Key)
		dst = append(dst, boolByte(r.Delete))
		dst = appendString(dst, string(r.Value))
	}
	return dst
}

func (p *Precondition) append(dst []byte) []byte {
	f := p.Filter
	dst = append(dst, byte(p.Kind))
	for _, s := range []string{f.Type, f.ID, f.Relation, f.SubjectType, f.SubjectID, f.SubjectRelation,
		p.Record, p.Object.Type, p.Object.ID, p.Relation} {
		dst = appendString(dst, s)
	}
	dst = binary.AppendUvarint(dst, p.Since)

	if p.Kind == PreRecordEquals {
		dst = append(dst, boolByte(p.Value != nil))
		dst = appendString(dst, string(p.Value))
	}
	if p.Kind == PreParamsUnwritten {
		dst = binary.AppendUvarint(dst, uint64(len(p.Params)))
		for _, param := range p.Params {
			dst = appendString(appendString(dst, param.Caveat), param.Name)
		}
	}
	if p.Kind == PreNoneWritten {
		dst = appendString(dst, f.IDPrefix)
	}
	if p.Kind == PreAllowed {
		for _, s := range []string{p.Subject.Type, p.Subject.ID, p.Subject.Relation, string(p.Value)} {
			dst = appendString(dst, s)
		}
	}
	return dst
}

func (e *EmptyShape) append(dst []byte) []byte {
	for _, s := range []string{e.Type, e.Relation, e.SubjectType, e.SubjectRelation, e.Caveat} {
		dst = appendString(dst, s)
	}
	flags := boolByte(e.Wildcard)*flagWildcard | boolByte(e.AnyCaveat)*flagAnyCaveat |
		boolByte(e.Expiring)*flagExpiring | boolByte(e.AnyExpiring)*flagAnyExpiring
	return append(dst, flags)
}

// Size returns the number of bytes that u adds to an encoded command.
func (u Update) Size() int {
	var buffer [256]byte
	return 1 + len(appendTuple(buffer[:0], u.Tuple))
}

func appendTuple(dst []byte, t tuple.Tuple) []byte {
	for _, s := range []string{t.Object.Type, t.Object.ID, t.Relation, t.Subject.Type, t.Subject.ID,
		t.Subject.Relation, t.Caveat, t.Context} {
		dst = appendString(dst, s)
	}
	return binary.AppendVarint(dst, t.ExpireTime.UnixNano())
}

func appendString(dst []byte, s string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// A reader decodes values from the front of data. It remembers its first error, after which every
// read returns a zero value, so callers need to check for errors only once, by calling end.
type reader struct {
	data []byte
	err  error
}

var errShort = errors.New("data ends early")

func (r *reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.data = nil
}

// end returns the first error, or an error if data remains.
func (r *reader) end() error {
	if r.err == nil && len(r.data) > 0 {
		return fmt.Errorf("%d trailing bytes", len(r.data))
	}
	return r.err
}

func (r *reader) byte() byte {
	if len(r.data) == 0 {
		r.fail(errShort)
		return 0
	}
	b := r.data[0]
	r.data = r.data[1:]
	return b
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.data)
	if n <= 0 {
		r.fail(errShort)
		return 0
	}
	r.data = r.data[n:]
	return v
}

func (r *reader) varint() int64 {
	v, n := binary.Varint(r.data)
	if n <= 0 {
		r.fail(errShort)
		return 0
	}
	r.data = r.data[n:]
	return v
}

// bytes reads a length-prefixed byte string. The result shares memory with r.data.
func (r *reader) bytes() []byte {
	n := r.uvarint()
	if n > uint64(len(r.data)) {
		r.fail(errShort)
		return nil
	}
	b := r.data[:n:n]
	r.data = r.data[n:]
	return b
}

// clone reads a length-prefixed byte string and returns a copy of it, or nil if it is empty.
func (r *reader) clone() []byte { return append([]byte(nil), r.bytes()...) }

func (r *reader) string() string { return string(r.bytes()) }

// sharedString reads a length-prefixed string without copying it, which saves an allocation for each of the
// many short-lived strings in an entry. The string shares memory with r.data, so that memory must never
// change afterward.
func (r *reader) sharedString() string {
	b := r.bytes()
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// count reads the length of a list. To keep corrupt input from causing a huge allocation, it fails if the
// length exceeds maxCount or if the remaining data is too short for the list. size is the minimum number of
// bytes per element.
func (r *reader) count(maxCount, size int) int {
	n := r.uvarint()
	if n > uint64(maxCount) || n > uint64(len(r.data)/size) {
		r.fail(fmt.Errorf("a list of %d elements", n))
		return 0
	}
	return int(n)
}

// command reads a command. It fails if the command's feature level is above maxLevel.
func (r *reader) command(maxLevel int) Command {
	c := Command{FeatureLevel: r.featureLevel(maxLevel), Kind: Kind(r.byte())}
	c.Tenant = r.string()
	c.Incarnation = r.uvarint()
	c.Actor = r.string()
	c.Address = r.string()
	c.RequestID = r.string()
	c.Time = r.varint()
	c.Watermark = r.watermark()

	switch c.Kind {
	case KindWrite:
		r.write(&c)
	case KindInit:
		c.ClusterID = r.string()
		c.ClusterSecret = r.clone()
	case KindHorizon:
		c.Horizon = r.uvarint()
	case KindIncarnation:
		c.NewIncarnation = r.uvarint()
	case KindCreateTenant:
		c.Records = list(r, MaxRecords, minRecordBytes, r.recordUpdate)
	case KindOpenTenant:
		c.VerifiedAt = r.uvarint()
	case KindDeleteTenant, KindResetTime:
		// These commands have no fields of their own.
	default:
		r.fail(fmt.Errorf("unknown command kind %d; %w", c.Kind, ErrNewerVersion))
	}

	c.Organization = r.string()
	c.Event = r.clone()
	c.Counts = list(r, MaxCounts, minCountBytes, r.countUpdate)

	flags := r.byte()
	c.Revokes = flags&flagRevokes != 0
	c.AcceptEqual = flags&flagAcceptEqual != 0
	c.RejectAbsent = flags&flagRejectAbsent != 0
	c.IsExempt = flags&flagIsExempt != 0
	c.ForgetsRequests = flags&flagForgetsRequests != 0

	if flags&flagHasReason != 0 {
		c.Reason = r.string()
	}
	if flags&flagHasCorrelationID != 0 {
		c.CorrelationID = r.string()
	}
	if flags&flagHasLimit != 0 {
		c.Limit = r.varint()
		c.CompiledSize = r.varint()
	}
	if len(r.data) > 0 {
		c.IsPrepaid = r.byte() != 0
		c.MaxTenants = int(r.varint())
	}
	return c
}

// write reads the fields that only KindWrite commands have.
func (r *reader) write(c *Command) {
	c.SchemaRevision = r.uvarint()
	c.SyncsCheckedAt = r.uvarint()
	c.Preconditions = list(r, MaxPreconditions, minPreconditionBytes, r.precondition)
	c.Updates = list(r, MaxUpdates, minUpdateBytes, r.update)
	c.Records = list(r, MaxRecords, minRecordBytes, r.recordUpdate)
	c.Empty = list(r, MaxEmptyShapes, minEmptyShapeBytes, r.emptyShape)
	if c.HasChecks() {
		c.Facts = r.facts()
	}
}

// list reads a list of at most maxCount elements, calling read for each. size is the minimum number
// of bytes in an encoded element. An empty list is returned as nil.
func list[T any](r *reader, maxCount, size int, read func() T) []T {
	n := r.count(maxCount, size)
	if n == 0 {
		return nil
	}
	out := make([]T, 0, n)
	for range n {
		out = append(out, read())
	}
	return out
}

func (r *reader) precondition() Precondition {
	p := Precondition{Kind: PreconditionKind(r.byte())}
	f := &p.Filter
	for _, s := range []*string{&f.Type, &f.ID, &f.Relation, &f.SubjectType, &f.SubjectID, &f.SubjectRelation,
		&p.Record, &p.Object.Type, &p.Object.ID, &p.Relation} {
		*s = r.string()
	}
	p.Since = r.uvarint()

	if p.Kind == PreRecordEquals {
		exists := r.byte() != 0
		p.Value = r.clone()
		// Preserve the difference between nil and empty. Nil means that the record must not exist, and empty
		// means that it must exist and be empty.
		if exists && p.Value == nil {
			p.Value = []byte{}
		} else if !exists {
			p.Value = nil
		}
	}
	if p.Kind == PreParamsUnwritten {
		p.Params = list(r, MaxParams, minParamBytes, func() Param { return Param{Caveat: r.string(), Name: r.string()} })
	}
	if p.Kind == PreNoneWritten {
		f.IDPrefix = r.string()
	}
	if p.Kind == PreAllowed {
		p.Subject = tuple.Subject{Type: r.string(), ID: r.string(), Relation: r.string()}
		p.Value = r.clone()
	}
	return p
}

func (r *reader) update() Update {
	return Update{Op: Op(r.byte()), Tuple: r.tuple()}
}

func (r *reader) recordUpdate() RecordUpdate {
	return RecordUpdate{Key: r.string(), Delete: r.byte() == 1, Value: r.clone()}
}

func (r *reader) countUpdate() Count {
	return Count{Record: r.string(), Add: r.varint(), Limit: r.string()}
}

func (r *reader) emptyShape() EmptyShape {
	var e EmptyShape
	for _, s := range []*string{&e.Type, &e.Relation, &e.SubjectType, &e.SubjectRelation, &e.Caveat} {
		*s = r.string()
	}
	flags := r.byte()
	e.Wildcard = flags&flagWildcard != 0
	e.AnyCaveat = flags&flagAnyCaveat != 0
	e.Expiring = flags&flagExpiring != 0
	e.AnyExpiring = flags&flagAnyExpiring != 0
	return e
}

func (r *reader) tuple() tuple.Tuple {
	var t tuple.Tuple
	for _, s := range []*string{&t.Object.Type, &t.Object.ID, &t.Relation, &t.Subject.Type, &t.Subject.ID,
		&t.Subject.Relation, &t.Caveat, &t.Context} {
		*s = r.sharedString()
	}
	t.ExpireTime = unixnano.Expiry(r.varint())
	return t
}
