package tuple

import "strings"

// A Shape is the form of a tuple without its IDs: the object's type, the relation, and the kind of
// subject. Its text is doc#viewer@user for plain subjects, doc#viewer@user:* for the wildcard, and
// doc#viewer@team#member for usersets. Each tuple has exactly one shape, whatever its caveat and expiry.
type Shape struct {
	Type, Relation, SubjectType string
	// SubjectRelation is the relation of a userset. It is empty for other subjects.
	SubjectRelation string
	// IsWildcard is true if the subject is a wildcard. SubjectRelation is then empty.
	IsWildcard bool
}

// Shape returns the shape of t.
func (t Tuple) Shape() Shape {
	return Shape{
		Type:            t.Object.Type,
		Relation:        t.Relation,
		SubjectType:     t.Subject.Type,
		SubjectRelation: t.Subject.Relation,
		IsWildcard:      t.Subject.IsWildcard(),
	}
}

// ParseShape parses the text of a shape. The error is a *FieldError.
func ParseShape(text string) (Shape, error) {
	var s Shape
	object, subject, _ := strings.Cut(text, "@")
	s.Type, s.Relation, _ = strings.Cut(object, "#")
	subject, s.IsWildcard = strings.CutSuffix(subject, ":"+Wildcard)
	var isUserset bool
	s.SubjectType, s.SubjectRelation, isUserset = strings.Cut(subject, "#")
	hasValidNames := ValidType(s.Type) && ValidName(s.Relation) && ValidType(s.SubjectType)
	if !hasValidNames || (isUserset && (s.IsWildcard || !ValidName(s.SubjectRelation))) {
		return Shape{}, &FieldError{"shape", text, "expected a form such as doc#viewer@user, doc#viewer@user:* or doc#viewer@team#member"}
	}
	return s, nil
}

// String returns the text that ParseShape accepts.
func (s Shape) String() string {
	text := s.Type + "#" + s.Relation + "@" + s.SubjectType
	switch {
	case s.IsWildcard:
		return text + ":" + Wildcard
	case s.SubjectRelation != "":
		return text + "#" + s.SubjectRelation
	}
	return text
}

// Filter returns the narrowest filter that selects all tuples of this shape. A filter cannot exclude
// wildcards, so the filter for doc#viewer@user also selects doc#viewer@user:*.
func (s Shape) Filter() Filter {
	f := Filter{Type: s.Type, Relation: s.Relation, SubjectType: s.SubjectType, SubjectRelation: s.SubjectRelation}
	if s.IsWildcard {
		f.SubjectID = Wildcard
	}
	if f.SubjectRelation == "" {
		f.SubjectRelation = NonUserset
	}
	return f
}
