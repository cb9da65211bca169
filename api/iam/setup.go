package iam

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// A setupServer implements pemba.iam.v1.SetupService. Its callers authenticate with one of the
// server's API keys, because no IAM account exists yet.
type setupServer struct {
	pb.UnimplementedSetupServiceServer
	interceptor *interceptor
}

func (ic *interceptor) setupService() Mounted {
	return Mounted{
		Desc:   &pb.SetupService_ServiceDesc,
		Impl:   &setupServer{interceptor: ic},
		Status: ic.status,
		Rules: guard.Rules{
			// Initialize needs the cluster scope, because it creates the account that owns everything.
			"Initialize": {Kind: guard.KindWrite, Scopes: authz.ScopeCluster},
		},
	}
}

// Initialize creates the first organization, with a cloud, a folder, and a service account that
// authenticates with the public key in the request.
func (s *setupServer) Initialize(ctx context.Context, r *pb.InitializeRequest) (*pb.InitializeResponse, error) {
	if s.interceptor.iam == nil {
		return nil, &authz.Error{
			Reason:  apierr.FeatureNotEnabled,
			Detail:  apierr.Case("iam"),
			Message: "this node does not serve the IAM because it has no master key",
			Fix:     `create one with "pemba iam master-key" and start every node with --iam-master-key-file`,
		}
	}
	created, err := s.interceptor.iam.Initialize(ctx, authz.Caller{Name: "setup", Address: guard.CallerOf(ctx).Address}, core.InitializeRequest{
		OrganizationName: r.GetOrganizationName(),
		CloudName:        r.GetCloudName(),
		FolderName:       r.GetFolderName(),
		AccountName:      r.GetServiceAccountName(),
		PublicPEM:        r.GetPublicKey(),
		Minimal:          r.GetMinimalCatalog(),
	})
	if err != nil {
		return earlierResponse(err)
	}
	return &pb.InitializeResponse{
		OrganizationId:   created.OrganizationID,
		CloudId:          created.CloudID,
		FolderId:         created.FolderID,
		ServiceAccountId: created.AccountID,
		KeyId:            created.KeyID,
		ConsistencyToken: created.Token,
	}, nil
}

// earlierResponse makes Initialize safe to retry. A retry fails because the IAM is already initialized. If
// the original request used the same public key, earlierResponse converts that failure to the original
// response. It returns other errors unchanged.
func earlierResponse(err error) (*pb.InitializeResponse, error) {
	var e *authz.Error
	if !errors.As(err, &e) || e.Reason != apierr.IAMAlreadyInitialized || e.Metadata["key_id"] == "" {
		return nil, err
	}
	return &pb.InitializeResponse{
		OrganizationId:   e.Metadata["organization_id"],
		CloudId:          e.Metadata["cloud_id"],
		FolderId:         e.Metadata["folder_id"],
		ServiceAccountId: e.Metadata["service_account_id"],
		KeyId:            e.Metadata["key_id"],
	}, nil
}
