package iamload

import (
	"github.com/pemba-authz/pemba/iam/catalogue"
	"github.com/pemba-authz/pemba/tuple"
)

// Question asks whether a subject has a permission on a resource.
type Question struct {
	Object     tuple.Object
	Permission string
	Subjects   []tuple.Subject // the caller and its system groups
}

// actions are the last parts of the permissions that random questions ask for.
var actions = []string{"get", "list", "update", "delete", "use", "listAccessBindings"}

// Question returns the n-th question. For an even n, it picks a binding and asks whether a user
// whom the binding affects has one of the role's permissions, so the answer is usually yes. For an
// odd n, it asks about a random resource and a random user of the same organization.
func (l *Load) Question(n int) Question {
	random := l.plan.randomFor('q', n)
	resourceIndex := random.IntN(l.plan.Resources)
	organization := l.organizationOf(l.folderOf(resourceIndex))
	user := random.IntN(l.usersPerOrganization())
	permission := l.kindOf(resourceIndex).Permissions + "." + actions[random.IntN(len(actions))]
	if n%2 == 0 {
		b := l.binding(random.IntN(l.plan.Bindings))
		resourceIndex = b.resource
		organization = b.organization
		user = b.user
		if p := b.role.permissions; len(p) > 0 {
			permission = p[random.IntN(len(p))]
		}
	}
	subject := l.user(organization, user)
	implied := systemGroups(l.organization(organization))
	// Service accounts do not belong to the organization's group of users.
	if subject.Type == "iam.serviceAccount" {
		implied = implied[:2]
	}
	return Question{Object: l.resource(resourceIndex), Permission: catalogue.NameOf(permission), Subjects: append([]tuple.Subject{subject}, implied...)}
}
