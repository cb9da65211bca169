package cli

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	iampb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestPrintMessageWith_AppendsTheField(t *testing.T) {
	for want, m := range map[string]*pb.Object{
		`{"type":"doc","id":"}","cursor":"a<b"}`: {Type: "doc", Id: "}"},
		`{"cursor":"a<b"}`:                       {},
	} {
		var out strings.Builder
		if err := PrintMessageWith(&out, m, "cursor", "a<b"); err != nil || out.String() != want+"\n" {
			t.Errorf("got %q and the error %v, want %q", out.String(), err, want)
		}
	}
}

func TestPrintSparseMessage_KeepsFalseVerdicts(t *testing.T) {
	for want, m := range map[string]proto.Message{
		`{"kind":"KIND_WRITE","metadata_complete":false,"contexts_complete":true}`: &pb.AuditRecord{Kind: pb.AuditRecord_KIND_WRITE, ContextsComplete: true},
		`{"change_reason":"a<b"}`: &pb.AuditRecord{ChangeReason: "a<b"},
		`{"allowed":false}`:       &iampb.BatchAuthorizeResponse{},
		`{"revived_items":[{"complete":true},{"count":"7","complete":false}]}`: &pb.ResetTimeResponse{RevivedItems: []*pb.RevivedItems{{Complete: true}, {Count: 7}}},
	} {
		var out strings.Builder
		if err := PrintSparseMessage(&out, m); err != nil || out.String() != want+"\n" {
			t.Errorf("got %q and the error %v, want %q", out.String(), err, want)
		}
	}
}
