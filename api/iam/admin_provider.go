package iam

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (admin adminServer) getIdentityProvider(ctx context.Context, call *core.Call, r *pb.GetIdentityProviderRequest) (*pb.GetIdentityProviderResponse, error) {
	p, err := admin.iam.Provider(ctx, call, r.GetFederationId())
	if err != nil {
		return nil, err
	}
	out := &pb.IdentityProvider{
		Issuer:          p.Issuer,
		ClientIds:       p.ClientIDs,
		NameClaim:       p.NameClaim,
		GroupsClaim:     p.GroupsClaim,
		TrustEmail:      p.TrustEmail,
		ConsoleClientId: p.ConsoleClientID,
		Generation:      p.Generation(),
	}
	if p.MaxLoginAge != 0 {
		out.MaxLoginAge = durationpb.New(p.MaxLoginAge)
	}
	reply := &pb.GetIdentityProviderResponse{IdentityProvider: out, HasConsoleClientSecret: p.SealedSecret != nil}
	if r.GetIncludeConsoleSignIn() {
		signIn, err := admin.iam.ConsoleSignIn(ctx, p)
		if err != nil {
			return nil, err
		}
		reply.ConsoleSignIn = &pb.ConsoleSignIn{AuthorizationEndpoint: signIn.AuthURL, ClientId: signIn.ClientID, Scopes: signIn.Scopes}
	}
	return reply, nil
}

func (admin adminServer) setIdentityProvider(ctx context.Context, call *core.Call, r *pb.SetIdentityProviderRequest) (*pb.SetIdentityProviderResponse, error) {
	p := r.GetIdentityProvider()
	op, err := admin.iam.SetProvider(ctx, call, r.GetFederationId(), core.Provider{
		Issuer:          p.GetIssuer(),
		ClientIDs:       p.GetClientIds(),
		NameClaim:       p.GetNameClaim(),
		GroupsClaim:     p.GetGroupsClaim(),
		TrustEmail:      p.GetTrustEmail(),
		MaxLoginAge:     p.GetMaxLoginAge().AsDuration(),
		ConsoleClientID: p.GetConsoleClientId(),
		ConsoleSecret:   r.ConsoleClientSecret,
		IfGeneration:    p.GetGeneration(),
	})
	return responseOf(op, err, func(op *core.Operation) *pb.SetIdentityProviderResponse {
		return &pb.SetIdentityProviderResponse{OperationId: op.ID}
	})
}
