package iam

import (
	"context"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"

	core "github.com/pemba-authz/pemba/iam"
)

// refreshTokenService serves iam.v1.RefreshTokenService. It identifies a refresh token by its login session's
// ID, because a session has only one refresh token at a time.
type refreshTokenService struct{ *interceptor }

func (s refreshTokenService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.RefreshTokenService", "yandex/cloud/iam/v1/refresh_token_service.proto",
		quickRPC("List", s.list), writeRPC("Revoke", s.revoke))
}

func (s refreshTokenService) list(ctx context.Context, call *core.Call, r *iamv1.ListRefreshTokensRequest) (*iamv1.ListRefreshTokensResponse, error) {
	if r.GetFilter() != "" {
		return nil, invalid("filter", "this list does not support filters", "omit it; a user has at most 40 refresh tokens")
	}
	found, next, err := s.iam.Logins(ctx, call, r.GetSubjectId(), pageIn(r))
	return &iamv1.ListRefreshTokensResponse{RefreshTokens: mapSlice(found, protoRefreshToken), NextPageToken: next}, err
}

func (s refreshTokenService) revoke(ctx context.Context, call *core.Call, r *iamv1.RevokeRefreshTokenRequest) (*operation.Operation, error) {
	f := r.GetRevokeFilter()
	// An empty filter is rejected, because it would revoke all of the caller's refresh tokens.
	if f.GetSubjectId()+f.GetClientId()+f.GetClientInstanceInfo()+r.GetRefreshTokenId()+r.GetRefreshToken() == "" {
		return nil, invalid("filter", "the refresh token is missing", "set its ID, the token itself or a field of the filter")
	}
	return operationOf(s.iam.RevokeLogins(ctx, call, core.LoginFilter{
		ID:           r.GetRefreshTokenId(),
		RefreshToken: r.GetRefreshToken(),
		UserID:       f.GetSubjectId(),
		ClientID:     f.GetClientId(),
		UserAgent:    f.GetClientInstanceInfo(),
	}))
}

func protoRefreshToken(l *core.Login) *iamv1.RefreshToken {
	return &iamv1.RefreshToken{
		Id:                 l.ID,
		SubjectId:          l.UserID,
		ClientId:           l.ClientID,
		ClientInstanceInfo: l.UserAgent,
		CreatedAt:          protoTime(l.CreatedAt),
		ExpiresAt:          protoTime(l.ExpiresAt),
		LastUsedAt:         protoTime(l.LastUsedAt),
		ProtectionLevel:    iamv1.RefreshToken_NO_PROTECTION,
	}
}
