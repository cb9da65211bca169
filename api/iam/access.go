package iam

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// These limits on requests are documented in access_service.proto.
const (
	maxIAMToken         = 4096 // bytes
	maxAPIKey           = 256  // bytes
	maxConsistencyToken = 256  // bytes
)

// An accessServer implements pemba.iam.v1.AccessService, which a cloud's services call to authenticate and
// authorize their own requests. These services present one of the server's API keys, or the IAM token of a
// service account that has scopes.
type accessServer struct {
	pb.UnimplementedAccessServiceServer
	interceptor *interceptor
}

var accessRule = guard.Rule{Kind: guard.KindCheck, Scopes: authz.ScopeCheck}

func (ic *interceptor) accessService() Mounted {
	return Mounted{
		Desc:   &pb.AccessService_ServiceDesc,
		Impl:   &accessServer{interceptor: ic},
		Status: ic.status,
		Rules: guard.Rules{
			"Authenticate":   accessRule,
			"Authorize":      accessRule,
			"BatchAuthorize": accessRule,
			"VerifyChunks":   accessRule,
		},
	}
}

// Authenticate returns the subject that owns an IAM token, an API key or a request signature. If the request
// names an organization, it also returns the subject's groups in that organization.
func (s *accessServer) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	signature, err := checkCredential(r)
	if err != nil {
		return nil, err
	}
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}

	var principal *core.Principal
	var groups []*core.Group
	switch iam := s.interceptor.iam; {
	case r.GetOrganizationId() != "":
		principal, groups, err = iam.AuthenticateIn(ctx, r.GetOrganizationId(), r.GetIamToken(), signature, consistency)
	case signature != nil:
		principal, err = iam.AuthenticateSignature(ctx, signature, consistency)
	case r.GetApiKey() != "":
		principal, err = iam.AuthenticateAPIKey(ctx, r.GetApiKey(), consistency)
	default:
		principal, err = iam.Authenticate(ctx, r.GetIamToken(), consistency)
	}
	if err != nil {
		return nil, accessError(err, consistency)
	}

	return &pb.AuthenticateResponse{
		Caller: pbCaller(principal),
		Groups: mapSlice(groups, func(g *core.Group) *pb.CallerGroup {
			return &pb.CallerGroup{Id: g.ID, Name: g.Name}
		}),
	}, nil
}

// checkCredential checks that r has exactly one credential, and that the credential is well formed. If the
// credential is a request signature, checkCredential returns it in converted form.
func checkCredential(r *pb.AuthenticateRequest) (*core.Signature, error) {
	token := r.GetIamToken()
	apiKey := r.GetApiKey()
	signature := r.GetSignature()
	switch {
	case apiKey != "" && (token != "" || signature != nil):
		return nil, invalid("api_key", "another identity is set, too", "send only one of them")
	case token != "" && signature != nil:
		return nil, invalid("signature", "iam_token is set, too", "send only one of them")
	case apiKey != "" && r.GetOrganizationId() != "":
		return nil, invalid("api_key", "an API key has no groups, because they would bypass its scopes", "send an IAM token, or leave out organization_id")
	case signature != nil:
		return signatureOf(signature)
	case apiKey != "":
		return nil, checkAPIKey(apiKey)
	}
	return nil, checkToken(token)
}

// Authorize reports whether a subject has a permission on a resource.
func (s *accessServer) Authorize(ctx context.Context, r *pb.AuthorizeRequest) (*pb.AuthorizeResponse, error) {
	request, err := authorizeRequestOf(r)
	if err != nil {
		return nil, err
	}
	decision, err := s.interceptor.iam.Authorize(ctx, request)
	if err != nil {
		return nil, accessError(err, request.Consistency)
	}
	out := &pb.AuthorizeResponse{Decision: decisionOf(decision.Allowed), Caller: pbCaller(decision.Caller), ConsistencyToken: decision.Token}
	if request.Explain {
		out.ResourcePath = pbResources(decision.Path)
		if decision.Binding != nil {
			out.Grant = pbGrant(*decision.Binding)
		}
		out.MissingScope = pbMissingScope(decision.MissingScope)
	}
	return out, nil
}

func pbMissingScope(m *core.MissingScope) *pb.MissingScope {
	if m == nil {
		return nil
	}
	return &pb.MissingScope{AnyOf: m.AnyOf}
}

// authorizeRequestOf converts and validates an AuthorizeRequest.
func authorizeRequestOf(r *pb.AuthorizeRequest) (*core.AuthorizeRequest, error) {
	request := &core.AuthorizeRequest{Permission: r.GetPermission(), Explain: r.GetExplain()}
	var err error
	switch who := r.GetIdentity().(type) {
	case *pb.AuthorizeRequest_IamToken:
		request.Token = who.IamToken
		err = checkToken(who.IamToken)
	case *pb.AuthorizeRequest_ApiKey:
		request.APIKey = who.ApiKey
		err = checkAPIKey(who.ApiKey)
	case *pb.AuthorizeRequest_Signature:
		request.Signature, err = signatureOf(who.Signature)
	case *pb.AuthorizeRequest_Subject:
		request.Subject, err = requireSubject(who.Subject.GetType(), who.Subject.GetId())
	case *pb.AuthorizeRequest_Anonymous:
		// A request without credentials and without a subject is anonymous.
	default:
		err = noIdentity()
	}
	if err != nil {
		return nil, err
	}
	request.Consistency, err = consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	request.Path, err = pathOf("resource_path", r.GetResourcePath())
	return request, err
}

