package native

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A callerServer implements pemba.v1.CallerService.
type callerServer struct {
	pembav1.UnimplementedCallerServiceServer
}

var credentialTypes = map[string]pembav1.WhoAmIResponse_CredentialType{
	guard.CredentialKey:         pembav1.WhoAmIResponse_CREDENTIAL_TYPE_KEY,
	guard.CredentialCertificate: pembav1.WhoAmIResponse_CREDENTIAL_TYPE_CERTIFICATE,
	guard.CredentialIDToken:     pembav1.WhoAmIResponse_CREDENTIAL_TYPE_ID_TOKEN,
	guard.CredentialIAMToken:    pembav1.WhoAmIResponse_CREDENTIAL_TYPE_IAM_TOKEN,
}

// WhoAmI returns the name, the privileges and the expiration time of the credential that made the call.
func (callerServer) WhoAmI(ctx context.Context, _ *pembav1.WhoAmIRequest) (*pembav1.WhoAmIResponse, error) {
	c := guard.CallerOf(ctx)
	out := &pembav1.WhoAmIResponse{CredentialType: credentialTypes[c.Credential], Scopes: authz.AllScopes.Names()}
	if c.Credential != "" {
		out.Name = c.Name
	}
	// The credential and its privileges can each expire. Report whichever time comes first. Nil privileges
	// allow everything and never expire.
	expires := c.Expires
	if r := c.Privileges; r != nil {
		out.Scopes = r.Scopes.Names()
		out.Tenants = r.Tenants
		out.MaxRequestsPerSecond = uint32(r.Rate.PerSecond())
		if !r.Expires.IsZero() && (expires.IsZero() || r.Expires.Before(expires)) {
			expires = r.Expires
		}
	}
	if !expires.IsZero() {
		out.ExpireTime = timestamppb.New(expires)
	}
	return out, nil
}
