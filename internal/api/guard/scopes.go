package guard

import "github.com/pemba-authz/pemba/internal/authz"

// scopes lists the scopes that callers need for each method, all of them. 0 = every caller may call
// it. A method without a row is refused. Services and handlers that are SelfAuthenticating have no
// rows.
var scopes = map[string]authz.Scopes{
	"pemba.v1.PermissionService/Check":           authz.ScopeCheck,
	"pemba.v1.PermissionService/BatchCheck":      authz.ScopeCheck,
	"pemba.v1.PermissionService/StreamCheck":     authz.ScopeCheck,
	"pemba.v1.PermissionService/ListObjects":     authz.ScopeCheck,
	"pemba.v1.PermissionService/ListSubjects":    authz.ScopeCheck,
	"pemba.v1.PermissionService/ListPermissions": authz.ScopeCheck,
	"pemba.v1.PermissionService/Expand":          authz.ScopeRead,
	"pemba.v1.PermissionService/Explain":         authz.ScopeRead,

	"pemba.v1.TupleService/Read":           authz.ScopeRead,
	"pemba.v1.TupleService/Export":         authz.ScopeRead,
	"pemba.v1.TupleService/Watch":          authz.ScopeWatch,
	"pemba.v1.TupleService/Copy":           authz.ScopeRead | authz.ScopeWatch,
	"pemba.v1.TupleService/Write":          authz.ScopeWrite,
	"pemba.v1.TupleService/DeleteMatching": authz.ScopeWrite,
	"pemba.v1.TupleService/OrderUpdates":   authz.ScopeWrite,
	"pemba.v1.TupleService/ReadChanges":    authz.ScopeRead,
	"pemba.v1.TupleService/Import":         authz.ScopeWrite,

	"pemba.v1.SchemaService/ReadSchema":     authz.ScopeRead,
	"pemba.v1.SchemaService/DescribeSchema": authz.ScopeRead,
	"pemba.v1.SchemaService/DiffSchema":     authz.ScopeRead,
	"pemba.v1.SchemaService/SchemaHistory":  authz.ScopeRead,
	"pemba.v1.SchemaService/WriteSchema":    authz.ScopeSchema,

	"pemba.v1.TenantService/ListTenants":    authz.ScopeRead, // readers must not need the right to delete
	"pemba.v1.TenantService/CreateTenant":   authz.ScopeTenant,
	"pemba.v1.TenantService/GetTenantLimit": authz.ScopeRead,
	"pemba.v1.TenantService/SetTenantLimit": authz.ScopeCluster,
	"pemba.v1.TenantService/DeleteTenant":   authz.ScopeTenant,
	"pemba.v1.TenantService/BeginRestore":   authz.ScopeTenant | authz.ScopeSchema | authz.ScopeWrite,
	"pemba.v1.TenantService/FinishRestore":  authz.ScopeTenant | authz.ScopeSchema | authz.ScopeWrite,
	"pemba.v1.TenantService/DiffTenants":    authz.ScopeRead,

	"pemba.v1.ClusterService/Status":             authz.ScopeCluster,
	"pemba.v1.ClusterService/AddNode":            authz.ScopeCluster,
	"pemba.v1.ClusterService/RemoveNode":         authz.ScopeCluster,
	"pemba.v1.ClusterService/PromoteNode":        authz.ScopeCluster,
	"pemba.v1.ClusterService/DemoteNode":         authz.ScopeCluster,
	"pemba.v1.ClusterService/TransferLeadership": authz.ScopeCluster,
	"pemba.v1.ClusterService/Backup":             authz.ScopeBackup,
	"pemba.v1.ClusterService/HoldLevel":          authz.ScopeCluster,

	"pemba.v1.AuditService/ReadAuditTrail": authz.ScopeAudit,
	"pemba.v1.CallerService/WhoAmI":        0,

	// The services of a cloud ask these about the callers that they have themselves.
	"pemba.iam.v1.AccessService/Authenticate":  authz.ScopeCheck,
	"pemba.iam.v1.AccessService/Authorize":     authz.ScopeCheck,
	"pemba.iam.v1.AccessService/BulkAuthorize": authz.ScopeCheck,
	"pemba.iam.v1.SetupService/Initialize":     authz.ScopeCluster, // makes the first owner of everything

	// These return no data.
	"pemba.v1.BenchService/Echo":                                    0,
	"pemba.v1.BenchService/BatchEcho":                               0,
	"pemba.v1.BenchService/StreamEcho":                              0,
	"grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      0,
	"grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": 0,
}

// isMethod reports whether a key can allow a method.
func isMethod(name string) bool {
	_, ok := scopes[name]
	return ok
}

// permit returns an error if a client may not call a method. The method's scopes are need, and
// known says that it has a row.
func (c *Client) permit(method string, need authz.Scopes, known bool) error {
	if !known {
		return &authz.Error{Code: authz.PermissionDenied, Reason: "NO_SCOPE", Message: "no key allows " + method + ", because it has no scope",
			Fix: "this is an error in the server; please report it"}
	}
	return c.Rights.Require(need, method)
}
