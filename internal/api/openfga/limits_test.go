package openfga_test

import (
	"fmt"
	"strings"
	"testing"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/internal/testing/harness"
	"github.com/pemba-authz/pemba/internal/testing/openfgatest"
	"github.com/pemba-authz/pemba/server"
)

func TestContexts_HaveLimits(t *testing.T) {
	e, _ := openfgatest.Open(t, server.Config{})
	store, _ := e.CreateStore(t.Context(), `type user
type doc
  relations
    define viewer: [user with known]
condition known(names: map<bool>, name: string) {
  names[name]
}`)
	key := openfgatest.KeyFrom("doc:a#viewer@user:ann")
	key.Condition = &fga.RelationshipCondition{Name: "known"}
	_, err := e.API.Write(t.Context(), &fga.WriteRequest{StoreId: store, Writes: &fga.WriteRequestWrites{TupleKeys: []*fga.TupleKey{key}}})
	harness.NoError(t, err)

	const question = `{"tuple_key": {"object": "doc:a", "relation": "viewer", "user": "user:ann"}, "context": {"names": {"a": true}, "name": "a", "other": %s}}`
	for name, c := range map[string]struct{ value, want string }{
		"600 KiB":          {`"` + strings.Repeat("x", 600<<10) + `"`, ""},
		"700 KiB":          {`"` + strings.Repeat("x", 700<<10) + `"`, "the limit is 655360"},
		"brackets in text": {`"\"` + strings.Repeat("{[,", 150_000) + `"`, ""},
		"many numbers":     {"[" + strings.Repeat("0,", 150_000) + "0]", "more than 104856 values"},
		"many arrays":      {"[" + strings.Repeat("[[[[]]]],", 20_000) + "0]", "more than 52428 arrays"},
	} {
		r := e.Send("POST", "/stores/"+store+"/check", fmt.Sprintf(question, c.value), nil)
		if (r.Message == "") != (c.want == "") || !strings.Contains(r.Message, c.want) {
			t.Errorf("%s: got %q, want %q", name, r.Message, c.want)
		}
	}

	// The error of the condition quotes the name, and some clients accept only 8 KiB of headers.
	context, err := structpb.NewStruct(map[string]any{"names": map[string]any{}, "name": strings.Repeat("x", 60_000)})
	harness.NoError(t, err)
	_, err = e.API.Check(t.Context(), &fga.CheckRequest{
		StoreId: store, TupleKey: &fga.CheckRequestTupleKey{Object: "doc:a", Relation: "viewer", User: "user:ann"}, Context: context,
	})
	if size := proto.Size(status.Convert(err).Proto()); err == nil || size > 4<<10 {
		t.Errorf("got an error of %d bytes (%.100v), want an error of at most 4 KiB", size, err)
	}
}
