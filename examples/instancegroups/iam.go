package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"strings"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-sdk/v2"
	"github.com/yandex-cloud/go-sdk/v2/credentials"
	"github.com/yandex-cloud/go-sdk/v2/pkg/endpoints"
	"github.com/yandex-cloud/go-sdk/v2/pkg/iamkey"
	"github.com/yandex-cloud/go-sdk/v2/pkg/options"
	iamsdk "github.com/yandex-cloud/go-sdk/v2/services/iam/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	transport "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// config says how to reach pemba.
type config struct {
	Pemba string // HOST:PORT
	TLS   bool
	// KeyFile is the path of the key file of this service's own service account.
	KeyFile string
	// ServerKey is the key that pemba requires for calls of AccessService, if it requires one.
	ServerKey string
}

// iamClient wraps the calls that this service makes to pemba's IAM.
type iamClient struct {
	config config

	// conn and access serve access checks, which authenticate with the server key.
	conn   *grpc.ClientConn
	access iamv1.AccessServiceClient

	// sdk and admin serve all other calls, which authenticate as this service's account.
	sdk   *ycsdk.SDK
	admin iamv1.AdminServiceClient
}

func connect(ctx context.Context, c config) (*iamClient, error) {
	creds, err := credentials.ServiceAccountKeyFile(c.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("read the key file: %w", err)
	}
	i := &iamClient{config: c}
	i.sdk, err = i.newSDK(ctx, creds)
	if err != nil {
		return nil, err
	}
	adminConn, err := i.sdk.GetConnection(ctx, "pemba.iam.v1.AdminService.RegisterResource")
	if err != nil {
		return nil, err
	}
	i.conn, err = grpc.NewClient(c.Pemba, grpc.WithTransportCredentials(c.transport()))
	if err != nil {
		return nil, err
	}
	i.admin = iamv1.NewAdminServiceClient(adminConn)
	i.access = iamv1.NewAccessServiceClient(i.conn)
	return i, nil
}

func (c config) transport() transport.TransportCredentials {
	if c.TLS {
		return transport.NewTLS(&tls.Config{})
	}
	return insecure.NewCredentials()
}

// newSDK returns an SDK that calls pemba with creds. The SDK obtains and renews IAM tokens by itself.
func (i *iamClient) newSDK(ctx context.Context, creds credentials.Credentials) (*ycsdk.SDK, error) {
	resolver := endpoints.NewSingleEndpointResolver(i.config.Pemba, grpc.WithTransportCredentials(i.config.transport()))
	all := []options.Option{options.WithCredentials(creds), options.WithEndpointsResolver(resolver)}
	if !i.config.TLS {
		all = append(all, options.WithPlaintext())
	}
	return ycsdk.Build(ctx, all...)
}

func (i *iamClient) close() {
	_ = i.sdk.Shutdown(context.Background())
	_ = i.conn.Close()
}

// authorize returns an error unless the owner of token has permission on path[0]. The path lists
// the resource and its ancestors up to a folder. Take it from this service's own records, not from
// the caller.
func (i *iamClient) authorize(ctx context.Context, token, permission string, path ...*iamv1.Resource) error {
	if token == "" {
		return status.Error(codes.Unauthenticated, `send an IAM token: "authorization: Bearer TOKEN"`)
	}
	if i.config.ServerKey != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+i.config.ServerKey)
	}
	answer, err := i.access.Authorize(ctx, &iamv1.AuthorizeRequest{
		Identity: &iamv1.AuthorizeRequest_IamToken{IamToken: token}, Permission: permission, ResourcePath: path,
	})
	reason := infoOf(err).GetReason()
	switch {
	case reason == "NO_KEY" || reason == "WRONG_KEY":
		// pemba has rejected this service's server key, which is not the caller's fault.
		return notSetUp(err)
	case err != nil:
		return err
	case answer.GetDecision() != pembav1.Decision_DECISION_ALLOWED:
		subject := answer.GetCaller().GetSubject()
		return status.Errorf(codes.PermissionDenied, "%s:%s lacks the permission %s on %s/%s",
			subject.GetType(), subject.GetId(), permission, path[0].GetKind(), path[0].GetId())
	}
	return nil
}

