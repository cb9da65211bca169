package strictjson

import (
	"errors"
	"math"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// invalidJSONRequests lists invalid requests. The word "secret" is in values, which no error may quote.
var invalidJSONRequests = []struct {
	into        proto.Message
	text, field string
	want        string // the start of the error, after "the request cannot be read: "
}{
	{&pb.CheckRequest{}, `{"object": "document:secret"}`, "object", `"object" must be an object, not a string: its fields are type, id`},
	{&pb.CheckRequest{}, "\n {\"permission\": \"é\",\n\"tenant\": \"ééééééééé\", \"object\": {\"id\": 7, \"type\": \"a\"}}", "object.id",
		`"object.id" must be a string, not a number`},
	{&pb.CheckRequest{}, `{"permission": ["secret"]}`, "permission", `"permission" must be a string, not a list`},
	{&pb.CheckRequest{}, `{"permission": "\ud800 is a secret"}`, "permission", `"permission" must be valid Unicode text`},
	{&pb.CheckRequest{}, `{"consistency": {"latest": true}}`, "consistency.latest",
		`"consistency.latest" must be an object, not a boolean: it has no fields, so write {}`},
	{&pb.CheckRequest{}, `{"contextJson": {"a": "secret"}}`, "contextJson", `"contextJson" must be a string, not an object`},
	{&structpb.Struct{}, `{"a": 1, "a": "secret"}`, "", `the body must be an object with unique keys`},
	{&pb.CheckRequest{}, `["secret"]`, "", `the body must be an object, not a list: its fields are `},

	{&pb.CheckRequest{}, `{"consistncy": "secret"}`, "consistncy", `unknown field "consistncy" in the body: did you mean "consistency"?`},
	{&pb.CheckRequest{}, `{"consistency": {"atleast": "secret"}}`, "consistency.atleast", `unknown field "atleast" in "consistency": did you mean "atLeast"?`},
	{&pb.CheckRequest{}, `{"latest": {}}`, "latest", `unknown field "latest" in the body: it belongs in "consistency"`},
	{&pb.CheckRequest{}, `{"object": {"colour": null}}`, "object.colour", `unknown field "colour" in "object": its fields are type, id`},
	{&pb.CheckRequest{}, `{"contextualTuples": [], "contextual_tuples": []}`, "contextual_tuples", `"contextual_tuples" appears twice`},
	{&pb.CheckRequest{}, `{"consistency": {"latest": {}, "atLeast": "secret"}}`, "consistency.atLeast", `"consistency.atLeast" cannot be combined with "latest"`},

	{&pb.WriteRequest{}, `{"updates": {"operation": "secret"}}`, "updates", `"updates" must be a list, not an object`},
	{&pb.WriteRequest{}, `{"updates": [{}, null]}`, "updates[1]", `"updates[1]" must be an object, not null`},
	{&pb.WriteRequest{}, `{"updates": [{}, {}, {"tuple": {"subject": "user:secret"}}, {}]}`, "updates[2].tuple.subject",
		`"updates[2].tuple.subject" must be an object, not a string: its fields are type, id, relation`},
	{&pb.WriteRequest{}, `{"updates": [{"operation": "secret"}]}`, "updates[0].operation", `"updates[0].operation" must be one of OPERATION_`},
	{&pb.WriteRequest{}, `{"updates": [{"tuple": {"expire_time": "secret"}}]}`, "updates[0].tuple.expire_time",
		`"updates[0].tuple.expire_time" must be a time such as "2030-01-02T15:04:05Z":`},
	{&pb.ReadRequest{}, `{"filter": {"ids": ["a", 1]}}`, "filter.ids[1]", `"filter.ids[1]" must be a string, not a number`},
	{&pb.ReadRequest{}, `{"limit": -1}`, "limit", `"limit" must be an integer from 0 to 4294967295:`},
	{&pb.ReadRequest{}, `{"limit": true}`, "limit", `"limit" must be an integer from 0 to 4294967295, not a boolean`},
	{&errdetails.ErrorInfo{}, `{"metadata": ["secret"]}`, "metadata", `"metadata" must be an object, not a list`},
	{&errdetails.ErrorInfo{}, `{"metadata": {"a": "secret", "b": 1}}`, "metadata.b", `"metadata.b" must be a string, not a number`},
	{&errdetails.ErrorInfo{}, `{"metadata": {"a": "secret", "a": ""}}`, "metadata.a", `the key of "metadata.a" is invalid or appears twice`},
	{&errdetails.RetryInfo{}, `{"retryDelay": 5}`, "retryDelay", `"retryDelay" must be a duration in seconds such as "90s", not a number`},

	{&pb.CheckRequest{}, "{\"tenant\": \"a\",\n \"permission\": secret}", "", "it is not valid JSON at line 2, column 16"},
	{&pb.CheckRequest{}, `{"tenant": "secret`, "", "it is not valid JSON at line 1, column 18"},
	{&pb.CheckRequest{}, ``, "", "it is not valid JSON at line 1, column 1"},
}

// rejectionOf decodes text into a message of the same type as like, and returns the JSON codec's error.
func rejectionOf(t *testing.T, text string, like proto.Message) *authz.Error {
	t.Helper()
	err := Codec(protoregistry.GlobalTypes).Unmarshal([]byte(text), like.ProtoReflect().New().Interface())
	e, ok := errors.AsType[*authz.Error](err)
	if !ok || e.Reason != apierr.InvalidRequest {
		t.Fatalf("%s: got %v, want an error with the reason %s", text, err, apierr.InvalidRequest)
	}
	return e
}

func TestJSONError_SaysWhereAndWhatWasExpected(t *testing.T) {
	for _, c := range invalidJSONRequests {
		e := rejectionOf(t, c.text, c.into)
		got := strings.TrimPrefix(e.Error(), "the request cannot be read: ")
		if !strings.HasPrefix(got, c.want) || e.Field != c.field || strings.Contains(got, "secret") {
			t.Errorf("%s:\n got %s (field %q)\nwant %s (field %q)", c.text, got, e.Field, c.want, c.field)
		}
	}
}

func TestJSONError_SuggestsAnEnumValue(t *testing.T) {
	for _, name := range []string{"touch", "OPERATION_TUOCH", "operation_touch"} {
		e := rejectionOf(t, `{"updates": [{"operation": "`+name+`"}]}`, &pb.WriteRequest{})
		if want := `did you mean "OPERATION_TOUCH"?`; e.Fix != want {
			t.Errorf("%s: got %q, want %q", name, e.Fix, want)
		}
	}
}

func TestJSONError_StopsInDeepNesting(t *testing.T) {
	const depth = 1000
	text := strings.Repeat(`{"nestedType": [`, depth) + "7" + strings.Repeat("]}", depth)
	e := rejectionOf(t, text, &descriptorpb.DescriptorProto{})
	if got := strings.Count(e.Field, "nestedType"); got != maxExplainedDepth {
		t.Errorf("got a path of %d fields, want %d", got, maxExplainedDepth)
	}
}

// The guard reserves memory for decoding a request, but none for explaining its error.
func TestJSONError_DoesNotCopyALargeRequest(t *testing.T) {
	text := []byte(`{"updates": [{"tuple": {"object": {"id": ["` + strings.Repeat(`\"]}x`, 200_000) + `"]}}}]}`)
	m := &pb.WriteRequest{}
	cause := protojson.Unmarshal(text, m)
	// Other goroutines allocate too, so take the best of several attempts.
	least := uint64(math.MaxUint64)
	for range 3 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		e := explainJSON(text, m.ProtoReflect().Descriptor(), cause)
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
		if want := "updates[0].tuple.object.id"; e.Field != want {
			t.Fatalf("got the field %q, want %q", e.Field, want)
		}
	}
	if least > uint64(len(text)) {
		t.Errorf("explaining %d bytes allocates %d, want less", len(text), least)
	}
}

func FuzzJSONError(f *testing.F) {
	for _, c := range invalidJSONRequests {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, m := range []proto.Message{&pb.CheckRequest{}, &pb.WriteRequest{}, &errdetails.ErrorInfo{}} {
			err := Codec(protoregistry.GlobalTypes).Unmarshal([]byte(text), m)
			if err != nil && len(err.Error()) > 4096 {
				t.Errorf("got an error of %d bytes, want at most 4096", len(err.Error()))
			}
		}
	})
}
