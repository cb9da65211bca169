package iam

import (
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// Kinds that this package creates. The catalogue defines all others.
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

// Names in the schema. See internal/iam/catalogue.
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

// Resource is an object of access control.
type Resource struct {
	Kind string `json:"kind"`
	ID   string `json:"id"`
}

// String returns KIND/ID.
func (r Resource) String() string { return r.Kind + "/" + r.ID }

// ParseResource reads KIND/ID.
func ParseResource(text string) (Resource, error) {
	kind, id, ok := strings.Cut(text, "/")
	if !ok || kind == "" || id == "" {
		return Resource{}, invalid("resource", text, "expected KIND/ID", "use for example resource-manager.folder/ID")
	}
	return Resource{kind, id}, nil
}

func (r Resource) object() tuple.Object { return tuple.Object{Type: resourceType, ID: r.String()} }

// below returns the tuple that makes another resource the parent of r.
func (r Resource) below(parent Resource) tuple.Tuple {
	o := parent.object()
	return tuple.Tuple{Object: r.object(), Relation: parentRelation, Subject: tuple.Subject{Type: o.Type, ID: o.ID}}
}

// resourceOf is the inverse of object.
func resourceOf(id string) Resource {
	kind, rest, _ := strings.Cut(id, "/")
	return Resource{kind, rest}
}

func (r Resource) subject() tuple.Subject { return tuple.Subject{Type: resourceType, ID: r.String()} }
