// Package tuple defines objects, subjects and tuples, with their limits and their text form. A tuple states
// that a subject has a relation on an object, as in "doc:plan#viewer@user:ann".
//
// The package checks only syntax and lengths, and does not depend on a schema. Its types are plain values
// that can be copied, compared with == and used as map keys. Its functions are safe for concurrent use.
package tuple

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits on names and values. Lengths are in bytes.
const (
	// MaxIDLen limits the IDs of objects and subjects.
	MaxIDLen = 1024
	// MaxNameLen limits the names of relations and permissions.
	MaxNameLen = 64
	// MaxTypeLen limits the names of types and caveats, including any prefix such as "acme/".
	MaxTypeLen = 254
	// MaxContextLen limits the canonical JSON of a caveat context that is stored with a tuple.
	MaxContextLen = 64 << 10
)

// Wildcard is the subject ID that matches every subject of its type.
const Wildcard = "*"

// NonUserset is a placeholder for the subject relation that means "no relation". In the text form of a tuple,
// "user:ann#..." is the same as "user:ann". In a Filter, it selects the subjects that are not usersets.
const NonUserset = "..."

// An Object is a resource. Its text form is "type:id".
type Object struct {
	Type, ID string
}

// A Subject is the party that a tuple grants a relation to. It is a plain subject ("user:ann"), a userset
// ("group:eng#member") or a wildcard ("user:*"). Only stored tuples may have a wildcard.
type Subject struct {
	Type, ID string
	// Relation is empty unless the subject is a userset.
	Relation string
}

// IsWildcard reports whether s matches every subject of its type.
func (s Subject) IsWildcard() bool { return s.ID == Wildcard }

// Object returns the type and ID of s, without its relation.
func (s Subject) Object() Object { return Object{s.Type, s.ID} }

// Key identifies a tuple. At each revision a tenant has at most one tuple per key.
// Caveat and expiry are not part of the key.
type Key struct {
	Object   Object
	Relation string
	Subject  Subject
}

// Tuple states that Subject has Relation on Object, optionally only while Caveat
// holds or until ExpireTime. Tuples are comparable.
type Tuple struct {
	Object   Object
	Relation string
	Subject  Subject
	// Caveat is the name of the condition under which the tuple applies, or empty if it has none.
	Caveat string
	// Context holds values for the caveat's parameters as a JSON object in canonical form (see
	// EncodeContext and CanonicalContext). It is empty if the tuple supplies no values.
	Context string
	// ExpireTime is when the tuple expires. Set it with [ExpireAt]. The zero value means never.
	ExpireTime Expiry
}

// Key returns the key that identifies t.
func (t Tuple) Key() Key { return Key{t.Object, t.Relation, t.Subject} }

// String returns "type:id".
func (o Object) String() string { return o.Type + ":" + o.ID }

// String returns "type:id" or "type:id#relation".
//
// If a plain subject's ID contains "[" or ends with a Unicode space, String appends "#..." to mark where the
// ID ends. This keeps the text unambiguous if a caveat is appended or white space is trimmed.
func (s Subject) String() string { return string(s.appendTo(nil)) }

func (s Subject) appendTo(dst []byte) []byte {
	dst = append(append(append(dst, s.Type...), ':'), s.ID...)
	switch {
	case s.Relation != "":
		dst = append(append(dst, '#'), s.Relation...)
	case strings.Contains(s.ID, "[") || endsWithSpace(s.ID):
		dst = append(dst, "#"+NonUserset...)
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

// Append appends the text form of t to dst, and returns the extended slice.
func (t Tuple) Append(dst []byte) []byte {
	dst = t.Key().appendTo(dst)
	if t.Caveat != "" {
		dst = append(append(dst, '['), t.Caveat...)
		if t.Context != "" {
			dst = append(append(dst, ':'), t.Context...)
		}
		dst = append(dst, ']')
	}
	if !t.ExpireTime.IsZero() {
		dst = append(append(append(dst, "[expiration:"...), t.ExpireTime.String()...), ']')
	}
	return dst
}

// IsConditional reports whether t has a caveat or an expiry.
func (t Tuple) IsConditional() bool { return t.Caveat != "" || !t.ExpireTime.IsZero() }

// Size returns an upper bound on the size of t in a binary message, in bytes.
func (t Tuple) Size() int {
	const overhead = 64 // tags, lengths and the expiry
	return len(t.Object.Type) + len(t.Object.ID) + len(t.Relation) + len(t.Subject.Type) + len(t.Subject.ID) +
		len(t.Subject.Relation) + len(t.Caveat) + len(t.Context) + overhead
}
