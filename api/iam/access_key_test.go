package iam

import (
	"strings"
	"testing"
	"time"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/iam/credential"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestAccessKeys_Lifecycle(t *testing.T) {
	s := open(t)
	keys := awscompatibility.NewAccessKeyServiceClient(s.conn)
	id, _ := s.account(t, "robot")
	made := harness.Must(keys.Create(s.ctx, &awscompatibility.CreateAccessKeyRequest{ServiceAccountId: id, Description: "first"}))
	key := made.GetAccessKey()
	if key.GetServiceAccountId() != id || key.GetDescription() != "first" || key.GetCreatedAt() == nil || len(key.GetKeyId()) != 25 ||
		len(made.GetSecret()) != 40 {
		t.Errorf("made %v", made)
	}
	op := harness.Must(keys.Update(s.ctx, &awscompatibility.UpdateAccessKeyRequest{
		AccessKeyId: key.GetId(), Description: "second", UpdateMask: mask("description"),
	}))
	if got := response[*awscompatibility.AccessKey](t, op); got.GetDescription() != "second" || got.GetKeyId() != key.GetKeyId() {
		t.Errorf("updated to %v, want the description second", got)
	}
	if got := harness.Must(keys.Get(s.ctx, &awscompatibility.GetAccessKeyRequest{AccessKeyId: key.GetId()})); got.GetDescription() != "second" {
		t.Errorf("read %v, want the description second", got)
	}
	if got := harness.Must(keys.List(s.ctx, &awscompatibility.ListAccessKeysRequest{ServiceAccountId: id})); len(got.GetAccessKeys()) != 1 {
		t.Errorf("listed %v, want 1 key", got)
	}
	if got := harness.Must(keys.ListOperations(s.ctx, &awscompatibility.ListAccessKeyOperationsRequest{AccessKeyId: key.GetId()})); len(got.GetOperations()) != 2 {
		t.Errorf("operations %v, want 2 operations", got)
	}
	op = harness.Must(keys.Delete(s.ctx, &awscompatibility.DeleteAccessKeyRequest{AccessKeyId: key.GetId()}))
	response[*emptypb.Empty](t, op)
	_, err := keys.Get(s.ctx, &awscompatibility.GetAccessKeyRequest{AccessKeyId: key.GetId()})
	rejected(t, err, "NotFound RESOURCE_NOT_FOUND")
}

func TestCreateEphemeral_ChecksItsFields(t *testing.T) {
	s := open(t)
	keys := awscompatibility.NewTemporaryAccessKeyServiceClient(s.conn)
	made := harness.Must(keys.CreateEphemeral(s.ctx, &awscompatibility.CreateEphemeralAccessKeyRequest{
		SessionName: "x", Duration: durationpb.New(15 * time.Minute),
	}))
	if left := time.Until(made.GetExpiresAt().AsTime()); left < 14*time.Minute || left > 15*time.Minute {
		t.Errorf("expires in %s, want 15m", left)
	}
	for _, r := range []*awscompatibility.CreateEphemeralAccessKeyRequest{
		{}, {SessionName: "a b"}, {SessionName: "x", Policy: "{}"}, {SessionName: "x", Duration: durationpb.New(15*time.Minute - 1)},
	} {
		_, err := keys.CreateEphemeral(s.ctx, r)
		rejected(t, err, "InvalidArgument INVALID_FIELD")
	}
}

// signedNow returns a request signature that is made with the given key at the current time.
func signedNow(keyID, secret, session string) *pb.Signature {
	now := time.Now().UTC()
	day := now.Format("20060102")
	g := &pb.Signature{AccessKeyId: keyID, SessionToken: session, SignTime: timestamppb.New(now), Region: "ru-central1", Service: "s3"}
	g.StringToSign = "AWS4-HMAC-SHA256\n" + now.Format("20060102T150405Z") + "\n" + day + "/ru-central1/s3/aws4_request\n" + strings.Repeat("0", 64)
	g.Signature = credential.SignV4(secret, day, g.GetRegion(), g.GetService(), g.GetStringToSign())
	return g
}

func TestAccessService_AcceptsSignatures(t *testing.T) {
	w := openStage(t, false)
	keys := awscompatibility.NewTemporaryAccessKeyServiceClient(w.conn)
	made := harness.Must(keys.CreateEphemeral(w.ctx, &awscompatibility.CreateEphemeralAccessKeyRequest{SessionName: "backup"}))
	g := signedNow(made.GetAccessKeyId(), made.GetSecret(), made.GetSessionToken())
	who := harness.Must(w.access.Authenticate(w.service, &pb.AuthenticateRequest{Signature: g})).GetCaller()
	if who.GetSubject().GetId() != w.AccountID || who.GetSessionName() != "backup" || who.GetExpireTime().GetSeconds() != made.GetExpiresAt().GetSeconds() {
		t.Errorf("the caller is %v, want the owner in the session backup", who)
	}
	path := []*pb.Resource{w.folder()}
	one := harness.Must(w.access.Authorize(w.service,
		&pb.AuthorizeRequest{Identity: &pb.AuthorizeRequest_Signature{Signature: g}, Permission: "compute.instances.get", ResourcePath: path}))
	many := harness.Must(w.access.BatchAuthorize(w.service, &pb.BatchAuthorizeRequest{
		Identity: &pb.BatchAuthorizeRequest_Signature{Signature: g}, Actions: []*pb.Action{{Permission: "compute.instances.get", ResourcePath: path}},
	}))
	if one.GetDecision() != allowed || !many.GetAllowed() {
		t.Errorf("got %v and %v, want both allowed", one, many)
	}
	g.Region = "other"
	failed(t, errorOf(w.access.Authenticate(w.service, &pb.AuthenticateRequest{Signature: g})), "Unauthenticated SIGNATURE_MISMATCH")
}

func TestAccessService_ChecksTheFieldsOfSignatures(t *testing.T) {
	w := openStage(t, false)
	for field, change := range map[string]func(g *pb.Signature){
		"access_key_id":  func(g *pb.Signature) { g.AccessKeyId = "" },
		"session_token":  func(g *pb.Signature) { g.SessionToken = strings.Repeat("x", 4097) },
		"string_to_sign": func(g *pb.Signature) { g.StringToSign = strings.Repeat("x", 513) },
		"signature":      func(g *pb.Signature) { g.Signature = "00" },
		"sign_time":      func(g *pb.Signature) { g.SignTime = nil },
		"valid_duration": func(g *pb.Signature) { g.ValidDuration = durationpb.New(604801 * time.Second) },
		"region":         func(g *pb.Signature) { g.Region = "" },
		"service":        func(g *pb.Signature) { g.Service = strings.Repeat("x", 65) },
	} {
		g := signedNow("YCAJE", "", "")
		change(g)
		_, err := w.access.Authenticate(w.service, &pb.AuthenticateRequest{Signature: g})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "signature."+field) {
			t.Errorf("%s: got %v, want InvalidArgument for that field", field, err)
		}
	}
	fraction := signedNow("YCAJE", "", "")
	fraction.ValidDuration = durationpb.New(time.Second / 2)
	failed(t, errorOf(w.access.Authenticate(w.service, &pb.AuthenticateRequest{Signature: fraction})), "InvalidArgument INVALID_FIELD")
	failed(t, errorOf(w.access.Authenticate(w.service, &pb.AuthenticateRequest{Signature: signedNow("YCAJE", "", ""), IamToken: "t"})),
		"InvalidArgument INVALID_FIELD")
}
