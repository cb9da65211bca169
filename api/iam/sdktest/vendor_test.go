package sdktest

import (
	"context"
	"testing"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	operationv1 "github.com/yandex-cloud/go-sdk/operation"
	"github.com/yandex-cloud/go-sdk/v2/credentials"
	iamsdk "github.com/yandex-cloud/go-sdk/v2/services/iam/v1"
	awscompatibilitysdk "github.com/yandex-cloud/go-sdk/v2/services/iam/v1/awscompatibility"
	workloadsdk "github.com/yandex-cloud/go-sdk/v2/services/iam/v1/workload"
	oidcsdk "github.com/yandex-cloud/go-sdk/v2/services/iam/v1/workload/oidc"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/test/harness"
)

// A secret is a credential that both versions of the SDK accept. Exactly one field is set.
type secret struct{ keyFile, refreshToken, iamToken string }

// A call is the signature of an SDK method.
type call[Req, Res any] func(context.Context, Req, ...grpc.CallOption) (Res, error)

// A change calls a method that starts an operation, waits for the operation to finish, and returns the
// ID of the created resource.
type change[Req any] func(*testing.T, Req) string

// vendor gives the credential methods of both SDK versions a common form.
type vendor struct {
	token       func(context.Context) (string, error)
	revokeToken call[*iam.RevokeIamTokenRequest, *iam.RevokeIamTokenResponse]
	listRoles   call[*iam.ListRolesRequest, *iam.ListRolesResponse]

	createAccount change[*iam.CreateServiceAccountRequest]

	createKey       call[*iam.CreateKeyRequest, *iam.CreateKeyResponse]
	deleteKey       change[*iam.DeleteKeyRequest]
	createAPIKey    call[*iam.CreateApiKeyRequest, *iam.CreateApiKeyResponse]
	deleteAPIKey    change[*iam.DeleteApiKeyRequest]
	createAccessKey call[*awscompatibility.CreateAccessKeyRequest, *awscompatibility.CreateAccessKeyResponse]
	deleteAccessKey change[*awscompatibility.DeleteAccessKeyRequest]
	createEphemeral call[*awscompatibility.CreateEphemeralAccessKeyRequest, *awscompatibility.CreateEphemeralAccessKeyResponse]

	createWorkloadFederation  change[*oidc.CreateFederationRequest]
	deleteWorkloadFederation  change[*oidc.DeleteFederationRequest]
	createFederatedCredential change[*workload.CreateFederatedCredentialRequest]
	deleteFederatedCredential change[*workload.DeleteFederatedCredentialRequest]

	listRefreshTokens  call[*iam.ListRefreshTokensRequest, *iam.ListRefreshTokensResponse]
	revokeRefreshToken change[*iam.RevokeRefreshTokenRequest]
	createFederation   change[*saml.CreateFederationRequest]
	deleteFederation   change[*saml.DeleteFederationRequest]
}

// versions maps each SDK version to the function that connects with it. vendor_v1_test.go adds version 1.
var versions = map[string]func(*testing.T, *cloud, secret) *vendor{"v2": connectV2}

func connectV2(t *testing.T, c *cloud, s secret) *vendor {
	t.Helper()
	var creds credentials.Credentials
	switch {
	case s.keyFile != "":
		var err error
		creds, err = credentials.ServiceAccountKeyFile(s.keyFile)
		harness.NoError(t, err)
	case s.refreshToken != "":
		creds = credentials.OAuthToken(s.refreshToken) //nolint:staticcheck // Deprecated, but applications still sign in this way.
	default:
		creds = credentials.IAMToken(s.iamToken)
	}
	sdk := c.sdk(t, creds)
	// The SDK has no client for identity federations.
	operations := operation.NewOperationServiceClient(conn(t, sdk, "yandex.cloud.operation.OperationService.Get"))
	federations := saml.NewFederationServiceClient(conn(t, sdk, "yandex.cloud.organizationmanager.v1.saml.FederationService.Create"))
	return &vendor{
		token: func(ctx context.Context) (string, error) {
			token, err := sdk.CreateIAMToken(ctx)
			if err != nil {
				return "", err
			}
			return token.GetIamToken(), nil
		},
		revokeToken:               iamsdk.NewIamTokenClient(sdk).Revoke,
		listRoles:                 iamsdk.NewRoleClient(sdk).List,
		createAccount:             awaitedV2(iamsdk.NewServiceAccountClient(sdk).Create),
		createKey:                 iamsdk.NewKeyClient(sdk).Create,
		deleteKey:                 awaitedV2(iamsdk.NewKeyClient(sdk).Delete),
		createAPIKey:              iamsdk.NewApiKeyClient(sdk).Create,
		deleteAPIKey:              awaitedV2(iamsdk.NewApiKeyClient(sdk).Delete),
		createAccessKey:           awscompatibilitysdk.NewAccessKeyClient(sdk).Create,
		deleteAccessKey:           awaitedV2(awscompatibilitysdk.NewAccessKeyClient(sdk).Delete),
		createEphemeral:           awscompatibilitysdk.NewTemporaryAccessKeyClient(sdk).CreateEphemeral,
		createWorkloadFederation:  awaitedV2(oidcsdk.NewFederationClient(sdk).Create),
		deleteWorkloadFederation:  awaitedV2(oidcsdk.NewFederationClient(sdk).Delete),
		createFederatedCredential: awaitedV2(workloadsdk.NewFederatedCredentialClient(sdk).Create),
		deleteFederatedCredential: awaitedV2(workloadsdk.NewFederatedCredentialClient(sdk).Delete),
		listRefreshTokens:         iamsdk.NewRefreshTokenClient(sdk).List,
		revokeRefreshToken:        awaitedV2(iamsdk.NewRefreshTokenClient(sdk).Revoke),
		createFederation:          awaited(operations, federations.Create),
		deleteFederation:          awaited(operations, federations.Delete),
	}
}

// awaited returns a change that calls start and then polls the operation, as version 1 of the SDK does.
func awaited[Req any](operations operation.OperationServiceClient, start call[Req, *operation.Operation]) change[Req] {
	return func(t *testing.T, r Req) string {
		t.Helper()
		started, err := start(t.Context(), r)
		harness.NoError(t, err)
		op := operationv1.New(operations, started)
		harness.NoError(t, op.Wait(t.Context()))
		made, err := op.Response()
		harness.NoError(t, err)
		return idOf(made)
	}
}

func awaitedV2[Req any, Res proto.Message, Op interface {
	Wait(context.Context, ...grpc.CallOption) (Res, error)
}](start call[Req, Op]) change[Req] {
	return func(t *testing.T, r Req) string {
		t.Helper()
		op, err := start(t.Context(), r)
		harness.NoError(t, err)
		made, err := op.Wait(t.Context())
		harness.NoError(t, err)
		return idOf(made)
	}
}

func idOf(made proto.Message) string {
	if m, ok := made.(interface{ GetId() string }); ok {
		return m.GetId()
	}
	return ""
}
