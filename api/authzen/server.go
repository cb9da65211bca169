// Package authzen serves the OpenID AuthZEN Authorization API 1.0 for every tenant. It uses the
// protobuf messages (authzen.v1) and the error format of OpenFGA's implementation. All decisions are
// made by package authz. See ../DESIGN.md.
// This package is not part of the supported API and may change in any version.
package authzen

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	pb "github.com/openfga/api/proto/authzen/v1"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/openfga"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Config configures the API.
type Config struct {
	Service *authz.Service
	// PublicURL is the base of the endpoint URLs in the metadata document. If it is nil, the server
	// does not offer that document.
	PublicURL *url.URL
	// BatchLimit is the maximum number of evaluations in a request. The default is openfga.DefaultBatchLimit.
	BatchLimit int
}

const (
	// maxItems limits the results on one page.
	maxItems = 1000
	// maxRequestBytes limits the size of a request.
	maxRequestBytes = 4 << 20
)

var rules = guard.Rules{
	"Evaluation":       {Kind: guard.KindCheck, Scopes: authz.ScopeCheck, Tenant: "store_id", OnEdge: true},
	"Evaluations":      {Kind: guard.KindCheck, Scopes: authz.ScopeCheck, Tenant: "store_id", OnEdge: true},
	"SubjectSearch":    {Kind: guard.KindRead, Scopes: authz.ScopeCheck, Tenant: "store_id", OnEdge: true},
	"ResourceSearch":   {Kind: guard.KindRead, Scopes: authz.ScopeCheck, Tenant: "store_id", OnEdge: true},
	"ActionSearch":     {Kind: guard.KindCheck, Scopes: authz.ScopeCheck, Tenant: "store_id", OnEdge: true},
	"GetConfiguration": {Kind: guard.KindCheck, Auth: guard.AuthNone, MaxRequestBytes: 1 << 10, OnEdge: true},
}

type server struct {
	pb.UnimplementedAuthZenServiceServer
	Config
}

// Register adds the AuthZEN service and its HTTP routes to a server.
func Register(guarded *guard.Server, c Config) {
	c.BatchLimit = cmp.Or(c.BatchLimit, openfga.DefaultBatchLimit)
	desc := &pb.AuthZenService_ServiceDesc
	guarded.Register(guard.Service{
		Desc:            desc,
		Impl:            &server{Config: c},
		Rules:           rules,
		Status:          statusOf,
		IDPlacement:     guard.IDInHeader,
		MaxRequestBytes: maxRequestBytes,
	})
	guarded.Gateway(guard.Gateway{
		Services: []string{desc.ServiceName},
		Patterns: map[string]guard.Auth{
			accessPath: guard.AuthKey, "GET " + metadataPath: guard.AuthNone, "GET " + metadataPath + "/stores/{id}": guard.AuthNone,
			// accessPath covers these too, but spans are named after their pattern.
			accessPath + "evaluation": guard.AuthKey, accessPath + "evaluations": guard.AuthKey, accessPath + "search/{kind}": guard.AuthKey,
		},
		Handler:         newGateway,
		MaxRequestBytes: maxRequestBytes,
		Reject: func(w http.ResponseWriter, r *http.Request, e *authz.Error) {
			returnRequestID(w, r)
			openfga.WriteError(w, r, e)
		},
	})
}

// tenantOf returns the tenant that a request addresses. This is the request's OpenFGA store ID or, if that is
// empty, the caller's tenant.
func tenantOf(ctx context.Context, store string) (string, error) {
	if store != "" {
		return store, nil
	}
	if err := guard.RequireTenant(ctx); err != nil {
		return "", err
	}
	return guard.Tenant(ctx), nil
}

// modelOf returns the ID of the authorization model that the request's header selects, or "" if the
// header is absent.
func modelOf(ctx context.Context) string {
	return cmp.Or(metadata.ValueFromIncomingContext(ctx, openfga.ModelHeader)...)
}

// consistency returns the server's default consistency. AuthZEN requests cannot specify a consistency, so
// they all use the default.
func (s *server) consistency() authz.Consistency {
	return authz.Consistency{Mode: s.Service.DefaultMode()}
}

// statusOf is like openfga.Status, but reports a missing or malformed field as INVALID_ARGUMENT, as OpenFGA's
// AuthZEN API does. The HTTP gateway converts that code to validation_error.
func statusOf(e *authz.Error) error {
	err := openfga.Status(e)
	isMalformed := e.Reason == apierr.MissingField || e.Reason == apierr.InvalidField
	if !isMalformed || status.Code(err) != codes.Code(fga.ErrorCode_validation_error) {
		return err
	}
	st := status.Convert(err).Proto()
	st.Code = int32(codes.InvalidArgument)
	return status.ErrorProto(st)
}

// GetConfiguration returns the metadata document, which lists the URLs of the endpoints. It requires no API
// key, so it must not reveal whether the OpenFGA store exists.
func (s *server) GetConfiguration(_ context.Context, r *pb.GetConfigurationRequest) (*pb.GetConfigurationResponse, error) {
	if s.PublicURL == nil {
		return nil, openfga.UnknownPath("the server does not know its URL", "start it with --public-url")
	}
	base := s.PublicURL.String()
	if r.GetStoreId() != "" {
		base += "/stores/" + url.PathEscape(r.GetStoreId())
	}
	return &pb.GetConfigurationResponse{
		PolicyDecisionPoint:       base,
		AccessEvaluationEndpoint:  base + accessPath + "evaluation",
		AccessEvaluationsEndpoint: base + accessPath + "evaluations",
		SearchSubjectEndpoint:     base + accessPath + "search/subject",
		SearchResourceEndpoint:    base + accessPath + "search/resource",
		SearchActionEndpoint:      base + accessPath + "search/action",
	}, nil
}
