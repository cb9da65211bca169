package strictjson

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// mayBeEmpty lists, by message, the string fields of requests that are not selectors. A field belongs here only
// if an empty value is rejected elsewhere, or is a documented default that clients send on purpose.
var mayBeEmpty = map[protoreflect.Name]string{
	"Allowed":                   "permission context_json",
	"BatchCheckItem":            "permission context_json",
	"BatchCheckRequest":         "contextual_relations",
	"Caveat":                    "name context_json",
	"CheckRequest":              "permission context_json contextual_relations",
	"ColumnValues":              "column ids",
	"Consistency":               "at_least exactly",
	"Constraints":               "single_relations invariants acyclic_relations",
	"CreateTenantRequest":       "name openfga_store_name",
	"DeleteMatchingRequest":     "metadata_json",
	"DeleteTenantRequest":       "name",
	"DemoteNodeRequest":         "node_id",
	"DiffChecksRequest":         "schema",
	"DiffSchemaRequest":         "schema private_permission",
	"ExpandRequest":             "permission context_json",
	"ExplainRequest":            "openfga_model_id",
	"ExportRequest":             "cursor",
	"GetRowFilterRequest":       "type permission context_json contextual_relations columns",
	"ImportStart":               "import_id",
	"ListObjectsRequest":        "type permission context_json cursor contextual_relations",
	"ListPermissionsRequest":    "context_json contextual_relations",
	"ListSubjectsRequest":       "permission subject_type subject_relation context_json cursor",
	"ListTenantsRequest":        "page_token",
	"Object":                    "type id",
	"OffboardRequest":           "plan_id",
	"OrderUpdatesRequest":       "schema",
	"Precondition":              "schema_unchanged_since updates_unchanged_since",
	"PreviewWriteRequest":       "private_permission",
	"PromoteNodeRequest":        "node_id",
	"ReadRequest":               "cursor",
	"RegisterSyncRequest":       "name shapes source",
	"RelationUnchanged":         "relation since",
	"ReleaseSyncRequest":        "name",
	"RemoveNodeRequest":         "node_id",
	"RemoveSyncRequest":         "name",
	"ReportSyncRequest":         "faults",
	"ResumeSyncRequest":         "name",
	"ReviewRequest":             "permission removable_relations",
	"Subject":                   "type id relation",
	"SyncFence":                 "name registration_id",
	"SyncQuery":                 "shape",
	"TransferLeadershipRequest": "node_id",
	"Tuple":                     "relation",
	"ValidateSchemaRequest":     "schema",
	"WriteRequest":              "request_id metadata_json",
	"WriteSchemaRequest":        "schema",
}

func TestSelectors_EveryStringFieldIsClassified(t *testing.T) {
	unused := map[string]bool{}
	for message, fields := range mayBeEmpty {
		for field := range strings.FieldsSeq(fields) {
			unused[string(message)+"."+field] = true
		}
	}
	for _, f := range requestFields() {
		if f.Kind() != protoreflect.StringKind || f.ParentFile().Package() != "pemba.v1" {
			continue
		}
		message := f.ContainingMessage().Name()
		delete(unused, string(message)+"."+f.TextName())
		if !isSelector(f) && !slices.Contains(strings.Fields(mayBeEmpty[message]), f.TextName()) {
			t.Errorf("%s.%s: add it to selectors if an empty value would select more data, and otherwise to mayBeEmpty", message, f.Name())
		}
	}
	for name := range unused {
		t.Errorf("%s is in mayBeEmpty, but no request has it", name)
	}
}
