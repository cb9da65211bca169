// Package tuple defines objects, subjects, relations and tuples, their limits and
// their text form. It depends on neither the store nor a schema.
package tuple

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits on names and values. Lengths are in bytes.
const (
	MaxIDLen      = 1024     // object and subject IDs
	MaxNameLen    = 64       // names of relations and permissions
	MaxTypeLen    = 254      // names of types and caveats, with their prefixes
	MaxContextLen = 64 << 10 // canonical JSON of a caveat context stored with a tuple
)

// Wildcard is the subject ID that matches every subject of its type.
const Wildcard = "*"

// Plain as a subject relation means "no relation". In text it may follow any plain
// subject ("user:ann#..."); in a filter it selects subjects that are not usersets.
const Plain = "..."

// Object is a resource: "type:id".
type Object struct {
	Type, ID string
}

// Subject is a plain subject ("user:ann"), a userset ("group:eng#member", with
// Relation) or, only in stored tuples, a wildcard ("user:*", ID == Wildcard).
type Subject struct {
	Type, ID string
	Relation string // "" = the subject itself
}

// IsWildcard reports whether s matches every subject of its type.
func (s Subject) IsWildcard() bool { return s.ID == Wildcard }

// Object returns the object of s, or of its userset.
func (s Subject) Object() Object { return Object{s.Type, s.ID} }

// Key identifies a tuple. At each revision a tenant has at most one tuple per key.
// Caveat and expiry are not part of the key.
type Key struct {
	Object   Object
	Relation string
	Subject  Subject
}

// Tuple states that Subject has Relation on Object, optionally only while Caveat
// holds or until Expires. Tuples are comparable.
type Tuple struct {
	Object   Object
	Relation string
	Subject  Subject
	Caveat   string // name of the caveat, "" = unconditional
	Context  string // canonical JSON object (see CanonicalContext), "" = none
	Expires  int64  // Unix nanoseconds at which the tuple expires, 0 = never; see ExpiryOf
}

func (t Tuple) Key() Key { return Key{t.Object, t.Relation, t.Subject} }

// String returns "type:id".
func (o Object) String() string { return o.Type + ":" + o.ID }

// String returns "type:id" or "type:id#relation". If the ID of a plain subject
// contains "[" or ends with a Unicode space, it appends "#...", so that the text can be parsed
// and trimmed.
func (s Subject) String() string { return string(s.appendTo(nil)) }

func (s Subject) appendTo(dst []byte) []byte {
	dst = append(append(append(dst, s.Type...), ':'), s.ID...)
	switch {
	case s.Relation != "":
		dst = append(append(dst, '#'), s.Relation...)
	case strings.Contains(s.ID, "[") || endsWithSpace(s.ID):
		dst = append(dst, "#"+Plain...)
	}
	return dst
}

func endsWithSpace(id string) bool {
	last, _ := utf8.DecodeLastRuneInString(id)
	return unicode.IsSpace(last)
}

// String returns "object#relation@subject".
func (k Key) String() string { return string(k.appendTo(nil)) }

func (k Key) appendTo(dst []byte) []byte {
	dst = append(append(append(dst, k.Object.Type...), ':'), k.Object.ID...)
	dst = append(append(append(dst, '#'), k.Relation...), '@')
	return k.Subject.appendTo(dst)
}

// String returns the text form of t, the inverse of ParseTuple:
// object#relation@subject[caveat:{context}][expiration:RFC 3339].
func (t Tuple) String() string { return string(t.Append(nil)) }

// Append appends the text form of t to dst.
func (t Tuple) Append(dst []byte) []byte {
	dst = t.Key().appendTo(dst)
	if t.Caveat != "" {
		dst = append(append(dst, '['), t.Caveat...)
		if t.Context != "" {
			dst = append(append(dst, ':'), t.Context...)
		}
		dst = append(dst, ']')
	}
	if t.Expires != 0 {
		dst = append(append(append(dst, "[expiration:"...), FormatTime(t.Expires)...), ']')
	}
	return dst
}

// IsConditional reports whether t has a caveat or an expiry.
func (t Tuple) IsConditional() bool { return t.Caveat != "" || t.Expires != 0 }

// Size returns an upper bound for the bytes that t takes in a binary message.
func (t Tuple) Size() int {
	const overhead = 64 // tags, lengths and the expiry
	return len(t.Object.Type) + len(t.Object.ID) + len(t.Relation) + len(t.Subject.Type) + len(t.Subject.ID) +
		len(t.Subject.Relation) + len(t.Caveat) + len(t.Context) + overhead
}
