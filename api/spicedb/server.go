// Package spicedb serves SpiceDB's API, authzed.api.v1, over gRPC and HTTP, so that SpiceDB's clients
// work with pemba. It only converts requests, responses and errors. All decisions are made by package
// authz. See ../DESIGN.md.
// This package is not part of the supported API and may change in any version.
package spicedb

import (
	"cmp"
	"context"
	"log/slog"
	"regexp"
	"strings"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

// Config configures the SpiceDB API.
type Config struct {
	Service *authz.Service
	// Version is pemba's version. It is reported to clients that ask for the server's version.
	Version string

	// Checkpoints is the time between two checkpoints of a watch. The default is 5 seconds.
	Checkpoints time.Duration

	// ContextLimit is the maximum size of a request's caveat context, in bytes. The default is DefaultContextLimit.
	ContextLimit int
}

// Register adds authzed.api.v1 and its HTTP routes to a server.
func Register(server *guard.Server, c Config) {
	b := base{service: c.Service, version: versionOf(c.Version), log: server.Log, contextLimit: cmp.Or(c.ContextLimit, DefaultContextLimit)}
	permissions := &permissionServer{base: b}
	schemas := &schemaServer{base: b}
	services := []guard.Service{
		{Desc: &v1.PermissionsService_ServiceDesc, Impl: permissions, Rules: permissionRules},
		{Desc: &v1.SchemaService_ServiceDesc, Impl: schemas, Rules: schemaRules},
		{Desc: &v1.WatchService_ServiceDesc, Impl: &watchServer{base: b, checkpoints: cmp.Or(c.Checkpoints, 5*time.Second)}, Rules: watchRules},
		{Desc: &v1.ExperimentalService_ServiceDesc, Impl: &experimentalServer{permissions: permissions, schemas: schemas}, Rules: experimentalRules},
	}
	var names []string
	for _, s := range services {
		s.Status = statusOf
		server.Register(s)
		names = append(names, s.Desc.ServiceName)
	}
	registerHTTP(server, names)
}

func rule(kind guard.Kind, scopes authz.Scopes) guard.Rule {
	return guard.Rule{Kind: kind, Scopes: scopes, Tenant: guard.CallerTenant}
}

// edgeRule returns the rule for a method that is served by edges as well as cluster nodes.
func edgeRule(kind guard.Kind, scopes authz.Scopes) guard.Rule {
	return guard.Rule{Kind: kind, Scopes: scopes, Tenant: guard.CallerTenant, OnEdge: true}
}

// These tables have the rule that package guard enforces for each method. A check with a debug trace
// also needs ScopeRead, which package authz enforces.
var (
	permissionRules = guard.Rules{
		"CheckPermission":         edgeRule(guard.KindCheck, authz.ScopeCheck),
		"CheckBulkPermissions":    edgeRule(guard.KindCheck, authz.ScopeCheck),
		"LookupResources":         edgeRule(guard.KindRead, authz.ScopeCheck),
		"LookupSubjects":          edgeRule(guard.KindRead, authz.ScopeCheck),
		"ExpandPermissionTree":    edgeRule(guard.KindRead, authz.ScopeRead),
		"ReadRelationships":       rule(guard.KindRead, authz.ScopeRead),
		"ExportBulkRelationships": rule(guard.KindRead, authz.ScopeRead),
		"WriteRelationships":      rule(guard.KindWrite, authz.ScopeWrite),
		// DeleteRelationships has a longer deadline, because a large deletion takes many writes.
		"DeleteRelationships": {Kind: guard.KindWrite, Scopes: authz.ScopeWrite, Tenant: guard.CallerTenant, TimeoutFactor: 4},
		// An import buffers many tuples, so it is limited like an expensive read.
		"ImportBulkRelationships": rule(guard.KindRead, authz.ScopeWrite),
	}

	schemaRules = guard.Rules{
		"ReadSchema":            edgeRule(guard.KindCheck, authz.ScopeRead),
		"ReflectSchema":         edgeRule(guard.KindRead, authz.ScopeRead),
		"WriteSchema":           rule(guard.KindWrite, authz.ScopeSchema),
		"DiffSchema":            rule(guard.KindRead, authz.ScopeRead),
		"ComputablePermissions": edgeRule(guard.KindRead, authz.ScopeRead),
		"DependentRelations":    edgeRule(guard.KindRead, authz.ScopeRead),
	}

	watchRules = guard.Rules{"Watch": rule(guard.KindLongStream, authz.ScopeWatch)}

	experimentalRules = guard.Rules{
		"BulkCheckPermission":                       permissionRules["CheckBulkPermissions"],
		"BulkExportRelationships":                   permissionRules["ExportBulkRelationships"],
		"BulkImportRelationships":                   permissionRules["ImportBulkRelationships"],
		"ExperimentalReflectSchema":                 schemaRules["ReflectSchema"],
		"ExperimentalDiffSchema":                    schemaRules["DiffSchema"],
		"ExperimentalComputablePermissions":         schemaRules["ComputablePermissions"],
		"ExperimentalDependentRelations":            schemaRules["DependentRelations"],
		"ExperimentalCountRelationships":            rule(guard.KindCheck, authz.ScopeRead),
		"ExperimentalRegisterRelationshipCounter":   rule(guard.KindWrite, authz.ScopeWrite),
		"ExperimentalUnregisterRelationshipCounter": rule(guard.KindWrite, authz.ScopeWrite),
	}
)

// base holds the dependencies that the gRPC services of this package share.
type base struct {
	service *authz.Service
	version string // the value of versionHeader
	log     *slog.Logger
	// contextLimit is Config.ContextLimit, or its default.
	contextLimit int
}

type permissionServer struct {
	v1.UnimplementedPermissionsServiceServer
	base
}

// These are the headers of SpiceDB's protocol. Over HTTP, their names may start with gatewayPrefix.
const (
	requestVersionHeader = "io.spicedb.requestversion"
	requestTraceHeader   = "io.spicedb.requestdebuginfo"
	versionHeader        = "io.spicedb.debug.version"
	gatewayPrefix        = "grpc-metadata-"
)

func hasHeader(ctx context.Context, name string) bool {
	return len(metadata.ValueFromIncomingContext(ctx, name)) > 0
}

// begin is the first step of every method. It sets the version header if the client has asked for it,
// and returns the caller's tenant.
func (b *base) begin(ctx context.Context) (tenant string) {
	// Setting a header fails only if the client is gone.
	if hasHeader(ctx, requestVersionHeader) {
		_ = grpc.SetHeader(ctx, metadata.Pairs(versionHeader, b.version))
	} else if hasHeader(ctx, gatewayPrefix+requestVersionHeader) {
		_ = grpc.SetHeader(ctx, metadata.Pairs(gatewayPrefix+versionHeader, b.version))
	}
	return guard.Tenant(ctx)
}

var buildIdentifier = regexp.MustCompile(`[0-9A-Za-z-]+`)

// versionOf returns the version to report to clients. This is the SpiceDB version whose API pemba implements,
// with pemba's own version appended as build metadata. The format matters: for any other format, SpiceDB's
// command-line tool, zed, checks the internet for updates.
func versionOf(pemba string) string {
	return strings.Join(append([]string{"v1.56.0+pemba"}, buildIdentifier.FindAllString(pemba, -1)...), ".")
}

// open returns the named tenant, configured to retry writes on the server. Clients cannot retry safely
// themselves, because SpiceDB's protocol has no request IDs.
func (b *base) open(ctx context.Context, name string) (authz.Tenant, error) {
	tenant, err := b.service.Tenant(ctx, name)
	if err != nil {
		return authz.Tenant{}, err
	}
	return tenant.Retrying(), nil
}
