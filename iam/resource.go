package iam

import (
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// Kinds of resources that this package creates. The role catalog defines all other kinds.
const (
	OrganizationKind   = "organization-manager.organization"
	CloudKind          = "resource-manager.cloud"
	FolderKind         = "resource-manager.folder"
	ServiceAccountKind = "iam.serviceAccount"
	KeyKind            = "iam.key"
	APIKeyKind         = "iam.apiKey"
	AccessKeyKind      = "iam.accessKey"
	GroupKind          = "organization-manager.group"
	RoleKind           = "iam.role" // custom roles
	FederationKind     = "organization-manager.federation"

	WorkloadFederationKind  = "iam.workloadIdentityFederation"
	FederatedCredentialKind = "iam.federatedCredential"
)

// Prefixes of generated IDs. The prefixes of credentials are in credential.go.
const (
	organizationIDPrefix       = "bpf" // organizations and their federations
	containerIDPrefix          = "b1g" // clouds and folders
	iamIDPrefix                = "aje" // service accounts, users, groups and operations
	tokenIDPrefix              = "ajt"
	workloadFederationIDPrefix = "ajo"
)

// Names of the types and relations in the schema that package catalog generates.
const (
	resourceType   = "iam.resource"
	parentRelation = "parent"
	userRelation   = "user"
	rolePrefix     = "r."

	groupType      = "iam.group"
	memberRelation = "member"

	operationType = "iam.operation"
	onRelation    = "on"

	expiryType    = "iam.expiry"
	holdsRelation = "holds"
	recordType    = "iam.record"
)

// Resource identifies something on which roles can be granted, such as a folder.
type Resource struct {
	Kind string `json:"kind"`
	ID   string `json:"id"`
}

// String returns KIND/ID.
func (r Resource) String() string { return r.Kind + "/" + r.ID }

// ParseResource parses a resource of the form KIND/ID.
func ParseResource(text string) (Resource, error) {
	kind, id, ok := strings.Cut(text, "/")
	if !ok || kind == "" || id == "" {
		return Resource{}, invalid("resource", text, "expected KIND/ID", "use for example resource-manager.folder/ID")
	}
	return Resource{kind, id}, nil
}

func (r Resource) object() tuple.Object { return tuple.Object{Type: resourceType, ID: r.String()} }

// parentTuple returns the tuple that makes another resource the parent of r.
func (r Resource) parentTuple(parent Resource) tuple.Tuple {
	o := parent.object()
	return tuple.Tuple{Object: r.object(), Relation: parentRelation, Subject: tuple.Subject{Type: o.Type, ID: o.ID}}
}

// resourceOf converts a tuple's object ID or subject ID back to a Resource.
func resourceOf(id string) Resource {
	kind, rest, _ := strings.Cut(id, "/")
	return Resource{kind, rest}
}

func (r Resource) subject() tuple.Subject { return tuple.Subject{Type: resourceType, ID: r.String()} }
