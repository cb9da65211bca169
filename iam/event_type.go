package iam

import "strings"

// eventPrefix is the prefix of all audit event types. It is the same as in Yandex Cloud's API.
const eventPrefix = "yandex.cloud.audit."

// listEvents is the permission to read the events of a resource and everything below it.
const listEvents = "audit-trails.events.list"

// eventTypes maps each kind of change to Yandex Cloud's name for its audit event. Changes that
// Yandex Cloud does not offer have names in the same style. Changes of access bindings are not listed,
// because their names depend on the kind of resource. See bindingsEvent.
var eventTypes = map[string]string{
	"CreateServiceAccount":     "iam.CreateServiceAccount",
	"UpdateServiceAccount":     "iam.UpdateServiceAccount",
	"DeleteServiceAccount":     "iam.DeleteServiceAccount",
	"SuspendServiceAccount":    "iam.SuspendServiceAccount",
	"ReactivateServiceAccount": "iam.ReactivateServiceAccount",

	"CreateKey":          "iam.CreateKey",
	"UpdateKey":          "iam.UpdateKey",
	"DeleteKey":          "iam.DeleteKey",
	"CreateApiKey":       "iam.CreateApiKey",
	"UpdateApiKey":       "iam.UpdateApiKey",
	"DeleteApiKey":       "iam.DeleteApiKey",
	"CreateAccessKey":    "iam.CreateAccessKey",
	"UpdateAccessKey":    "iam.UpdateAccessKey",
	"DeleteAccessKey":    "iam.DeleteAccessKey",
	impersonationEvent:   "iam.CreateIamToken",
	ephemeralKeyEvent:    "iam.CreateEphemeralAccessKey",
	revokeTokenEvent:     "iam.RevokeIamToken",
	loginEvent:           "iam.credential.CreateRefreshTokenForSubject",
	"RevokeRefreshToken": "iam.credential.RevokeRefreshTokenForSubject",

	"CreateFederation":                "iam.CreateFederation",
	"UpdateFederation":                "iam.UpdateFederation",
	"DeleteFederation":                "iam.DeleteFederation",
	"AddFederatedUserAccounts":        "iam.AddFederatedUserAccounts",
	"DeleteFederatedUserAccounts":     "iam.DeleteFederatedUserAccounts",
	"SuspendFederatedUserAccounts":    "iam.SuspendFederatedUserAccounts",
	"ReactivateFederatedUserAccounts": "iam.ReactivateFederatedUserAccounts",
	"SetIdentityProvider":             "iam.SetIdentityProvider",
	"CreateWorkloadFederation":        "iam.workload.oidc.CreateFederation",
	"UpdateWorkloadFederation":        "iam.workload.oidc.UpdateFederation",
	"DeleteWorkloadFederation":        "iam.workload.oidc.DeleteFederation",
	"CreateFederatedCredential":       "iam.workload.CreateFederatedCredential",
	"DeleteFederatedCredential":       "iam.workload.DeleteFederatedCredential",

	"CreateCloud":  "resourcemanager.CreateCloud",
	"UpdateCloud":  "resourcemanager.UpdateCloud",
	"DeleteCloud":  "resourcemanager.DeleteCloud",
	"CreateFolder": "resourcemanager.CreateFolder",
	"UpdateFolder": "resourcemanager.UpdateFolder",
	"DeleteFolder": "resourcemanager.DeleteFolder",

	"CreateOrganization": "organizationmanager.CreateOrganization",
	"UpdateOrganization": "organizationmanager.UpdateOrganization",
	"DeleteOrganization": "organizationmanager.DeleteOrganization",
	"AddUser":            "organizationmanager.CreateMembership",
	"DeleteMembership":   "organizationmanager.DeleteMembership",
	"CreateGroup":        "organizationmanager.CreateGroup",
	"UpdateGroup":        "organizationmanager.UpdateGroup",
	"DeleteGroup":        "organizationmanager.DeleteGroup",
	"UpdateGroupMembers": "organizationmanager.UpdateGroupMembers",

	"CreateGroupMapping":      "organizationmanager.CreateGroupMapping",
	"UpdateGroupMapping":      "organizationmanager.UpdateGroupMapping",
	"DeleteGroupMapping":      "organizationmanager.DeleteGroupMapping",
	"UpdateGroupMappingItems": "organizationmanager.UpdateGroupMappingItems",

	"CreateRole":         "iam.CreateRole",
	"UpdateRole":         "iam.UpdateRole",
	"DeleteRole":         "iam.DeleteRole",
	"RegisterResource":   "iam.RegisterResource",
	"UpdateResource":     "iam.UpdateResource",
	"MoveResource":       "iam.MoveResource",
	"UnregisterResource": "iam.UnregisterResource",
	"AddRegistrar":       "iam.AddRegistrar",
	"SetAccountScopes":   "iam.SetAccountScopes",
	"RemoveRegistrar":    "iam.RemoveRegistrar",
	"SetService":         "iam.SetService",
	updateCatalogEvent:   "iam.UpdateCatalog",

	"SetQuotaLimit":        "quotamanager.SetQuotaLimit",
	initializeEvent:        "iam.Initialize",
	"RotateSigningKey":     "iam.RotateSigningKey",
	createSigningKeyEvent:  "iam.CreateSigningKey",
	deleteSigningKeysEvent: "iam.DeleteSigningKeys",
	createDataKeyEvent:     "iam.CreateDataKey",
	replaceMasterKeyEvent:  "iam.ReplaceMasterKey",
	abandonMasterKeyEvent:  "iam.AbandonMasterKey",
	gapEvent:               "iam.LostEvents",
}

// Type returns the type of the event in Yandex Cloud's form, such as
// "yandex.cloud.audit.iam.CreateServiceAccount".
func (e *Event) Type() string {
	if name, ok := eventTypes[e.Kind]; ok {
		return eventPrefix + name
	}
	if verb, ok := strings.CutSuffix(e.Kind, "AccessBindings"); ok && len(e.Path) > 0 {
		return eventPrefix + bindingsEvent(verb, e.Path[0].Kind)
	}
	return eventPrefix + eventOfMethod(e.Method)
}

// bindingsEvent returns the event name for a change of access bindings. For example, "Set" and
// "resource-manager.folder" give "resourcemanager.SetFolderAccessBindings".
func bindingsEvent(verb, kind string) string {
	if kind == WorkloadFederationKind {
		kind = "iam.workload.oidc.federation"
	}
	nounStart := strings.LastIndexByte(kind, '.') + 1
	service, noun := kind[:nounStart], kind[nounStart:]
	return strings.ReplaceAll(service, "-", "") + verb + strings.ToUpper(noun[:1]) + noun[1:] + "AccessBindings"
}

// eventOfMethod derives an event name from an API method. It is used for rejected calls that have no entry in
// eventTypes. For example, "/yandex.cloud.resourcemanager.v1.FolderService/ListOperations" becomes
// "resourcemanager.ListFolderOperations".
func eventOfMethod(method string) string {
	service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	service, isVendorAPI := strings.CutPrefix(service, "yandex.cloud.")
	if !isVendorAPI {
		return "iam." + name
	}
	nounStart := strings.LastIndexByte(service, '.') + 1
	noun := strings.TrimSuffix(service[nounStart:], "Service")
	// The verb is the first word of the method's name. It ends at the next capital letter.
	verbEnd := 1
	for verbEnd < len(name) && name[verbEnd] >= 'a' {
		verbEnd++
	}
	return strings.Replace(service[:nounStart], ".v1.", ".", 1) + name[:verbEnd] + noun + name[verbEnd:]
}
