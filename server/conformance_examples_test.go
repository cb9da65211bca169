package server

// examples are requests, as JSON by SERVICE/METHOD, for methods that everyField does not satisfy. They
// must be valid enough to reach the tenant, and write requests must change it. The tenant has the
// schema of createTenant, and for writes the tuple of everyField.
var examples = map[string]string{
	"authzed.api.v1.PermissionsService/ReadRelationships":        `{"relationshipFilter": {"resourceType": "doc"}}`,
	"authzed.api.v1.PermissionsService/WriteRelationships":       `{"updates": [{"operation": "OPERATION_CREATE", "relationship": ` + spiceTuple + `}]}`,
	"authzed.api.v1.PermissionsService/DeleteRelationships":      `{"relationshipFilter": {"resourceType": "doc"}}`,
	"authzed.api.v1.PermissionsService/ImportBulkRelationships":  `{"relationships": [` + spiceTuple + `]}`,
	"authzed.api.v1.ExperimentalService/BulkImportRelationships": `{"relationships": [` + spiceTuple + `]}`,
	"authzed.api.v1.SchemaService/WriteSchema":                   `{"schema": "definition user {}\ndefinition doc { relation viewer: user | user:*; }"}`,
	"authzed.api.v1.WatchService/Watch":                          `{"optionalUpdateKinds": ["WATCH_KIND_INCLUDE_CHECKPOINTS"]}`,

	"authzen.v1.AuthZenService/Evaluations": `{"evaluations": [{"subject": {"type": "user", "id": ` +
		`"ann"}, "action": {"name": "viewer"}, "resource": {"type": "doc", "id": "a"}}]}`,
}

const spiceTuple = `{"resource": {"objectType": "doc", "objectId": "b"}, "relation": ` +
	`"viewer", "subject": {"object": {"objectType": "user", "objectId": "ann"}}}`
