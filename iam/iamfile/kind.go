package iamfile

import (
	"slices"

	"github.com/pemba-authz/pemba/iam"
)

// A Kind describes one type of entry that a file can declare, such as folders or groups.
type Kind struct {
	// Section is the YAML key under which entries of this kind are declared.
	Section string

	// Noun names the kind in messages.
	Noun string

	Fields []Field

	// Children lists the kinds that are nested in this kind, in the order in which a plan creates them.
	Children []*Kind

	// IsList is true if entries consist of only a name. Their section is then a YAML list instead of a
	// mapping.
	IsList bool

	// Resource is the API's name for this kind of resource. It is empty for users and roles, which are
	// not resources.
	Resource string

	// HasBindings is set if roles can be granted on entries of this kind.
	HasBindings bool

	// These are the permissions needed to create, update and delete an entry. Create is always checked on the
	// entry's parent. Update and Delete are checked on the entry itself, or on the parent if OnParent is set.
	Create, Update, Delete string
	OnParent               bool
}

// A Field describes one field of a Kind.
type Field struct {
	Name string

	// Empty is the zero value of the field's type, which is string, bool, []string or map[string]string.
	Empty any

	// Immutable is set if the field cannot change after creation.
	Immutable bool

	// Required is set if a new entry must have the field.
	Required bool

	// AnyOrder is set for a list in which the order of the items does not matter.
	AnyOrder bool

	// Partial is set for a map field that a file need not list in full. Keys that the file omits keep their
	// values.
	Partial bool
}

var (
	description = Field{Name: "description", Empty: ""}
	labels      = Field{Name: "labels", Empty: map[string]string(nil)}
	// quotas maps the ID of a quota to a number or to NoLimit.
	quotas = Field{Name: "quotas", Empty: map[string]string(nil), Partial: true}
)

// These are the kinds that a file can declare.
var (
	Organization = &Kind{
		Section:     "organizations",
		Noun:        "organization",
		Resource:    iam.OrganizationKind,
		HasBindings: true,
		Fields:      []Field{{Name: "title", Empty: ""}, description, labels, quotas},
		Children:    []*Kind{User, Federation, Role, Cloud, Group},
		Update:      "organization-manager.organizations.update",
	}
	User = &Kind{
		Section:  "users",
		Noun:     "user",
		IsList:   true,
		OnParent: true,
		Create:   "organization-manager.users.create",
		Delete:   "organization-manager.users.delete",
	}
	Federation = &Kind{
		Section:  "federations",
		Noun:     "federation",
		Resource: iam.FederationKind,
		Fields: []Field{
			description,
			labels,
			{Name: "issuer", Empty: ""},
			{Name: "client_ids", Empty: []string(nil)},
			{Name: "name_claim", Empty: ""},
			{Name: "groups_claim", Empty: ""},
			{Name: "trust_email", Empty: false},
			{Name: "console_client_id", Empty: ""},
			{Name: "has_console_client_secret", Empty: false},
			{Name: "create_users", Empty: false},
			{Name: "ignore_case", Empty: false},
			{Name: "max_login_age", Empty: ""},
		},
		Children: []*Kind{FederatedUser},
		Create:   "organization-manager.federations.create",
		Update:   "organization-manager.federations.update",
		Delete:   "organization-manager.federations.delete",
	}
	FederatedUser = &Kind{
		Section:  "users",
		Noun:     "federated user",
		IsList:   true,
		OnParent: true,
		Create:   "organization-manager.federations.addUserAccounts",
		Delete:   "organization-manager.federations.deleteUserAccounts",
	}
	Role = &Kind{
		Section:  "roles",
		Noun:     "role",
		OnParent: true,
		Fields:   []Field{description, {Name: "permissions", Empty: []string(nil), Required: true, AnyOrder: true}},
		Create:   "iam.roles.create",
		Update:   "iam.roles.update",
		Delete:   "iam.roles.delete",
	}
	Group = &Kind{
		Section:     "groups",
		Noun:        "group",
		Resource:    iam.GroupKind,
		HasBindings: true,
		Fields:      []Field{description, labels},
		Create:      "organization-manager.groups.create",
		Update:      "organization-manager.groups.update",
		Delete:      "organization-manager.groups.delete",
	}
	Cloud = &Kind{
		Section:     "clouds",
		Noun:        "cloud",
		Resource:    iam.CloudKind,
		HasBindings: true,
		Fields:      []Field{description, labels, quotas},
		Children:    []*Kind{Folder},
		Create:      "resource-manager.clouds.create",
		Update:      "resource-manager.clouds.update",
		Delete:      "resource-manager.clouds.delete",
	}
	Folder = &Kind{
		Section:     "folders",
		Noun:        "folder",
		Resource:    iam.FolderKind,
		HasBindings: true,
		Fields:      []Field{description, labels},
		Children:    []*Kind{Account, WorkloadFederation},
		Create:      "resource-manager.folders.create",
		Update:      "resource-manager.folders.update",
		Delete:      "resource-manager.folders.delete",
	}
	Account = &Kind{
		Section:     "service_accounts",
		Noun:        "service account",
		Resource:    iam.ServiceAccountKind,
		HasBindings: true,
		Fields:      []Field{description, labels, {Name: "expires_at", Empty: ""}},
		Create:      "iam.serviceAccounts.create",
		Update:      "iam.serviceAccounts.update",
		Delete:      "iam.serviceAccounts.delete",
	}
	WorkloadFederation = &Kind{
		Section:     "workload_federations",
		Noun:        "workload identity federation",
		Resource:    iam.WorkloadFederationKind,
		HasBindings: true,
		Fields: []Field{
			description,
			labels,
			{Name: "issuer", Empty: "", Immutable: true, Required: true},
			{Name: "jwks_url", Empty: "", Required: true},
			{Name: "audiences", Empty: []string(nil), Required: true, AnyOrder: true},
			{Name: "disabled", Empty: false},
		},
		Create: "iam.workloadIdentityFederations.create",
		Update: "iam.workloadIdentityFederations.update",
		Delete: "iam.workloadIdentityFederations.delete",
	}

	// Service, ServiceKind and ServiceRole are the kinds that make up a catalog.Service. Only operators may
	// change entries of these kinds.
	Service     = &Kind{Section: "services", Noun: "service", Children: []*Kind{ServiceKind, ServiceRole}}
	ServiceKind = &Kind{
		Section: "kinds",
		Noun:    "kind",
		Fields:  []Field{{Name: "plural", Empty: ""}, {Name: "parents", Empty: []string(nil), AnyOrder: true}, {Name: "actions", Empty: map[string]string(nil)}},
	}
	ServiceRole = &Kind{
		Section: "roles",
		Noun:    "role",
		Fields:  []Field{description, {Name: "includes", Empty: []string(nil), AnyOrder: true}, {Name: "permissions", Empty: []string(nil), AnyOrder: true}},
	}
)

// levels lists the resource kinds that can appear at the top level of a file, outermost first. A top-level
// entry is named by its full path, such as ORGANIZATION/CLOUD/NAME for a folder.
var levels = []*Kind{Organization, Cloud, Folder}

func (k *Kind) field(name string) (Field, bool) {
	for _, f := range k.Fields {
		if f.Name == name {
			return f, true
		}
	}
	return Field{}, false
}

// contains reports whether the given kind equals k or is nested in k at any depth.
func (k *Kind) contains(other *Kind) bool {
	return k == other || slices.ContainsFunc(k.Children, func(below *Kind) bool { return below.contains(other) })
}
