//go:build sdkv1

package sdktest

import (
	"context"
	"testing"

	ycsdkv1 "github.com/yandex-cloud/go-sdk"
	iamkeyv1 "github.com/yandex-cloud/go-sdk/iamkey"

	"github.com/pemba-authz/pemba/test/harness"
)

func init() { versions["v1"] = connectV1 }

func connectV1(t *testing.T, c *cloud, s secret) *vendor {
	t.Helper()
	var creds ycsdkv1.Credentials
	switch {
	case s.keyFile != "":
		key, err := iamkeyv1.ReadFromJSONFile(s.keyFile)
		harness.NoError(t, err)
		creds, err = ycsdkv1.ServiceAccountKey(key)
		harness.NoError(t, err)
	case s.refreshToken != "":
		creds = ycsdkv1.OAuthToken(s.refreshToken)
	default:
		creds = ycsdkv1.NewIAMTokenCredentials(s.iamToken)
	}
	sdk, err := ycsdkv1.Build(t.Context(), ycsdkv1.Config{Credentials: creds, Endpoint: c.addr, Plaintext: true})
	harness.NoError(t, err)
	t.Cleanup(func() { sdk.Shutdown(context.Background()) })
	operations, keys := sdk.Operation(), sdk.IAM().AWSCompatibility()
	return &vendor{
		token: func(ctx context.Context) (string, error) {
			token, err := sdk.CreateIAMToken(ctx)
			return token.GetIamToken(), err
		},
		revokeToken:               sdk.IAM().IamToken().Revoke,
		listRoles:                 sdk.IAM().Role().List,
		createAccount:             awaited(operations, sdk.IAM().ServiceAccount().Create),
		createKey:                 sdk.IAM().Key().Create,
		deleteKey:                 awaited(operations, sdk.IAM().Key().Delete),
		createAPIKey:              sdk.IAM().ApiKey().Create,
		deleteAPIKey:              awaited(operations, sdk.IAM().ApiKey().Delete),
		createAccessKey:           keys.AccessKey().Create,
		deleteAccessKey:           awaited(operations, keys.AccessKey().Delete),
		createEphemeral:           keys.TemporaryAccessKey().CreateEphemeral,
		createWorkloadFederation:  awaited(operations, sdk.WorkloadOidc().Federation().Create),
		deleteWorkloadFederation:  awaited(operations, sdk.WorkloadOidc().Federation().Delete),
		createFederatedCredential: awaited(operations, sdk.Workload().FederatedCredential().Create),
		deleteFederatedCredential: awaited(operations, sdk.Workload().FederatedCredential().Delete),
		listRefreshTokens:         sdk.IAM().RefreshToken().List,
		revokeRefreshToken:        awaited(operations, sdk.IAM().RefreshToken().Revoke),
		createFederation:          awaited(operations, sdk.OrganizationManagerSAML().Federation().Create),
		deleteFederation:          awaited(operations, sdk.OrganizationManagerSAML().Federation().Delete),
	}
}
