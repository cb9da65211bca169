package strictjson

import (
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Ignoring a misplaced consistency field could serve stale data. SpiceDB's requests have a consistency field
// of the same form.
func TestGatewayCodec_RejectsAMisplacedConsistency(t *testing.T) {
	codec := GatewayCodec(FieldPolicy{IsStrict: func(protoreflect.MessageDescriptor) bool { return false }}, new(atomic.Uint64))
	err := codec.NewDecoder(strings.NewReader(`{"latest": {}}`)).Decode(&pembav1.CheckRequest{})
	if want := `it belongs in "consistency"`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %s", err, want)
	}
}
