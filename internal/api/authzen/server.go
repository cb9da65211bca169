// Package authzen serves the OpenID AuthZEN Authorization API 1.0 for every tenant, with the messages and
// the errors of OpenFGA's authzen.v1. It only translates. See ../openfga/DESIGN.md.
package authzen

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	pb "github.com/openfga/api/proto/authzen/v1"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/api/openfga"
	"github.com/pemba-authz/pemba/internal/authz"
)

// Config configures the API.
type Config struct {
	Service *authz.Service
	// PublicURL is the base of the URLs in the metadata. nil = there is no metadata.
	PublicURL *url.URL
}

// Limits of requests.
const (
	maxItems        = 1000 // evaluations of a request, results of a page
	maxRequestBytes = 4 << 20
)

var rules = guard.Rules{
	"Evaluation":       {Kind: guard.KindCheck, Scopes: authz.ScopeCheck, Tenant: "store_id"},
	"Evaluations":      {Kind: guard.KindCheck, Scopes: authz.ScopeCheck, Tenant: "store_id"},
	"SubjectSearch":    {Kind: guard.KindRead, Scopes: authz.ScopeCheck, Tenant: "store_id"},
	"ResourceSearch":   {Kind: guard.KindRead, Scopes: authz.ScopeCheck, Tenant: "store_id"},
	"ActionSearch":     {Kind: guard.KindCheck, Scopes: authz.ScopeCheck, Tenant: "store_id"},
	"GetConfiguration": {Kind: guard.KindCheck, Auth: guard.AuthNone, MaxRequestBytes: 1 << 10},
}

type server struct {
	pb.UnimplementedAuthZenServiceServer
	Config
}

// Register adds the API to a guard.
func Register(to *guard.Server, c Config) {
	desc := &pb.AuthZenService_ServiceDesc
	to.Register(guard.Service{Desc: desc, Impl: &server{Config: c}, Rules: rules, Status: openfga.Status, MaxRequestBytes: maxRequestBytes})
	to.Gateway(guard.Gateway{
		Services: []string{desc.ServiceName},
		Patterns: map[string]guard.Auth{
			accessPath: guard.AuthKey, "GET " + metadataPath: guard.AuthNone, "GET " + metadataPath + "/stores/{id}": guard.AuthNone,
		},
		Handler: newGateway, MaxRequestBytes: maxRequestBytes,
		Refuse: func(w http.ResponseWriter, r *http.Request, e *authz.Error) {
			returnRequestID(w, r)
			openfga.WriteError(w, r, e)
		},
	})
}

// tenantOf returns the tenant of a request with a store ID, "" = the caller's.
func tenantOf(ctx context.Context, store string) string { return cmp.Or(store, guard.Tenant(ctx)) }

// modelOf returns the model of a store that the request's header names, "" = none.
func modelOf(ctx context.Context) string {
	return cmp.Or(metadata.ValueFromIncomingContext(ctx, openfga.ModelHeader)...)
}

var latest = authz.Consistency{Mode: authz.Latest}

// GetConfiguration returns the metadata of the decision point. It needs no key, so it does not say whether
// the store exists.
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
