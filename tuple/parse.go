package tuple

import (
	"strings"
	"time"
)

// ParseObject parses and validates "type:id". It splits at the first ":". Errors have the type *[FieldError].
func ParseObject(s string) (Object, error) {
	typ, id, ok := strings.Cut(s, ":")
	if !ok {
		return Object{}, &FieldError{"object", s, "expected type:id, for example doc:readme"}
	}
	o := Object{typ, id}
	return o, o.Validate("object")
}

// ParseSubject parses and validates "type:id", "type:id#relation", "type:id#..." or "type:*". Errors have the
// type *[FieldError].
func ParseSubject(s string) (Subject, error) {
	typ, rest, ok := strings.Cut(s, ":")
	if !ok {
		return Subject{}, &FieldError{"subject", s, "expected type:id or type:id#relation, for example user:ann or group:eng#member"}
	}
	id, rel, hasRel := strings.Cut(rest, "#")
	sub := Subject{typ, id, rel}
	if hasRel && rel == "" {
		return sub, &FieldError{"subject.relation", rel, "'#' must be followed by a relation, for example group:eng#member"}
	}
	if rel == NonUserset && id != Wildcard {
		sub.Relation = ""
	}
	return sub, sub.Validate("subject")
}

// ParseTuple parses and validates the text form of a tuple, which is object#relation@subject with an optional
// caveat and an optional expiry in RFC 3339 format:
//
//	doc:plan#viewer@user:ann
//	doc:plan#viewer@team:sales#member[in_office:{"floor":3}]
//	doc:plan#viewer@user:bob[expiration:2030-01-02T15:04:05Z]
//
// Errors have the type *[FieldError].
func ParseTuple(s string) (Tuple, error) {
	var t Tuple
	bad := func() (Tuple, error) {
		return Tuple{}, &FieldError{"tuple", s, "expected object#relation@subject, for example doc:readme#viewer@user:ann"}
	}
	obj, rest, ok := strings.Cut(s, "#")
	if !ok {
		return bad()
	}
	rel, sub, ok := strings.Cut(rest, "@")
	if !ok {
		return bad()
	}
	object, err := ParseObject(obj)
	if err != nil {
		return Tuple{}, err
	}
	t.Object = object
	t.Relation = rel
	if err := t.parseSubjectAndTraits(sub); err != nil {
		return Tuple{}, err
	}
	return t, t.Validate()
}

// parseSubjectAndTraits parses a subject followed by its optional traits, which are a caveat and an
// expiration in square brackets. An ID may itself contain "[". If the subject has a "#relation", the traits
// therefore begin at the first "[" after it. Otherwise they begin at the first "[" in s.
func (t *Tuple) parseSubjectAndTraits(s string) error {
	// First try to parse a subject with a relation. That fails if the "#" is really part of a caveat's
	// context. In that case, fall through and parse a subject without a relation.
	if hash := strings.IndexByte(s, '#'); hash >= 0 {
		end := hash + 1
		for end < len(s) && s[end] != '[' {
			end++
		}
		rel := s[hash+1 : end]
		if rel == NonUserset || ValidName(rel) {
			sub, err := ParseSubject(s[:end])
			if err == nil && t.parseTraits(s[end:]) == nil {
				t.Subject = sub
				return nil
			}
		}
	}
	end := strings.IndexByte(s, '[')
	if end < 0 {
		end = len(s)
	}
	sub, err := ParseSubject(s[:end])
	if err != nil {
		return err
	}
	t.Subject = sub
	return t.parseTraits(s[end:])
}

const traitHint = "after the subject, only a caveat, [name] or [name:{json}], and then [expiration:2030-01-02T15:04:05Z] are allowed"

// parseTraits parses an optional "[caveat:{json}]" followed by an optional "[expiration:time]".
func (t *Tuple) parseTraits(s string) error {
	t.Caveat = ""
	t.Context = ""
	t.ExpireTime = Expiry{}
	bad := &FieldError{"tuple", s, traitHint}

	body := s
	if i := strings.LastIndex(s, "[expiration:"); i >= 0 && strings.HasSuffix(s, "]") {
		at, err := time.Parse(time.RFC3339Nano, s[i+len("[expiration:"):len(s)-1])
		if err == nil {
			expires := ExpireAt(at)
			if !expires.IsValid() {
				return &FieldError{"expiration", s, "an expiry must be after 1970"}
			}
			t.ExpireTime = expires
			body = s[:i]
		}
	}
	if body == "" {
		return nil
	}

	if len(body) < 3 || body[0] != '[' || body[len(body)-1] != ']' {
		return bad
	}
	name, ctx, hasCtx := strings.Cut(body[1:len(body)-1], ":")
	// A well-formed expiration has already been removed, so the name "expiration" here indicates a malformed
	// time. The exception is a caveat that happens to have that name, which is recognized by its JSON
	// context.
	if !ValidType(name) || (name == "expiration" && hasCtx && !strings.HasPrefix(ctx, "{")) {
		return bad
	}
	t.Caveat = name

	if hasCtx {
		c, err := CanonicalContext([]byte(ctx))
		if err != nil {
			return err
		}
		if c == "" && ctx == "" {
			return bad
		}
		t.Context = c
	}
	return nil
}