// register tells pemba about a new group and the service account that it runs as. In the same step,
// pemba checks that this service may register groups and that the user may use the account.
func (i *iamClient) register(ctx context.Context, id, folderID, accountID, userToken string) error {
	_, err := i.admin.RegisterResource(ctx, &iamv1.RegisterResourceRequest{
		Resource: groupResource(id), Parent: folderResource(folderID), ServiceAccountId: accountID, UserIamToken: userToken,
	})
	return registrationError(err)
}

// changeAccount tells pemba that a group now runs as another service account. pemba checks that
// the user may use that account.
func (i *iamClient) changeAccount(ctx context.Context, id, accountID, userToken string) error {
	_, err := i.admin.UpdateResource(ctx, &iamv1.UpdateResourceRequest{
		Resource: groupResource(id), ServiceAccountId: accountID, Fields: []string{"service_account_id"}, UserIamToken: userToken,
	})
	return registrationError(err)
}

// unregister removes a group from pemba. It succeeds if the group is not registered.
func (i *iamClient) unregister(ctx context.Context, id string) error {
	_, err := i.admin.UnregisterResource(ctx, &iamv1.UnregisterResourceRequest{Resource: groupResource(id)})
	return unlessNotFound(err)
}

// createKey creates a key with which a group can sign in as its service account.
func (i *iamClient) createKey(ctx context.Context, groupID, accountID string) (*iamkey.Key, error) {
	created, err := iamsdk.NewKeyClient(i.sdk).Create(ctx, &iam.CreateKeyRequest{ServiceAccountId: accountID, Description: "instance group " + groupID})
	if err != nil {
		return nil, err
	}
	return iamkey.New(created), nil
}

// deleteKey deletes a key of a service account. It succeeds if the key does not exist.
func (i *iamClient) deleteKey(ctx context.Context, id string) error {
	op, err := iamsdk.NewKeyClient(i.sdk).Delete(ctx, &iam.DeleteKeyRequest{KeyId: id})
	if err == nil {
		_, err = op.Wait(ctx)
	}
	return unlessNotFound(err)
}

// tokenOf exchanges a key for an IAM token of its account.
func (i *iamClient) tokenOf(ctx context.Context, key *iamkey.Key) (string, error) {
	creds, err := credentials.ServiceAccountKey(key)
	if err != nil {
		return "", err
	}
	sdk, err := i.newSDK(ctx, creds)
	if err != nil {
		return "", err
	}
	defer func() { _ = sdk.Shutdown(context.WithoutCancel(ctx)) }()
	token, err := sdk.CreateIAMToken(ctx)
	if err != nil {
		return "", err
	}
	return token.GetIamToken(), nil
}

// registrationError converts the error of a registration to an error for the user. If pemba has
// refused this service rather than the user, the result says that the service is not set up.
func registrationError(err error) error {
	info := infoOf(err)
	refused := status.Code(err) == codes.Unauthenticated && info.GetMetadata()["field"] != "user_iam_token"
	if refused || info.GetReason() == "NOT_REGISTRAR" {
		return notSetUp(err)
	}
	return err
}

func notSetUp(err error) error {
	return status.Error(codes.Unavailable, "the instance group service is not set up: "+status.Convert(err).Message())
}

// infoOf returns the ErrorInfo in the details of a gRPC error, or nil if there is none.
func infoOf(err error) *errdetails.ErrorInfo {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}

func unlessNotFound(err error) error {
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}

func folderResource(id string) *iamv1.Resource {
	return &iamv1.Resource{Kind: "resource-manager.folder", Id: id}
}

func groupResource(id string) *iamv1.Resource {
	return &iamv1.Resource{Kind: "compute.instanceGroup", Id: id}
}

// callerToken returns the IAM token of the incoming request, or "" if the request has none.
func callerToken(ctx context.Context) string {
	md, _ := metadata.FromIncomingContext(ctx)
	if values := md.Get("authorization"); len(values) == 1 {
		if token, ok := strings.CutPrefix(values[0], "Bearer "); ok {
			return token
		}
	}
	return ""
}
