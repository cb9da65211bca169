// Package spicedb is the front door for SpiceDB's clients: authzed.api.v1 over gRPC and HTTP. It
// translates requests, answers and errors and decides nothing. See DESIGN.md.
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

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
)

// Config configures the front door.
type Config struct {
	Service *authz.Service
	Version string // of pemba

	// Checkpoints is the time between two checkpoints of a watch. Default 5 s.
	Checkpoints time.Duration
}

// Register adds authzed.api.v1 and its HTTP routes to a server.
func Register(to *guard.Server, c Config) {
	b := base{service: c.Service.Retrying(), version: versionOf(c.Version), log: to.Log}
	permissions, schemas := &permissionServer{base: b}, &schemaServer{base: b}
	services := []guard.Service{
		{Desc: &v1.PermissionsService_ServiceDesc, Impl: permissions, Rules: permissionRules},
		{Desc: &v1.SchemaService_ServiceDesc, Impl: schemas, Rules: schemaRules},
		{Desc: &v1.WatchService_ServiceDesc, Impl: &watchServer{base: b, checkpoints: cmp.Or(c.Checkpoints, 5*time.Second)}, Rules: watchRules},
		{Desc: &v1.ExperimentalService_ServiceDesc, Impl: &experimentalServer{permissions: permissions, schemas: schemas}, Rules: experimentalRules},
	}
	var names []string
	for _, s := range services {
		s.Status = statusOf
		to.Register(s)
		names = append(names, s.Desc.ServiceName)
	}
	registerHTTP(to, names)
}

func rule(kind guard.Kind, scopes authz.Scopes) guard.Rule {
	return guard.Rule{Kind: kind, Scopes: scopes, Tenant: guard.CallerTenant}
}

// The guard's rules for each service. Traces also need ScopeRead, which authz requires.
var (
	permissionRules = guard.Rules{
		"CheckPermission":         rule(guard.KindCheck, authz.ScopeCheck),
		"CheckBulkPermissions":    rule(guard.KindCheck, authz.ScopeCheck),
		"LookupResources":         rule(guard.KindRead, authz.ScopeCheck),
		"LookupSubjects":          rule(guard.KindRead, authz.ScopeCheck),
		"ExpandPermissionTree":    rule(guard.KindRead, authz.ScopeRead),
		"ReadRelationships":       rule(guard.KindRead, authz.ScopeRead),
		"ExportBulkRelationships": rule(guard.KindRead, authz.ScopeRead),
		"WriteRelationships":      rule(guard.KindWrite, authz.ScopeWrite),
		// It may take many commands.
		"DeleteRelationships": {Kind: guard.KindWrite, Scopes: authz.ScopeWrite, Tenant: guard.CallerTenant, TimeoutFactor: 4},
		// It keeps the tuples of a command in memory, so it takes a slot.
		"ImportBulkRelationships": rule(guard.KindRead, authz.ScopeWrite),
	}

	schemaRules = guard.Rules{
		"ReadSchema":            rule(guard.KindCheck, authz.ScopeRead),
		"ReflectSchema":         rule(guard.KindRead, authz.ScopeRead),
		"WriteSchema":           rule(guard.KindWrite, authz.ScopeSchema),
		"DiffSchema":            rule(guard.KindCheck, authz.ScopeRead),
		"ComputablePermissions": rule(guard.KindCheck, authz.ScopeRead),
		"DependentRelations":    rule(guard.KindCheck, authz.ScopeRead),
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

// base is what all services need.
type base struct {
	service *authz.Service
	version string // for versionHeader
	log     *slog.Logger
}

type permissionServer struct {
	v1.UnimplementedPermissionsServiceServer
	base
}

// Headers of the protocol. Over HTTP, they may have gatewayPrefix.
const (
	requestVersionHeader = "io.spicedb.requestversion"
	requestTraceHeader   = "io.spicedb.requestdebuginfo"
	versionHeader        = "io.spicedb.debug.version"
	gatewayPrefix        = "grpc-metadata-"
)

func hasHeader(ctx context.Context, name string) bool {
	return len(metadata.ValueFromIncomingContext(ctx, name)) > 0
}

// begin answers the headers of a request, and returns its tenant.
func (b *base) begin(ctx context.Context) (tenant string) {
	if hasHeader(ctx, requestVersionHeader) {
		_ = grpc.SetHeader(ctx, metadata.Pairs(versionHeader, b.version)) // fails only if the client is gone
	} else if hasHeader(ctx, gatewayPrefix+requestVersionHeader) {
		_ = grpc.SetHeader(ctx, metadata.Pairs(gatewayPrefix+versionHeader, b.version)) // the same
	}
	return guard.Tenant(ctx)
}

var buildIdentifier = regexp.MustCompile(`[0-9A-Za-z-]+`)

// versionOf returns the version of SpiceDB whose API this is, with pemba's as the build. zed looks
// for updates on the internet unless this is a valid semantic version with a build.
func versionOf(pemba string) string {
	return strings.Join(append([]string{"v1.56.0+pemba"}, buildIdentifier.FindAllString(pemba, -1)...), ".")
}
