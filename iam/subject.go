package iam

import (
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// SubjectType is the type of a subject. Its values match Yandex Cloud's API.
type SubjectType string

const (
	UserAccount    SubjectType = "userAccount"
	ServiceAccount SubjectType = "serviceAccount"
	FederatedUser  SubjectType = "federatedUser"
	GroupSubject   SubjectType = "group"
	System         SubjectType = "system"
)

// IDs of public groups, whose type is System.
const (
	AllUsers              = "allUsers"              // everyone, including anonymous callers
	AllAuthenticatedUsers = "allAuthenticatedUsers" // every authenticated subject
)

// maxSubjectID is the maximum length of a subject's ID, in bytes.
const maxSubjectID = 100

// Subject is a user, an account or a group to which roles can be granted.
type Subject struct {
	Type SubjectType `json:"type"`
	ID   string      `json:"id"`
}

// String returns TYPE:ID.
func (s Subject) String() string { return string(s.Type) + ":" + s.ID }

// ParseSubject parses a subject of the form TYPE:ID. System groups may also be written without
// their type, as in "allUsers" or "group:organization:ID:users".
func ParseSubject(text string) (Subject, error) {
	typ, id, ok := strings.Cut(text, ":")
	s := Subject{SubjectType(typ), id}
	switch {
	case !ok && (text == AllUsers || text == AllAuthenticatedUsers):
		return Subject{System, text}, nil
	case !ok || id == "":
		return s, invalid("subject", text, "expected TYPE:ID", "use serviceAccount:ID, userAccount:ID, federatedUser:ID, group:ID or system:allUsers")
	case s.Type == GroupSubject && strings.HasSuffix(id, ":users"):
		return Subject{System, text}, nil
	}
	return s, s.check("subject")
}

// check rejects a malformed subject. It reads no stored data.
func (s Subject) check(field string) error {
	switch s.Type {
	case UserAccount, ServiceAccount, FederatedUser, GroupSubject, System:
		// The type is valid.
	default:
		return invalid(field+".type", string(s.Type), "unknown subject type", "use userAccount, serviceAccount, federatedUser, group or system")
	}
	switch {
	case s.ID == "":
		return invalid(field+".id", "", "the ID of the subject is missing", "set it to the ID of the subject")
	case len(s.ID) > maxSubjectID || !tuple.ValidID(s.ID) || strings.Contains(s.ID, "/"):
		return invalid(field+".id", s.ID, "invalid ID", "use at most 100 bytes, without spaces, '#' and '/'")
	}
	if s.Type == System {
		if _, _, ok := s.systemGroup(); !ok && s.ID != AllUsers && s.ID != AllAuthenticatedUsers {
			return invalid(field+".id", s.ID, "unknown system group", "use allUsers, allAuthenticatedUsers, group:organization:ID:users or group:federation:ID:users")
		}
	}
	return nil
}

// systemGroup parses the ID of a system group of the form group:SCOPE:ID:users, where SCOPE is
// "organization" or "federation". For any other subject, ok is false.
func (s Subject) systemGroup() (scope, id string, ok bool) {
	part := strings.Split(s.ID, ":")
	if s.Type != System || len(part) != 4 || part[0] != "group" || part[2] == "" || part[3] != "users" {
		return "", "", false
	}
	return part[1], part[2], part[1] == "organization" || part[1] == "federation"
}

// tuple returns the subject as stored in tuples.
func (s Subject) tuple() tuple.Subject {
	switch s.Type {
	case GroupSubject:
		return tuple.Subject{Type: groupType, ID: s.ID, Relation: memberRelation}
	default:
		return tuple.Subject{Type: "iam." + string(s.Type), ID: s.ID}
	}
}

// subjectOf converts the subject of a stored tuple back to a Subject.
func subjectOf(subject tuple.Subject) Subject {
	if subject.Type == groupType {
		return Subject{GroupSubject, subject.ID}
	}
	return Subject{SubjectType(strings.TrimPrefix(subject.Type, "iam.")), subject.ID}
}
