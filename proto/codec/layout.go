package codec

import (
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A layout records which fields of a message type are strings and which are nested messages. It lets
// isPlain validate an encoded message without reflection.
type layout struct {
	fields []layoutField // indexed by field number
}

type layoutField struct {
	kind fieldKind
	// message is the layout of the nested message. It is nil for other kinds of fields.
	message *layout
}

type fieldKind uint8

const (
	// otherField is the kind of all remaining fields, and of field numbers that are not in use.
	otherField fieldKind = iota
	stringField
	messageField
)

// layoutOf returns the layout of the type of m. That type must not be recursive.
func layoutOf(m proto.Message) *layout { return newLayout(m.ProtoReflect().Descriptor()) }

func newLayout(d protoreflect.MessageDescriptor) *layout {
	l := &layout{}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		for len(l.fields) <= int(f.Number()) {
			l.fields = append(l.fields, layoutField{})
		}
		field := &l.fields[f.Number()]
		switch {
		case f.Kind() == protoreflect.StringKind:
			field.kind = stringField
		case f.Message() != nil:
			field.kind = messageField
			field.message = newLayout(f.Message())
		}
	}
	return l
}

// isPlain reports whether the generated decoder would decode b exactly as the protobuf library does. That
// requires well-formed input, no field numbers above the highest known one, and valid UTF-8 in all strings.
func (l *layout) isPlain(b []byte) bool {
	for len(b) > 0 {
		// Most tags take one byte, which is decoded inline. Its low three bits are the wire type, and
		// its high bit says that more bytes follow.
		number, kind, n := protowire.Number(b[0]>>3), protowire.Type(b[0]&7), 1
		if b[0] >= 0x80 || number == 0 {
			number, kind, n = protowire.ConsumeTag(b)
			if n < 0 {
				return false
			}
		}
		if int(number) >= len(l.fields) || kind == protowire.StartGroupType {
			return false
		}

		f := &l.fields[number]
		rest := b[n:]
		if f.kind == otherField {
			n = protowire.ConsumeFieldValue(number, kind, rest)
			if n < 0 {
				return false
			}
			b = rest[n:]
			continue
		}

		if kind != protowire.BytesType {
			return false
		}
		var value []byte
		if len(rest) > 0 && int(rest[0]) < min(0x80, len(rest)) {
			// The length takes one byte, which is decoded inline.
			value, b = rest[1:1+rest[0]], rest[1+rest[0]:]
		} else {
			value, n = protowire.ConsumeBytes(rest)
			if n < 0 {
				return false
			}
			b = rest[n:]
		}

		if (f.kind == stringField && !utf8.Valid(value)) || (f.kind == messageField && !f.message.isPlain(value)) {
			return false
		}
	}
	return true
}