// BatchAuthorize checks several permissions and resources for one subject. The response's Allowed field is
// true only if none of the results is a denial.
func (s *accessServer) BatchAuthorize(ctx context.Context, r *pb.BatchAuthorizeRequest) (*pb.BatchAuthorizeResponse, error) {
	request, err := batchRequestOf(r)
	if err != nil {
		return nil, err
	}
	decision, err := s.interceptor.iam.BatchAuthorize(ctx, request)
	if err != nil {
		return nil, accessError(err, request.Consistency)
	}
	out := &pb.BatchAuthorizeResponse{Allowed: true, Caller: pbCaller(decision.Caller), ConsistencyToken: decision.Token}
	for i := range decision.Results {
		result := &decision.Results[i]
		out.Allowed = out.Allowed && result.Allowed
		out.Results = append(out.Results, actionResult(result))
	}
	return out, nil
}

func actionResult(r *core.ActionResult) *pb.ActionResult {
	out := &pb.ActionResult{
		Decision:     decisionOf(r.Allowed),
		Permission:   r.Permission,
		ResourcePath: pbResources(r.Path),
		Index:        uint32(r.Index),
		MissingScope: pbMissingScope(r.MissingScope),
	}
	if r.Binding != nil {
		out.Grant = pbGrant(*r.Binding)
	}
	return out
}

// batchRequestOf converts and validates a BatchAuthorizeRequest.
func batchRequestOf(r *pb.BatchAuthorizeRequest) (*core.BatchRequest, error) {
	request := &core.BatchRequest{Explain: r.GetExplain()}
	var err error
	switch who := r.GetIdentity().(type) {
	case *pb.BatchAuthorizeRequest_IamToken:
		request.Token = who.IamToken
		err = checkToken(who.IamToken)
	case *pb.BatchAuthorizeRequest_ApiKey:
		request.APIKey = who.ApiKey
		err = checkAPIKey(who.ApiKey)
	case *pb.BatchAuthorizeRequest_Signature:
		request.Signature, err = signatureOf(who.Signature)
	case *pb.BatchAuthorizeRequest_Subject:
		request.Subject, err = requireSubject(who.Subject.GetType(), who.Subject.GetId())
	case *pb.BatchAuthorizeRequest_Anonymous:
		// A request without credentials and without a subject is anonymous.
	default:
		err = noIdentity()
	}
	if err != nil {
		return nil, err
	}

	switch r.GetResultFilter() {
	case pb.BatchAuthorizeRequest_RESULT_FILTER_UNSPECIFIED:
		request.Filter = core.AllResults
	case pb.BatchAuthorizeRequest_RESULT_FILTER_FIRST_DENIED:
		request.Filter = core.FirstDenied
	case pb.BatchAuthorizeRequest_RESULT_FILTER_ALL_DENIED:
		request.Filter = core.AllDenied
	default:
		return nil, invalid("result_filter", "unknown filter", "leave it out, or ask for FIRST_DENIED or ALL_DENIED")
	}

	request.Consistency, err = consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	return request, copyChecks(r, request)
}

// copyChecks converts the checks in a protobuf request and adds them to a core.BatchRequest. A client lists
// its checks either as individual actions or as a matrix of permissions and resource paths.
func copyChecks(r *pb.BatchAuthorizeRequest, request *core.BatchRequest) error {
	for i, a := range r.GetActions() {
		path, err := pathOf(elementField("actions", i)+".resource_path", a.GetResourcePath())
		if err != nil {
			return err
		}
		request.Actions = append(request.Actions, core.Action{Permission: a.GetPermission(), Path: path})
	}
	request.Permissions = r.GetMatrix().GetPermissions()
	for i, p := range r.GetMatrix().GetResourcePaths() {
		path, err := pathOf(elementField("matrix.resource_paths", i)+".resources", p.GetResources())
		if err != nil {
			return err
		}
		request.Paths = append(request.Paths, path)
	}
	return nil
}

// decisionOf converts a decision to its API value. It is the only function in this package that
// returns DECISION_ALLOWED.
func decisionOf(allowed bool) pembav1.Decision {
	if allowed {
		return pembav1.Decision_DECISION_ALLOWED
	}
	return pembav1.Decision_DECISION_DENIED
}

func pbCaller(p *core.Principal) *pb.Caller {
	return &pb.Caller{
		Subject:      pbSubject(p.Subject),
		Impersonator: pbSubject(p.Impersonator),
		KeyId:        p.KeyID,
		TokenId:      p.TokenID,
		ExpireTime:   protoTime(p.ExpiresAt * int64(time.Second)),
		SessionName:  p.SessionName,
	}
}
