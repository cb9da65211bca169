package main

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"time"

	yciam "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-sdk/v2/credentials"
	"github.com/yandex-cloud/go-sdk/v2/pkg/iamkey"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/iam/iamclient"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// config specifies how to connect to pemba.
type config struct {
	Pemba string // HOST:PORT
	TLS   bool
	// KeyFile is the path of the key file of this service's own service account.
	KeyFile string
}

// iamClient wraps the calls that this service makes to pemba's IAM, all as the service's account.
type iamClient struct {
	*iamclient.Client
	admin iamv1.AdminServiceClient
	keys  yciam.KeyServiceClient
}

func connect(ctx context.Context, c config) (*iamClient, error) {
	// The server can take several seconds to generate a key.
	cluster := client.Config{Addrs: []string{c.Pemba}, Timeout: time.Minute}
	if c.TLS {
		cluster.TLS = &tls.Config{}
	}
	pemba, err := iamclient.Dial(ctx, iamclient.Config{Client: cluster, KeyFile: c.KeyFile})
	if err != nil {
		return nil, err
	}
	return &iamClient{Client: pemba, admin: iamv1.NewAdminServiceClient(pemba.Conn()), keys: yciam.NewKeyServiceClient(pemba.Conn())}, nil
}

// authorize returns an error unless the owner of token has permission on path[0]. The path lists
// the resource and its ancestors up to a folder. Take it from this service's own records, not from
// the caller.
func (i *iamClient) authorize(ctx context.Context, token, permission string, path ...iamclient.Resource) error {
	result, err := i.Authorize(ctx, iamclient.AuthorizeRequest{IAMToken: token, Permission: permission, ResourcePath: path})
	switch {
	case errors.Is(err, iamclient.ErrUnauthenticated):
		return status.Error(codes.Unauthenticated, err.Error())
	case status.Code(err) == codes.Unauthenticated || status.Code(err) == codes.PermissionDenied:
		// pemba has rejected this service's own credentials, which is not the caller's fault.
		return notSetUp(err)
	case err != nil:
		return err
	case !result.Allowed:
		return status.Errorf(codes.PermissionDenied, "%s lacks the permission %s on %s/%s", result.Subject, permission, path[0].Kind, path[0].ID)
	}
	return nil
}

// register tells pemba about a new group and the service account that it runs as. In the same step,
// pemba checks that this service may register groups and that the user may use the account.
func (i *iamClient) register(ctx context.Context, id, folderID, accountID, userToken string) error {
	_, err := i.admin.RegisterResource(ctx, &iamv1.RegisterResourceRequest{
		Resource:         message(groupResource(id)),
		Parent:           message(iamclient.Folder(folderID)),
		ServiceAccountId: accountID,
		UserIamToken:     userToken,
	})
	return registrationError(err)
}

// changeAccount tells pemba that a group now runs as another service account. pemba checks that
// the user may use that account.
func (i *iamClient) changeAccount(ctx context.Context, id, accountID, userToken string) error {
	_, err := i.admin.UpdateResource(ctx, &iamv1.UpdateResourceRequest{
		Resource:         message(groupResource(id)),
		ServiceAccountId: accountID,
		UserIamToken:     userToken,
		UpdateMask:       &fieldmaskpb.FieldMask{Paths: []string{"service_account_id"}},
	})
	return registrationError(err)
}

// unregister removes a group from pemba. It succeeds if the group is not registered.
func (i *iamClient) unregister(ctx context.Context, id string) error {
	_, err := i.admin.UnregisterResource(ctx, &iamv1.UnregisterResourceRequest{Resource: message(groupResource(id))})
	return unlessNotFound(err)
}

// createKey creates a key with which a group can sign in as its service account.
func (i *iamClient) createKey(ctx context.Context, groupID, accountID string) (*iamkey.Key, error) {
	created, err := i.keys.Create(ctx, &yciam.CreateKeyRequest{ServiceAccountId: accountID, Description: "instance group " + groupID})
	if err != nil {
		return nil, err
	}
	return iamkey.New(created), nil
}

// deleteKey deletes a key of a service account. It succeeds if the key does not exist.
func (i *iamClient) deleteKey(ctx context.Context, id string) error {
	_, err := i.keys.Delete(ctx, &yciam.DeleteKeyRequest{KeyId: id})
	return unlessNotFound(err)
}

// tokenOf exchanges a key for an IAM token of its account.
func (i *iamClient) tokenOf(ctx context.Context, key *iamkey.Key) (string, error) {
	creds, err := credentials.ServiceAccountKey(key)
	if err != nil {
		return "", err
	}
	request, err := creds.IAMTokenRequest()
	if err != nil {
		return "", err
	}
	token, err := yciam.NewIamTokenServiceClient(i.Conn()).Create(ctx,
		&yciam.CreateIamTokenRequest{Identity: &yciam.CreateIamTokenRequest_Jwt{Jwt: request.Token}})
	return token.GetIamToken(), err
}

// registrationError converts an error from registering a group to an error for the user. If pemba rejected
// this service rather than the user, the result reports that the service is not set up.
func registrationError(err error) error {
	e, ok := errors.AsType[*client.Error](err)
	if !ok {
		return err
	}
	info := infoOf(e.Cause)
	if e.Reason == client.ReasonCallerNotRegistrar || (e.Code == codes.Unauthenticated && info.GetMetadata()["field"] != "user_iam_token") {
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

func groupResource(id string) iamclient.Resource {
	return iamclient.Resource{Kind: "compute.instanceGroup", ID: id}
}

func message(r iamclient.Resource) *iamv1.Resource { return &iamv1.Resource{Kind: r.Kind, Id: r.ID} }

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
