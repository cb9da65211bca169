package tuple

import "strings"

// Filter selects tuples. Empty fields match everything. A valid filter has an object
// type or a subject (type and ID), so it never selects a whole tenant by accident.
// SubjectRelation Plain selects subjects that are not usersets.
type Filter struct {
	Type, ID, Relation string

	SubjectType, SubjectID, SubjectRelation string
}

// ParseFilter parses type[:id][#relation][@type[:id][#relation]]. The object may be
// omitted if the subject has an ID: "doc#viewer" selects all viewers of docs,
// "@user:eve" all tuples with the subject user:eve.
func ParseFilter(s string) (Filter, error) {
	var f Filter
	obj, sub, hasSub := s, "", false
	// IDs may contain "@". It is a separator only after "#relation", or, without
	// "#relation", after a type without ID.
	if hash := strings.IndexByte(s, '#'); hash >= 0 && !strings.Contains(s[:hash], "@") {
		rest := s[hash+1:]
		f.Relation, sub, hasSub = strings.Cut(rest, "@")
		if f.Relation == "" {
			return Filter{}, &FieldError{"filter", s, "'#' must be followed by a relation; " + filterFix}
		}
		obj = s[:hash]
	} else {
		obj, sub, hasSub = cutFilterSubject(s)
	}
	f.Type, f.ID, _ = strings.Cut(obj, ":")
	if hasSub {
		styp, rest, hasID := strings.Cut(sub, ":")
		if hasID {
			f.SubjectID, f.SubjectRelation, _ = strings.Cut(rest, "#")
		} else {
			styp, f.SubjectRelation, _ = strings.Cut(styp, "#")
		}
		f.SubjectType = styp
		if styp == "" {
			return Filter{}, &FieldError{"filter", s, filterFix}
		}
	}
	return f, f.Validate()
}

const filterFix = "expected type[:id][#relation][@type[:id][#relation]], for example doc#viewer, doc:readme@user:ann or @user:ann"

// cutFilterSubject splits "type[:id]@type..." at the first "@type:", or else at the
// last "@type". If an ID with "@" makes that ambiguous, callers can add the
// relation.
func cutFilterSubject(s string) (obj, sub string, ok bool) {
	obj = s
	for i := range len(s) {
		if s[i] != '@' {
			continue
		}
		typ := s[i+1:]
		end := strings.IndexAny(typ, ":#@")
		if end >= 0 {
			typ = typ[:end]
		}
		if !ValidType(typ) {
			continue
		}
		obj, sub, ok = s[:i], s[i+1:], true
		if end >= 0 && sub[end] == ':' {
			break
		}
	}
	return obj, sub, ok
}

// Validate checks names and IDs, and that f has an object type or a subject.
func (f Filter) Validate() error {
	switch {
	case f.Type == "" && (f.SubjectType == "" || f.SubjectID == ""):
		return &FieldError{"filter.type", "", "set the type of the objects; it can be omitted only if the filter has a subject with an ID, for example @user:ann"}
	case f.Type == "" && f.ID != "":
		return &FieldError{"filter.type", "", "an object ID requires the type"}
	case f.Type != "" && !ValidType(f.Type):
		return &FieldError{"filter.type", f.Type, nameFix}
	case f.ID != "" && !ValidID(f.ID):
		return &FieldError{"filter.id", f.ID, idFix}
	case f.Relation != "" && !ValidName(f.Relation):
		return &FieldError{"filter.relation", f.Relation, nameFix}
	case f.SubjectType == "" && (f.SubjectID != "" || f.SubjectRelation != ""):
		return &FieldError{"filter.subject.type", "", "a subject ID or relation requires the type"}
	case f.SubjectType != "" && !ValidType(f.SubjectType):
		return &FieldError{"filter.subject.type", f.SubjectType, nameFix}
	case f.SubjectID != "" && f.SubjectID != Wildcard && !ValidID(f.SubjectID):
		return &FieldError{"filter.subject.id", f.SubjectID, idFix}
	case f.SubjectRelation != "" && f.SubjectRelation != Plain && !ValidName(f.SubjectRelation):
		return &FieldError{"filter.subject.relation", f.SubjectRelation, nameFix}
	}
	return nil
}

// Filter returns the filter that selects only the tuple with this key.
func (k Key) Filter() Filter {
	f := Filter{
		Type: k.Object.Type, ID: k.Object.ID, Relation: k.Relation,
		SubjectType: k.Subject.Type, SubjectID: k.Subject.ID, SubjectRelation: k.Subject.Relation,
	}
	if f.SubjectRelation == "" {
		f.SubjectRelation = Plain
	}
	return f
}

// Matches reports whether f selects t.
func (f Filter) Matches(t Tuple) bool {
	rel := f.SubjectRelation
	if rel == Plain {
		if t.Subject.Relation != "" {
			return false
		}
		rel = ""
	}
	return (f.Type == "" || f.Type == t.Object.Type) &&
		(f.ID == "" || f.ID == t.Object.ID) &&
		(f.Relation == "" || f.Relation == t.Relation) &&
		(f.SubjectType == "" || f.SubjectType == t.Subject.Type) &&
		(f.SubjectID == "" || f.SubjectID == t.Subject.ID) &&
		(rel == "" || rel == t.Subject.Relation)
}
