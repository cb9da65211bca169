package tuple

import "strings"

// Filter selects tuples. Empty fields match everything. A valid filter has at least one
// field, so it never selects a whole tenant by accident. SubjectRelation Plain selects
// subjects that are not usersets.
type Filter struct {
	Type, ID, Relation string
	IDPrefix           string // the object's ID begins with it; excludes ID

	SubjectType, SubjectID, SubjectRelation string
}

// ParseFilter parses [type[:id]][#relation][@type[:id][#relation]]: "doc#viewer" selects all
// viewers of docs, "@user:eve" all tuples with the subject user:eve. A part that is announced
// but empty, as in "doc:", is an error.
//
// An object's ID may contain "@". It is read as part of the ID if a mail domain or no type name
// follows it, as in "crew:night@shop.example". Every ID can be written if relation and subject
// follow it, for which "*" means any: "repo:git@example.com:api#*@*".
func ParseFilter(s string) (Filter, error) {
	var f Filter
	object, subject, hasSubject := cutFilterSubject(s)
	object, relation, hasRelation := strings.Cut(object, "#")
	if relation != Wildcard {
		f.Relation = relation
	}
	var hasID, hasSubjectID, hasSubjectRelation bool
	f.Type, f.ID, hasID = strings.Cut(object, ":")
	if subject == Wildcard {
		subject, hasSubject = "", false
	}
	subject, f.SubjectRelation, hasSubjectRelation = strings.Cut(subject, "#")
	f.SubjectType, f.SubjectID, hasSubjectID = strings.Cut(subject, ":")
	switch {
	case hasID && f.ID == "" || hasSubjectID && f.SubjectID == "":
		return Filter{}, &FieldError{"filter", s, "':' must be followed by an ID; to match every ID, omit the ':'"}
	case hasID && f.Type == "":
		return Filter{}, &FieldError{"filter", s, "':' must follow a type; " + filterHint}
	case hasRelation && relation == "" || hasSubjectRelation && f.SubjectRelation == "":
		return Filter{}, &FieldError{"filter", s, "'#' must be followed by a relation; " + filterHint}
	case hasSubject && f.SubjectType == "":
		return Filter{}, &FieldError{"filter", s, "'@' must be followed by a type; " + filterHint}
	}
	return f, f.Validate()
}

const filterHint = "expected [type[:id]][#relation][@type[:id][#relation]], for example doc#viewer, doc:readme@user:ann or @user:ann"

// cutFilterSubject splits a filter at the "@" that begins its subject.
func cutFilterSubject(s string) (object, subject string, found bool) {
	head, tail, _ := strings.Cut(s, "#") // IDs do not contain "#"
	if relation, subject, found := strings.Cut(tail, "@"); found || relation == Wildcard {
		return head + "#" + relation, subject, found
	}
	for i := range len(head) {
		if head[i] != '@' {
			continue
		}
		typ, _, hasID := strings.Cut(head[i+1:], ":")
		isInID := strings.Contains(head[:i], ":")
		if !isInID || ValidType(typ) && (hasID || isLetter(typ[0]) && !strings.ContainsAny(typ, ".-")) {
			return s[:i], s[i+1:], true
		}
	}
	return s, "", false
}

// IsBroad reports whether f has no ID, or only one of type and ID for the object or the subject. A
// program that forgets to set a field produces such a filter, so deletions must confirm it.
func (f Filter) IsBroad() bool {
	return (f.Type == "") != (f.ID == "") || (f.SubjectType == "") != (f.SubjectID == "") || f.ID == "" && f.SubjectID == ""
}

// Validate checks names and IDs, and that f has at least one field.
func (f Filter) Validate() error {
	switch {
	case f == Filter{}:
		return &FieldError{"filter.type", "", "set the type of the objects, or another field of the filter"}
	case f.Type != "" && !ValidType(f.Type):
		return &FieldError{"filter.type", f.Type, nameHint}
	case f.ID != "" && !ValidID(f.ID):
		return &FieldError{"filter.id", f.ID, idHint}
	case f.IDPrefix != "" && f.ID != "":
		return &FieldError{"filter.id_prefix", f.IDPrefix, "set an ID or a prefix, not both"}
	case f.IDPrefix != "" && f.IDPrefix != Wildcard && !ValidID(f.IDPrefix):
		return &FieldError{"filter.id_prefix", f.IDPrefix, idHint}
	case f.Relation != "" && !ValidName(f.Relation):
		return &FieldError{"filter.relation", f.Relation, nameHint}
	case f.SubjectType != "" && !ValidType(f.SubjectType):
		return &FieldError{"filter.subject.type", f.SubjectType, nameHint}
	case f.SubjectID != "" && f.SubjectID != Wildcard && !ValidID(f.SubjectID):
		return &FieldError{"filter.subject.id", f.SubjectID, idHint}
	case f.SubjectRelation != "" && f.SubjectRelation != Plain && !ValidName(f.SubjectRelation):
		return &FieldError{"filter.subject.relation", f.SubjectRelation, nameHint}
	}
	return nil
}

// ValidatePrecondition is like Validate for the filter of a precondition. Writes wait while it is
// evaluated, so it must have a form that needs no scan.
func (f Filter) ValidatePrecondition() error {
	switch {
	case f.Type == "" && (f.SubjectType == "" || f.SubjectID == ""):
		return &FieldError{"filter.type", "", "set the type of the objects; a precondition can omit it only if it has a subject with an ID, for example @user:ann"}
	case f.Type == "" && f.ID != "":
		return &FieldError{"filter.type", "", "in a precondition, an object ID requires the type"}
	case f.SubjectType == "" && (f.SubjectID != "" || f.SubjectRelation != ""):
		return &FieldError{"filter.subject.type", "", "in a precondition, a subject ID or relation requires the type"}
	case f.IDPrefix != "":
		return &FieldError{"filter.id_prefix", f.IDPrefix, "a precondition cannot have a prefix; use an ID or only the type"}
	}
	return f.Validate()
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
		(f.ID == "" || f.ID == t.Object.ID) && strings.HasPrefix(t.Object.ID, f.IDPrefix) &&
		(f.Relation == "" || f.Relation == t.Relation) &&
		(f.SubjectType == "" || f.SubjectType == t.Subject.Type) &&
		(f.SubjectID == "" || f.SubjectID == t.Subject.ID) &&
		(rel == "" || rel == t.Subject.Relation)
}
