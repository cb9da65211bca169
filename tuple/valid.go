package tuple

import (
	"fmt"
	"strconv"
	"unicode"
	"unicode/utf8"
)

// A FieldError says which part of a value is invalid and how to fix it.
type FieldError struct {
	// Field is the path of the invalid part, such as "object.type" or "subject.id".
	Field string
	// Value is the invalid text as it was given.
	Value string
	// Hint describes what a valid value looks like.
	Hint string
}

func (e *FieldError) Error() string {
	return fmt.Sprintf("%s %s: %s", e.Field, quote(e.Value), e.Hint)
}

// quote quotes s for an error message. It truncates long values to keep the message readable.
func quote(s string) string {
	const maxLen = 80
	if len(s) > maxLen {
		return strconv.QuoteToGraphic(s[:maxLen]) + fmt.Sprintf("... (%d bytes)", len(s))
	}
	return strconv.QuoteToGraphic(s)
}

const (
	nameHint = "use letters, digits, '_', '-', '.' and '/', at most 64 for a relation and 254 for a type or caveat"
	idHint   = "use 1 to 1,024 bytes of UTF-8 without '#', ' ' and control characters"
)

// ValidName reports whether s is a valid name of a relation or permission in a tuple. It must have 1 to
// [MaxNameLen] bytes, use only ASCII letters, digits, '_', '-', '.' and '/', and not be "...". The schema
// language has stricter rules, unless a schema has "use openfga".
func ValidName(s string) bool { return len(s) <= MaxNameLen && ValidType(s) }

// ValidType reports whether s is a valid name of a type or caveat. It must have 1 to [MaxTypeLen] bytes, use
// only ASCII letters, digits, '_', '-', '.' and '/', and not be "...".
func ValidType(s string) bool {
	if len(s) == 0 || len(s) > MaxTypeLen || s == NonUserset {
		return false
	}
	for i := range len(s) {
		if c := s[i]; !isLetter(c) && !isDigit(c) && c != '_' && c != '-' && c != '.' && c != '/' {
			return false
		}
	}
	return true
}

// ValidID reports whether s is a valid object ID. An ID is 1 to [MaxIDLen] bytes of UTF-8, and must not
// contain '#', ASCII spaces or control characters. The wildcard "*" is not a valid ID, because only the
// subject of a stored tuple may use it.
func ValidID(s string) bool {
	if len(s) == 0 || len(s) > MaxIDLen || s == Wildcard {
		return false
	}
	for i := 0; i < len(s); i++ {
		// Nearly all characters lie between '$' and '~'. The subtraction wraps around, so one
		// comparison tests for that range.
		if c := s[i]; c-'$' >= 0x7f-'$' && c != '!' && c != '"' {
			if c >= utf8.RuneSelf {
				return validRunes(s[i:])
			}
			return false
		}
	}
	return true
}

// validRunes is the slow path of ValidID, for text that is not ASCII.
func validRunes(s string) bool {
	if !utf8.ValidString(s) {
		return false
	}
	for _, r := range s {
		if r == '#' || r == ' ' || unicode.IsControl(r) {
			return false
		}
	}
	return true
}

// Validate returns a *[FieldError] if o's type or ID is invalid. The argument is used as a prefix for the
// error's Field, as in "object.type" or "object.id".
func (o Object) Validate(field string) error {
	if !ValidType(o.Type) {
		return &FieldError{field + ".type", o.Type, nameHint}
	}
	if !ValidID(o.ID) {
		return &FieldError{field + ".id", o.ID, idHint}
	}
	return nil
}

// Validate returns a *[FieldError] if s is not a valid subject for a stored tuple. A wildcard is allowed, but
// it cannot have a relation. The argument is used as a prefix for the error's Field.
func (s Subject) Validate(field string) error {
	if !ValidType(s.Type) {
		return &FieldError{field + ".type", s.Type, nameHint}
	}
	if s.IsWildcard() {
		if s.Relation != "" {
			return &FieldError{field + ".relation", s.Relation, "a wildcard subject cannot have a relation"}
		}
		return nil
	}
	if !ValidID(s.ID) {
		return &FieldError{field + ".id", s.ID, idHint}
	}
	if s.Relation != "" && !ValidName(s.Relation) {
		return &FieldError{field + ".relation", s.Relation, nameHint}
	}
	return nil
}

// Validate returns a *[FieldError] if a name or an ID in k is malformed or too long. It does not check k
// against a schema.
func (k Key) Validate() error {
	if err := k.Object.Validate("object"); err != nil {
		return err
	}
	if !ValidName(k.Relation) {
		return &FieldError{"relation", k.Relation, nameHint}
	}
	return k.Subject.Validate("subject")
}

// Validate returns a *[FieldError] if a name, an ID, the context or the expiry of t is invalid. A non-empty
// Context must be in canonical form. Validate does not check t against a schema.
func (t Tuple) Validate() error {
	if err := t.Key().Validate(); err != nil {
		return err
	}
	if t.Caveat != "" && !ValidType(t.Caveat) {
		return &FieldError{"caveat", t.Caveat, nameHint}
	}
	if t.Context != "" {
		if t.Caveat == "" {
			return &FieldError{"caveat.context", t.Context, "a context requires a caveat"}
		}
		c, err := CanonicalContext([]byte(t.Context))
		if err != nil {
			return err
		}
		if c != t.Context {
			return &FieldError{"caveat.context", t.Context, "not in canonical form: " + c}
		}
	}
	if !t.ExpireTime.IsValid() {
		return &FieldError{"expire_time", t.ExpireTime.String(), "an expiry must be between 1970 and 9999"}
	}
	return nil
}

func isLetter(c byte) bool { return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') }
func isDigit(c byte) bool  { return '0' <= c && c <= '9' }
