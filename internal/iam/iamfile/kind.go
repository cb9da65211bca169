package iamfile

import (
	"slices"

	"github.com/pemba-authz/pemba/internal/iam"
)

// Kind is a kind of things that a file can declare.
type Kind struct {
	Section string // key of the mapping or list that declares them
	Noun    string
	Fields  []Field
	Below   []*Kind // what they contain, in the order in which it is created
	IsList  bool    // they have only names

	// Resource is the kind of resource that they are for the API, "" = they are none. Access
	// bindings can be granted on it if Binds is set.
	Resource string
	Binds    bool

	// Permissions that changes need. Create is checked on the parent, and the others too if
	// OnParent is set.
	Create, Update, Delete string
	OnParent               bool
}

// Field is a field of a kind. Its type is that of Empty: string, bool, []string or
// map[string]string.
type Field struct {
	Name     string
	Empty    any
	Fixed    bool // it cannot change
	Needed   bool // it must be set
	AnyOrder bool // of a list: only its items count
	Partial  bool // of a mapping: what a file does not list stays
}

var (
	description = Field{Name: "description", Empty: ""}
	labels      = Field{Name: "labels", Empty: map[string]string(nil)}
	quotas      = Field{Name: "quotas", Empty: map[string]string(nil), Partial: true} // limits, NoLimit = none
)

// The kinds of things in a file.
var (
	Organization = &Kind{
		Section: "organizations", Noun: "organization", Resource: iam.OrganizationKind, Binds: true,
		Fields: []Field{{Name: "title", Empty: ""}, description, labels, quotas},
		Below:  []*Kind{User, Federation, Role, Cloud, Group},
		Update: "organization-manager.organizations.update",
	}
	User = &Kind{
		Section: "users", Noun: "user", IsList: true, OnParent: true,
		Create: "organization-manager.users.create", Delete: "organization-manager.users.delete",
	}
	Federation = &Kind{
		Section: "federations", Noun: "federation", Resource: iam.FederationKind,
		Fields: []Field{
			description, labels, {Name: "issuer", Empty: ""}, {Name: "client_ids", Empty: []string(nil)}, {Name: "name_claim", Empty: ""},
			{Name: "groups_claim", Empty: ""}, {Name: "trust_email", Empty: false},
			{Name: "console_client_id", Empty: ""}, {Name: "console_client_secret", Empty: false}, // whether there is one
			{Name: "create_users", Empty: false}, {Name: "ignore_case", Empty: false}, {Name: "max_login_age", Empty: ""},
		},
		Below:  []*Kind{FederatedUser},
		Create: "organization-manager.federations.create", Update: "organization-manager.federations.update", Delete: "organization-manager.federations.delete",
	}
	FederatedUser = &Kind{
		Section: "users", Noun: "federated user", IsList: true, OnParent: true,
		Create: "organization-manager.federations.addUserAccounts", Delete: "organization-manager.federations.deleteUserAccounts",
	}
	Role = &Kind{
		Section: "roles", Noun: "role", OnParent: true,
		Fields: []Field{description, {Name: "permissions", Empty: []string(nil), Needed: true, AnyOrder: true}},
		Create: "iam.roles.create", Update: "iam.roles.update", Delete: "iam.roles.delete",
	}
	Group = &Kind{
		Section: "groups", Noun: "group", Resource: iam.GroupKind, Binds: true,
		Fields: []Field{description, labels},
		Create: "organization-manager.groups.create", Update: "organization-manager.groups.update", Delete: "organization-manager.groups.delete",
	}
	Cloud = &Kind{
		Section: "clouds", Noun: "cloud", Resource: iam.CloudKind, Binds: true,
		Fields: []Field{description, labels, quotas},
		Below:  []*Kind{Folder},
		Create: "resource-manager.clouds.create", Update: "resource-manager.clouds.update", Delete: "resource-manager.clouds.delete",
	}
	Folder = &Kind{
		Section: "folders", Noun: "folder", Resource: iam.FolderKind, Binds: true,
		Fields: []Field{description, labels},
		Below:  []*Kind{Account, WorkloadFederation},
		Create: "resource-manager.folders.create", Update: "resource-manager.folders.update", Delete: "resource-manager.folders.delete",
	}
	Account = &Kind{
		Section: "service_accounts", Noun: "service account", Resource: iam.ServiceAccountKind, Binds: true,
		Fields: []Field{description, labels, {Name: "expires_at", Empty: ""}},
		Create: "iam.serviceAccounts.create", Update: "iam.serviceAccounts.update", Delete: "iam.serviceAccounts.delete",
	}
	WorkloadFederation = &Kind{
		Section: "workload_federations", Noun: "workload identity federation", Resource: iam.WorkloadFederationKind, Binds: true,
		Fields: []Field{
			description, labels, {Name: "issuer", Empty: "", Fixed: true, Needed: true}, {Name: "jwks_url", Empty: "", Needed: true},
			{Name: "audiences", Empty: []string(nil), Needed: true, AnyOrder: true}, {Name: "disabled", Empty: false},
		},
		Create: "iam.workloadIdentityFederations.create", Update: "iam.workloadIdentityFederations.update", Delete: "iam.workloadIdentityFederations.delete",
	}
)

// levels are the kinds that a file can declare at its top, by their paths.
var levels = []*Kind{Organization, Cloud, Folder}

func (k *Kind) field(name string) (Field, bool) {
	for _, f := range k.Fields {
		if f.Name == name {
			return f, true
		}
	}
	return Field{}, false
}

// contains reports whether things of the kind are or contain those of another one.
func (k *Kind) contains(other *Kind) bool {
	return k == other || slices.ContainsFunc(k.Below, func(below *Kind) bool { return below.contains(other) })
}
