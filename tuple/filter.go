package tuple

import "strings"

// A Filter selects tuples. An empty field matches everything. A valid filter has at least one
// non-empty field, so it never selects a whole tenant by accident.
type Filter struct {
	Type, ID, Relation string
	// IDPrefix selects objects whose ID begins with this text. It cannot be combined with ID.
	IDPrefix string

	SubjectType, SubjectID string
	// SubjectRelation selects usersets with this relation. The special value NonUserset selects
	// subjects that are not usersets.
	SubjectRelation string
}

// ParseFilter parses a filter of the form [type[:id]][#relation][@type[:id][#relation]]. For example,
// "doc#viewer" selects all viewers of docs, and "@user:eve" selects all tuples with the subject user:eve. A
// separator with nothing after it, as in "doc:", is an error. Errors have the type *[FieldError].
//
// An object's ID may contain "@", which makes some filters ambiguous. The "@" is taken as part of the ID
// unless a type name follows it. A name that looks like a mail domain, as in "crew:night@shop.example", does
// not count as a type name. To avoid the ambiguity, spell out the relation and the subject, using "*" to
// match any: "repo:git@example.com:api#*@*".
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
	case (hasID && f.ID == "") || (hasSubjectID && f.SubjectID == ""):
		return Filter{}, &FieldError{"filter", s, "':' must be followed by an ID; to match every ID, omit the ':'"}
	case hasID && f.Type == "":
		return Filter{}, &FieldError{"filter", s, "':' must follow a type; " + filterHint}
	case (hasRelation && relation == "") || (hasSubjectRelation && f.SubjectRelation == ""):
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
		// An "@" that follows the object's ":" may be part of its ID. Treat it as the start of the subject
		// only if it is followed by "type:id", or by a type that does not look like a mail domain.
		isInID := strings.Contains(head[:i], ":")
		isSubject := ValidType(typ) && (hasID || (isLetter(typ[0]) && !strings.ContainsAny(typ, ".-")))
		if !isInID || isSubject {
			return s[:i], s[i+1:], true
		}
	}
	return s, "", false
}

// IsBroad reports whether f may select far more than intended. A program that forgets to set a field produces
// such a filter, so deleting with a broad filter requires confirmation. A filter is broad if:
//
//   - it has neither an object ID nor a subject ID,
//   - it sets only one of the type and the ID, for either the object or the subject,
//   - it has a relation but no object, or
//   - it has an IDPrefix that does not end in "/", ":" or "|". For example, "1" also matches "10/plan".
//
// A prefix that ends in one of these separators counts as an object ID.
func (f Filter) IsBroad() bool {
	hasID := f.ID != "" || f.IDPrefix != ""
	isObjectPartial := (f.Type != "") != hasID || (f.Type == "" && f.Relation != "")
	isSubjectPartial := (f.SubjectType == "") != (f.SubjectID == "")
	return isObjectPartial || isSubjectPartial || (!hasID && f.SubjectID == "") || f.HasBroadPrefix()
}

// HasBroadPrefix reports whether f has an IDPrefix that does not end in "/", ":" or "|".
func (f Filter) HasBroadPrefix() bool {
	return f.IDPrefix != "" && !strings.ContainsAny(f.IDPrefix[len(f.IDPrefix)-1:], "/:|")
}

// LooksLikePattern reports whether an ID or the prefix in f ends in "*". Filters have no patterns, so if such a
// filter matches nothing, it is probably a mistake. The wildcard subject does not count.
func (f Filter) LooksLikePattern() bool {
	return strings.HasSuffix(f.ID, "*") || strings.HasSuffix(f.IDPrefix, "*") || (f.SubjectID != Wildcard && strings.HasSuffix(f.SubjectID, "*"))
}

// Validate returns a *[FieldError] unless the names and IDs in f are valid and at least one field is set.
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
	case f.SubjectRelation != "" && f.SubjectRelation != NonUserset && !ValidName(f.SubjectRelation):
		return &FieldError{"filter.subject.relation", f.SubjectRelation, nameHint}
	}
	return nil
}

// ValidatePrecondition returns a *[FieldError] if f cannot be used as a write precondition. In addition to
// being valid, the filter must not require a scan, because other writes wait while it is evaluated.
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
		Type:            k.Object.Type,
		ID:              k.Object.ID,
		Relation:        k.Relation,
		SubjectType:     k.Subject.Type,
		SubjectID:       k.Subject.ID,
		SubjectRelation: k.Subject.Relation,
	}
	if f.SubjectRelation == "" {
		f.SubjectRelation = NonUserset
	}
	return f
}

// Matches reports whether f selects t.
func (f Filter) Matches(t Tuple) bool {
	rel := f.SubjectRelation
	if rel == NonUserset {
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
