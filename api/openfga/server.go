// Package openfga serves OpenFGA's API, openfga.v1, over gRPC and HTTP. An OpenFGA store is a pemba
// tenant, and an authorization model is a schema. The package only converts requests, responses and
// errors. All decisions are made by package authz. See ../DESIGN.md.
// This package is not part of the supported API and may change in any version.
package openfga

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

// Config configures the API.
type Config struct {
	Service *authz.Service
	// ListLimit is the maximum number of results of ListObjects and ListUsers. The default is
	// DefaultListLimit.
	ListLimit int
	// BatchLimit limits both the number of tuples in a write and the number of checks in a batch. The default
	// is DefaultBatchLimit.
	BatchLimit int
	// ChangesLimit is the largest page size of ReadChanges. The default is DefaultChangesLimit.
	ChangesLimit int
}

// These are the defaults of the limits in Config.
const (
	DefaultListLimit    = 1000
	DefaultBatchLimit   = 1000
	DefaultChangesLimit = 100
)

// MaxItems is the highest allowed value of Config.BatchLimit and Config.ChangesLimit. A write with more
// tuples could not be applied atomically.
const MaxItems = 10_000

// These are the limits on requests.
const (
	defaultPageSize = 50
	maxRequestBytes = 4 << 20
	// maxModelRequestBytes limits WriteAuthorizationModel requests. It exceeds the general limit because a
	// model is several times as large in JSON as in protobuf.
	maxModelRequestBytes = 16 << 20
)

const (
	// ModelHeader is the response header that carries the ID of the model that was used for the request.
	ModelHeader = "openfga-authorization-model-id"
	// truncatedHeader is the response header that marks a list as cut off at Config.ListLimit.
	truncatedHeader = "pemba-truncated"
)

func storeRule(kind guard.Kind, scope authz.Scopes) guard.Rule {
	return guard.Rule{Kind: kind, Scopes: scope, Tenant: "store_id"}
}

// edgeRule returns the rule for a method that is served by edges as well as cluster nodes.
func edgeRule(kind guard.Kind, scope authz.Scopes) guard.Rule {
	return guard.Rule{Kind: kind, Scopes: scope, Tenant: "store_id", OnEdge: true}
}

var rules = guard.Rules{
	"Check":                   edgeRule(guard.KindCheck, authz.ScopeCheck),
	"BatchCheck":              edgeRule(guard.KindCheck, authz.ScopeCheck),
	"ListObjects":             edgeRule(guard.KindRead, authz.ScopeCheck),
	"StreamedListObjects":     edgeRule(guard.KindRead, authz.ScopeCheck),
	"ListUsers":               edgeRule(guard.KindRead, authz.ScopeCheck),
	"Read":                    storeRule(guard.KindRead, authz.ScopeRead),
	"Expand":                  edgeRule(guard.KindRead, authz.ScopeRead),
	"GetStore":                edgeRule(guard.KindCheck, authz.ScopeRead),
	"ListStores":              {Kind: guard.KindRead, Scopes: authz.ScopeRead},
	"ReadAuthorizationModel":  edgeRule(guard.KindRead, authz.ScopeRead),
	"ReadAuthorizationModels": edgeRule(guard.KindRead, authz.ScopeRead),
	"ReadAssertions":          storeRule(guard.KindRead, authz.ScopeRead),
	"Write":                   storeRule(guard.KindWrite, authz.ScopeWrite),
	"ReadChanges":             storeRule(guard.KindRead, authz.ScopeWatch),
	"WriteAuthorizationModel": {Kind: guard.KindWrite, Scopes: authz.ScopeSchema, Tenant: "store_id", MaxRequestBytes: maxModelRequestBytes},
	"WriteAssertions":         storeRule(guard.KindWrite, authz.ScopeSchema),
	"CreateStore":             {Kind: guard.KindWrite, Scopes: authz.ScopeTenant},
	"DeleteStore":             storeRule(guard.KindWrite, authz.ScopeTenant),
}

type server struct {
	fga.UnimplementedOpenFGAServiceServer
	service                             *authz.Service
	listLimit, batchLimit, changesLimit int
}

