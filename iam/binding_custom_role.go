package iam

import (
	"strings"
	"unsafe"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

// Custom roles have no relations of their own in the schema. Instead, a binding of a custom role is stored as
// three tuples. Each tuple encodes the whole binding and serves as a different index. The three are always
// written and deleted together. See ACCESS.md.
//
//	iam.resource:KIND/ID#r.custom@iam.grant:ROLE/SUBJECT    by resource
//	iam.resource:ROLE/KIND/ID#r.custom@SUBJECT              by subject
//	iam.holder:SUBJECT/KIND/ID#role@iam.role:ROLE           by subject and resource, and by role
//
// Role IDs and subject IDs contain no '/'. Groups use iam.groupGrant instead of iam.grant, and system groups
// use iam.systemGrant. A check can therefore skip any category of subject that has no binding on a resource.
const (
	customRelation  = rolePrefix + "custom"
	grantType       = "iam.grant"
	groupGrantType  = "iam.groupGrant"
	systemGrantType = "iam.systemGrant"
	holderType      = "iam.holder"
	roleRelation    = "role"
	roleType        = "iam.role"
)

var (
	grantShapes = [...]authz.Shape{
		{Type: resourceType, Relation: customRelation, SubjectType: grantType},
		{Type: resourceType, Relation: customRelation, SubjectType: groupGrantType},
		{Type: resourceType, Relation: customRelation, SubjectType: systemGrantType},
	}
	holderShape = authz.Shape{Type: holderType, Relation: roleRelation, SubjectType: roleType}
	// memberShapes describes the members of groups, for each type of member.
	memberShapes = [...]authz.Shape{
		{Type: groupType, Relation: memberRelation, SubjectType: "iam." + string(UserAccount)},
		{Type: groupType, Relation: memberRelation, SubjectType: "iam." + string(ServiceAccount)},
		{Type: groupType, Relation: memberRelation, SubjectType: "iam." + string(FederatedUser)},
	}
)

// isCustomRole reports whether id has the form of a custom role's ID.
func isCustomRole(id string) bool { return strings.HasPrefix(id, catalog.CustomRolePrefix) }

// customTuples returns the three tuples that store a binding of a custom role. The first indexes the binding
// by resource, the second by subject, and the third by both.
func (b BindingAt) customTuples() []tuple.Tuple {
	resource := b.Resource.String()
	subject := b.Subject.String()
	all := []tuple.Tuple{
		{Object: b.Resource.object(), Relation: customRelation, Subject: tuple.Subject{Type: grantTypeOf(b.Subject.Type), ID: b.RoleID + "/" + subject}},
		{Object: tuple.Object{Type: resourceType, ID: b.RoleID + "/" + resource}, Relation: customRelation, Subject: b.Subject.tuple()},
		{Object: tuple.Object{Type: holderType, ID: subject + "/" + resource}, Relation: roleRelation, Subject: tuple.Subject{Type: roleType, ID: b.RoleID}},
	}
	for i := range all {
		all[i].ExpireTime = unixnano.Expiry(b.ExpiresAt)
	}
	return all
}

// grantTypeOf returns the tuple subject type to use in the by-resource index of custom role bindings. Groups,
// system groups and accounts each have their own type.
func grantTypeOf(t SubjectType) string {
	switch t {
	case GroupSubject:
		return groupGrantType
	case System:
		return systemGrantType
	}
	return grantType
}

// isGrant reports whether t is an entry in the by-resource index of custom role bindings.
func isGrant(t tuple.Tuple) bool {
	return t.Subject.Type == grantType || t.Subject.Type == groupGrantType || t.Subject.Type == systemGrantType
}

// isCustomBinding reports whether t is one of the tuples that store a binding of a custom role.
func isCustomBinding(t tuple.Tuple) bool {
	return t.Relation == customRelation || t.Object.Type == holderType
}

// customBindingOf decodes a custom role binding from any of the three tuples that store it.
func customBindingOf(t tuple.Tuple) BindingAt {
	var resource, role, subject string
	switch {
	case isGrant(t):
		resource = t.Object.ID
		role, subject, _ = strings.Cut(t.Subject.ID, "/")
	case t.Object.Type == holderType:
		role = t.Subject.ID
		subject, resource, _ = strings.Cut(t.Object.ID, "/")
	default:
		subject = subjectOf(t.Subject).String()
		role, resource, _ = strings.Cut(t.Object.ID, "/")
	}
	subjectType, subjectID, _ := strings.Cut(subject, ":")
	return BindingAt{resourceOf(resource), Binding{RoleID: role, Subject: Subject{SubjectType(subjectType), subjectID}, ExpiresAt: t.ExpireTime.UnixNano()}}
}

// storedWith returns t and the tuples that must be written or deleted with it. All have the expiry of t.
func storedWith(t tuple.Tuple) []tuple.Tuple {
	if !isCustomBinding(t) {
		return []tuple.Tuple{t}
	}
	return customBindingOf(t).customTuples()
}

// bindingsOfRole returns a filter that selects one tuple for each binding of a custom role.
func bindingsOfRole(id string) tuple.Filter {
	return tuple.Filter{Type: holderType, Relation: roleRelation, SubjectType: roleType, SubjectID: id}
}

// maxListedGroups limits how many of a subject's groups a check looks up one by one. For a subject in more
// groups, the check scans the resource's bindings instead.
const maxListedGroups = 64

// holdsByCustomRole reports whether a subject has the named permission or role on a resource through a custom
// role. The custom role may be bound on the resource or an ancestor. It may be granted to any of the
// identities, or to a group that contains identities[0].
//
// Each level of the hierarchy takes at most one lookup per identity and group. The cost therefore does not
// depend on the number of roles, or on other organizations.
func holdsByCustomRole(v *authz.ReservedView, identities []tuple.Subject, name string, resource authz.Object) bool {
	return v.AnyOnPath(resource, &parentShape, maxLevels, grantShapes[:], func(level string, shape int) bool {
		granted := grantShapes[shape].SubjectType
		for _, t := range identities {
			who := subjectOf(t)
			if grantTypeOf(who.Type) == granted && isHolder(v, who, name, level) {
				return true
			}
		}
		return granted == groupGrantType && isHolderByGroup(v, identities[0], name, level)
	})
}

// isHolderByGroup is like isHolder, but checks the member's groups instead of the member itself.
func isHolderByGroup(v *authz.ReservedView, member tuple.Subject, name, resource string) bool {
	var buffer [maxListedGroups]string
	for _, id := range candidateGroups(v, member, resource, buffer[:]) {
		if isHolder(v, Subject{GroupSubject, id}, name, resource) {
			return true
		}
	}
	return false
}

// isHolder reports whether a subject has the named permission or role through a custom role that is bound
// directly on the resource. It ignores the subject's groups and the resource's ancestors.
func isHolder(v *authz.ReservedView, who Subject, name, resource string) bool {
	// Build the holder's ID on the stack, which makes Authorize about 5 % faster. Reaches does not keep the string.
	var buffer [160]byte
	id := append(buffer[:0], who.Type...)
	id = append(id, ':')
	id = append(id, who.ID...)
	id = append(id, '/')
	id = append(id, resource...)
	return v.Reaches(unsafe.String(&id[0], len(id)), &holderShape, &grantsShape, name)
}

// candidateGroups returns the IDs of the member's groups that might have a custom role on a resource. It
// never omits a group that has one. The result may share memory with buffer.
func candidateGroups(v *authz.ReservedView, member tuple.Subject, resource string, buffer []string) []string {
	for i := range memberShapes {
		if memberShapes[i].SubjectType != member.Type {
			continue
		}
		groups, complete := v.ObjectsOf(&memberShapes[i], member.ID, buffer)
		if complete {
			return groups
		}
		// The member has too many groups to list. Scan the resource's bindings instead, since their number is
		// bounded. Copy v, so that it escapes to the heap only in this case.
		escaping := *v
		return grantedGroupsOf(&escaping, member, resourceOf(resource))
	}
	return nil
}

// grantedGroupsOf returns the IDs of the groups that contain member and have a custom role on a resource.
func grantedGroupsOf(v *authz.ReservedView, member tuple.Subject, resource Resource) (ids []string) {
	for t := range v.TuplesOf(resource.object(), func(relation string) bool { return relation == customRelation }) {
		who := customBindingOf(t).Subject
		if who.Type == GroupSubject && v.Has(tuple.Key{Object: tuple.Object{Type: groupType, ID: who.ID}, Relation: memberRelation, Subject: member}) {
			ids = append(ids, who.ID)
		}
	}
	return ids
}
