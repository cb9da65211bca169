package main

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// serviceFiles lists the files with the services of pemba.v1.
var serviceFiles = []protoreflect.FileDescriptor{
	pb.File_pemba_v1_audit_service_proto, pb.File_pemba_v1_caller_service_proto, pb.File_pemba_v1_cluster_service_proto,
	pb.File_pemba_v1_permission_proto, pb.File_pemba_v1_review_service_proto, pb.File_pemba_v1_schema_service_proto,
	pb.File_pemba_v1_sync_service_proto, pb.File_pemba_v1_tenant_service_proto, pb.File_pemba_v1_tuple_service_proto,
}

// readOnlyMethods lists each service's read-only methods. The clients retry only these methods, so it is safe
// to omit one.
var readOnlyMethods = map[protoreflect.Name][]protoreflect.Name{
	"AuditService":      {"ReadAuditTrail"},
	"CallerService":     {"WhoAmI"},
	"ClusterService":    {"Backup", "GetStatus"},
	"PermissionService": {"BatchCheck", "Check", "Expand", "Explain", "ListObjects", "ListPermissions", "ListSubjects", "GetRowFilter"},
	"ReviewService":     {"PreviewOffboarding", "Review"},
	"SchemaService":     {"DescribeSchema", "DiffChecks", "DiffSchema", "ReadSchema", "ListSchemaVersions", "ValidateSchema"},
	"SyncService":       {"ListSyncs"},
	"TenantService":     {"GetTenantQuota", "ListTenants"},
	"TupleService":      {"Export", "OrderUpdates", "PreviewWrite", "Read", "ReadChanges", "Watch"},
}

// A method is one row of the generated method table. The clients use the table to call methods by name. See
// typeScriptTable in main.go for the columns.
type method struct {
	name                       string
	response                   protoreflect.MessageDescriptor
	onlyReads, streams         bool
	tenant, consistency, token string
}

// methods returns all methods that take a single request. It omits client-streaming methods, which require
// gRPC.
func methods() []method {
	var all []method
	for _, file := range serviceFiles {
		service := file.Services().Get(0)
		for i := range service.Methods().Len() {
			if m := service.Methods().Get(i); !m.IsStreamingClient() {
				all = append(all, describe(service.Name(), m))
			}
		}
	}
	return all
}

// tokenField is the JSON name of the consistency token in responses. It is looked up rather than hard-coded,
// because an outdated name would silently turn off read-your-writes in the clients.
var tokenField = (&pb.WriteResponse{}).ProtoReflect().Descriptor().Fields().ByName("consistency_token").JSONName()

func describe(service protoreflect.Name, d protoreflect.MethodDescriptor) method {
	m := method{
		name:      string(service + "/" + d.Name()),
		response:  d.Output(),
		onlyReads: slices.Contains(readOnlyMethods[service], d.Name()),
		streams:   d.IsStreamingServer(),
	}
	// Do not fill in a default tenant for the audit trail. There the tenant is a filter, so a default would
	// hide records.
	if service != "AuditService" {
		m.tenant = firstPath(d.Input(), "tenant", "check.tenant")
	}
	if m.onlyReads {
		m.consistency = firstPath(d.Input(), "consistency", "check.consistency")
	} else if m.tenant != "" {
		m.token = firstPath(d.Output(), tokenField)
	}
	return m
}

// firstPath returns the first of the paths that leads to a field of m, or "" if none does.
func firstPath(m protoreflect.MessageDescriptor, paths ...string) string {
	for _, path := range paths {
		if hasPath(m, path) {
			return path
		}
	}
	return ""
}

func hasPath(m protoreflect.MessageDescriptor, path string) bool {
	name, rest, isNested := strings.Cut(path, ".")
	field := m.Fields().ByJSONName(name)
	if field == nil || !isNested {
		return field != nil
	}
	return field.Message() != nil && hasPath(field.Message(), rest)
}