// Register adds the OpenFGA service and its HTTP routes to a server.
func Register(guarded *guard.Server, c Config) {
	desc := fga.OpenFGAService_ServiceDesc
	// OpenFGA declares UpdateStore, but does not implement it either.
	desc.Methods = slices.DeleteFunc(slices.Clone(desc.Methods), func(m grpc.MethodDesc) bool { return m.MethodName == "UpdateStore" })
	for i := range desc.Methods {
		desc.Methods[i].Handler = withValidatorCode(desc.Methods[i].Handler)
	}
	impl := &server{
		service:      c.Service,
		listLimit:    cmp.Or(c.ListLimit, DefaultListLimit),
		batchLimit:   cmp.Or(c.BatchLimit, DefaultBatchLimit),
		changesLimit: cmp.Or(c.ChangesLimit, DefaultChangesLimit),
	}
	guarded.Register(guard.Service{Desc: &desc, Impl: impl, Rules: rules, Status: Status, IDPlacement: guard.IDInHeader, MaxRequestBytes: maxRequestBytes})
	guarded.Gateway(guard.Gateway{
		Services:        []string{desc.ServiceName},
		Patterns:        map[string]guard.Auth{"/stores": guard.AuthKey, "/stores/": guard.AuthKey},
		Reject:          WriteError,
		MaxRequestBytes: maxRequestBytes,
		Handler: func(conn grpc.ClientConnInterface) http.Handler {
			mux := NewMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, guarded.GatewayCodec(fieldPolicy)))
			_ = fga.RegisterOpenFGAServiceHandlerClient(context.Background(), mux, fga.NewOpenFGAServiceClient(conn)) // never fails
			_ = mux.HandlePath(http.MethodPatch, "/stores/{store_id}", func(w http.ResponseWriter, _ *http.Request, _ map[string]string) {
				writeError(w, unimplemented, "UpdateStore is not implemented")
			})
			return mux
		},
	})
}

// A modelRequest is a request that is evaluated with one authorization model of a store.
type modelRequest interface {
	GetStoreId() string
	GetAuthorizationModelId() string
	GetConsistency() fga.ConsistencyPreference
}

// modelAndConsistencyOf validates the store and model IDs of r, and returns the model and the
// consistency that r asks for.
func (s *server) modelAndConsistencyOf(r modelRequest) (authz.ModelSelector, authz.Consistency, error) {
	if err := checkIDs(r.GetStoreId(), r.GetAuthorizationModelId()); err != nil {
		return authz.ModelSelector{}, authz.Consistency{}, err
	}
	mode, err := s.modeOf(r.GetConsistency())
	return selectModel(r.GetAuthorizationModelId()), authz.Consistency{Mode: mode}, err
}

// selectModel returns a selector for the model with the given ID, or for the newest model if id is
// empty. The ID of the selected model is reported in the response header ModelHeader.
func selectModel(id string) authz.ModelSelector {
	return authz.ModelSelector{ID: id, RequireOpenFGAStore: true, OnSelect: setModelHeader}
}

func setModelHeader(ctx context.Context, id string) { setHeader(ctx, ModelHeader, id) }

// evaluator returns an evaluator for the model and the consistency that r asks for.
func (s *server) evaluator(ctx context.Context, r modelRequest) (authz.Evaluator, error) {
	model, consistency, err := s.modelAndConsistencyOf(r)
	if err != nil {
		return authz.Evaluator{}, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetStoreId())
	if err != nil {
		return authz.Evaluator{}, err
	}
	return tenant.Evaluator(ctx, model, consistency)
}

func (s *server) modeOf(c fga.ConsistencyPreference) (authz.ConsistencyMode, error) {
	switch c {
	case fga.ConsistencyPreference_MINIMIZE_LATENCY:
		return authz.Any, nil
	case fga.ConsistencyPreference_UNSPECIFIED:
		return s.service.DefaultMode(), nil
	case fga.ConsistencyPreference_HIGHER_CONSISTENCY:
		return authz.Latest, nil
	}
	return 0, invalid("consistency", c.String(), "use MINIMIZE_LATENCY or HIGHER_CONSISTENCY")
}

func setHeader(ctx context.Context, name, value string) {
	_ = grpc.SetHeader(ctx, metadata.MD{name: {value}}) // fails only if the client is gone
}
