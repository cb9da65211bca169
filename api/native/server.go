// Package native serves pemba's own APIs, pemba.v1 and pemba.internalapi.v1, over gRPC and as JSON. It only converts
// requests, responses and errors. All decisions are made by package authz.
// This package is not part of the supported API and may change in any version.
package native

import (
	"cmp"
	"log/slog"
	"time"

	"google.golang.org/grpc/reflection"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxBareRequest limits the size of requests to the reflection and echo services, in bytes.
const maxBareRequest = 256 << 10

// Register adds the services of both APIs, their JSON endpoints and gRPC reflection to a server.
func Register(server *guard.Server, c Config) {
	b := base{service: c.Service, heartbeat: cmp.Or(c.Heartbeat, 5*time.Second), log: server.Log}
	cluster := &clusterServer{
		base:         b,
		node:         c.Node,
		raft:         c.Raft,
		version:      c.Version,
		backupRecord: c.BackupRecord,
		problems:     c.Problems,
		backups:      &work.Budget{Limit: 1},
	}
	nodeInfo := &nodeInfoServer{node: c.Node, raft: c.Raft, diagnose: c.Diagnose}

	server.Register(
		guard.Service{Desc: &pembav1.PermissionService_ServiceDesc, Impl: newPermissionServer(b, server), Rules: permissionRules, Status: statusOf},
		guard.Service{Desc: &pembav1.TupleService_ServiceDesc, Impl: &tupleServer{base: b}, Rules: tupleRules, Status: statusOf},
		guard.Service{Desc: &pembav1.SchemaService_ServiceDesc, Impl: &schemaServer{base: b}, Rules: schemaRules, Status: statusOf},
		guard.Service{Desc: &pembav1.TenantService_ServiceDesc, Impl: &tenantServer{base: b}, Rules: tenantRules, Status: statusOf},
		guard.Service{Desc: &pembav1.SyncService_ServiceDesc, Impl: &syncServer{base: b}, Rules: syncRules, Status: statusOf},
		guard.Service{Desc: &pembav1.ReviewService_ServiceDesc, Impl: &reviewServer{base: b}, Rules: reviewRules, Status: statusOf},
		guard.Service{Desc: &pembav1.ClusterService_ServiceDesc, Impl: cluster, Rules: clusterRules, Status: statusOf},
		guard.Service{Desc: &pembav1.AuditService_ServiceDesc, Impl: &auditServer{base: b}, Rules: auditRules, Status: statusOf},
		guard.Service{Desc: &pembav1.CallerService_ServiceDesc, Impl: callerServer{}, Rules: callerRules},

		guard.Service{Desc: &internalpb.ReplicationService_ServiceDesc, Impl: &replicationServer{base: b}, Rules: replicationRules, Status: statusOf},
		guard.Service{Desc: &internalpb.ConsoleService_ServiceDesc, Impl: &consoleServer{base: b}, Rules: consoleRules, Status: statusOf},
		guard.Service{Desc: &internalpb.NodeInfoService_ServiceDesc, Impl: nodeInfo, Rules: nodeInfoRules, Status: statusOf},
		guard.Service{Desc: &internalpb.MigrationService_ServiceDesc, Impl: &migrationServer{base: b}, Rules: migrationRules, Status: statusOf},
		guard.Service{Desc: &internalpb.EchoService_ServiceDesc, Impl: newEchoServer(), Rules: echoRules, Bare: true, MaxRequestBytes: maxBareRequest},
	)

	server.Transcode(transcoding())
	server.Handle(descriptionHandler)
	reflection.Register(reflectionRegistrar{server})
}

// base holds the dependencies that the gRPC services of this package share.
type base struct {
	service *authz.Service
	// heartbeat is how long a watch or audit stream may be idle before it sends a message with just its
	// current position.
	heartbeat time.Duration
	// log receives the details of internal errors, which clients must not see.
	log *slog.Logger
}

// consistencyOf converts a request's consistency requirement. The default is authz.Any.
func consistencyOf(c *pembav1.Consistency) (authz.Consistency, error) {
	switch mode := c.GetMode().(type) {
	case *pembav1.Consistency_AtLeast:
		return withToken(authz.AtLeast, "consistency.at_least", mode.AtLeast)
	case *pembav1.Consistency_Exactly:
		return withToken(authz.Exactly, "consistency.exactly", mode.Exactly)
	case *pembav1.Consistency_Latest:
		return authz.Consistency{Mode: authz.Latest}, nil
	}
	if len(c.ProtoReflect().GetUnknown()) > 0 {
		// The client asks for a mode that this version does not know. Falling back to the weakest
		// mode could return staler data than the client accepts.
		return authz.Consistency{}, invalid("consistency", "", "use any, at_least, exactly or latest")
	}
	return authz.Consistency{Mode: authz.Any}, nil
}

// withToken returns a consistency with the given mode, after checking its token with tokenOf.
func withToken(mode authz.ConsistencyMode, field, token string) (authz.Consistency, error) {
	token, err := tokenOf(field, token)
	return authz.Consistency{Mode: mode, Token: token}, err
}

// tokenOf checks that a consistency token is neither empty nor too long, and returns it. Errors name the
// given field. The token is parsed later, by authz.Service.
func tokenOf(field, token string) (string, error) {
	if token == "" {
		return "", missing(field, "send the token of a write or of another response")
	}
	if len(token) > maxTokenBytes {
		return "", tooLong(field, len(token), maxTokenBytes)
	}
	return token, nil
}
