// Package native serves pemba's own API, pemba.v1, over gRPC and as JSON. It only converts requests,
// responses and errors. All decisions are made by package authz.
//
// This package is not part of the supported API and may change in any version.
package native

import (
	"cmp"
	"time"

	"google.golang.org/grpc/reflection"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxBareRequest limits the size of requests to the reflection and benchmark services, in bytes.
const maxBareRequest = 256 << 10

// Register adds the pemba.v1 services, their JSON endpoints and gRPC reflection to a server.
func Register(server *guard.Server, c Config) {
	b := base{service: c.Service, heartbeat: cmp.Or(c.Heartbeat, 5*time.Second), log: server.Log, tracer: server.Tracer, slow: server.SlowLog}
	cluster := &clusterServer{
		base: b, node: c.Node, raft: c.Raft, version: c.Version, backupRecord: c.BackupRecord, problems: c.Problems, diagnose: c.Diagnose,
		backups: &work.Budget{Limit: 1},
	}
	server.Register(
		guard.Service{Desc: &pembav1.PermissionService_ServiceDesc, Impl: newPermissionServer(b, server.Meter), Rules: permissionRules, Status: statusOf},
		guard.Service{Desc: &pembav1.TupleService_ServiceDesc, Impl: &tupleServer{base: b}, Rules: tupleRules, Status: statusOf},
		guard.Service{Desc: &pembav1.SchemaService_ServiceDesc, Impl: &schemaServer{base: b}, Rules: schemaRules, Status: statusOf},
		guard.Service{Desc: &pembav1.TenantService_ServiceDesc, Impl: &tenantServer{base: b}, Rules: tenantRules, Status: statusOf},
		guard.Service{Desc: &pembav1.SyncService_ServiceDesc, Impl: &syncServer{base: b}, Rules: syncRules, Status: statusOf},
		guard.Service{Desc: &pembav1.ReviewService_ServiceDesc, Impl: &reviewServer{base: b}, Rules: reviewRules, Status: statusOf},
		guard.Service{Desc: &pembav1.ClusterService_ServiceDesc, Impl: cluster, Rules: clusterRules, Status: statusOf},
		guard.Service{Desc: &pembav1.AuditService_ServiceDesc, Impl: &auditServer{base: b}, Rules: auditRules, Status: statusOf},
		guard.Service{Desc: &pembav1.CallerService_ServiceDesc, Impl: callerServer{}, Rules: callerRules},
		guard.Service{Desc: &pembav1.BenchService_ServiceDesc, Impl: newBenchServer(), Rules: benchRules, Bare: true, MaxRequestBytes: maxBareRequest},
	)
	server.Transcode(transcoding())
	server.Handle(descriptionHandler)
	reflection.Register(reflectionRegistrar{server})
}
