package iam

import (
	"strings"
	"testing"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/protobuf/proto"

	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func shown(r proto.Message) []byte {
	return parametersOf(r, hasSecrets(r.ProtoReflect().Descriptor()))
}

func TestParameters_HaveNoSecrets(t *testing.T) {
	for name, r := range map[string]proto.Message{
		"IAM token":     &iamv1.RevokeIamTokenRequest{IamToken: "hidden"},
		"refresh token": &iamv1.RevokeRefreshTokenRequest{Filter: &iamv1.RevokeRefreshTokenRequest_RefreshToken{RefreshToken: "hidden"}},
		"assertion":     &iamv1.CreateIamTokenRequest{Identity: &iamv1.CreateIamTokenRequest_Jwt{Jwt: "hidden"}},
		"public key":    &pb.AddKeyRequest{PublicKey: "hidden"},
		"in a message":  &pb.AuthorizeRequest{Identity: &pb.AuthorizeRequest_Signature{Signature: &pb.Signature{SessionToken: "hidden"}}},
	} {
		before := proto.Clone(r)
		if data := shown(r); data == nil || strings.Contains(string(data), "hidden") {
			t.Errorf("%s: got %q, want the request without its secret", name, data)
		}
		if !proto.Equal(r, before) {
			t.Errorf("%s: the request has changed", name)
		}
	}
}

func TestParameters_ShowTheRequest(t *testing.T) {
	r := &iamv1.CreateServiceAccountRequest{FolderId: "f", Name: "robot", Labels: map[string]string{"a": "b"}}
	got := parametersIn(shown(r)).AsMap()
	if got["folder_id"] != "f" || got["name"] != "robot" || got["labels"].(map[string]any)["a"] != "b" {
		t.Errorf("got %v, want the fields of the request", got)
	}
	r.Labels["long"] = strings.Repeat("x", maxParameters)
	got = parametersIn(shown(r)).AsMap()
	if len(got) != 2 {
		t.Errorf("got %v, want 2 fields", got)
	}
	r.Description = strings.Repeat("x", maxParameters)
	if shown(r) != nil {
		t.Error("a long request is kept")
	}
	if parametersIn(nil) != nil || parametersIn([]byte("none x")) != nil {
		t.Error("nothing has parameters")
	}
}
