package native

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// mergeStream merges the messages of a stream into one. It follows protobuf's merge rules, with the
// exceptions that the .proto files describe.
func mergeStream(messages []*dynamicpb.Message) *dynamicpb.Message {
	last := messages[len(messages)-1]
	merged := dynamicpb.NewMessage(last.Descriptor())
	fields := last.Descriptor().Fields()
	var data []byte
	for _, m := range messages {
		proto.Merge(merged, m)
		if f := fields.ByName("data"); f != nil {
			data = append(data, m.Get(f).Bytes()...)
			merged.Set(f, protoreflect.ValueOfBytes(data))
		}
		if f := fields.ByName("unsafe_relations"); f != nil && m.Has(f) {
			merged.Set(f, proto.CloneOf(m).Get(f))
		}
	}
	if f := fields.ByName("cursor"); f != nil {
		merged.Set(f, last.Get(f))
	}
	return merged
}

func TestJSON_EveryStreamDocumentEqualsItsMergedMessages(t *testing.T) {
	f, url := serveJSON(t, guard.Config{})
	start := f.touch(t, "doc:a#viewer@group:staff#member")
	touchMany(t, f, 600, "")
	members := make([]string, 40)
	for i := range members {
		members[i] = fmt.Sprintf("group:staff#member@user:u%d", i)
	}

	// restore writes what the deletions below delete, so that each call has the same effect.
	restore := func() {
		f.touch(t, append(members, "doc:c#owner@user:u1", "doc:d#banned@user:u1", "doc:d#viewer@user:*")...)
	}
	restore()

	harness.Must(f.tenants.CreateTenant(deadline(t), &pembav1.CreateTenantRequest{Name: "empty"}))
	harness.Must(f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Tenant: "empty", Schema: testSchema}))
	const leaver = `"subject": {"type": "user", "id": "u1"}`
	var preview pembav1.PreviewOffboardingResponse
	getDocument(t, url, pembav1.ReviewService_PreviewOffboarding_FullMethodName, "{"+leaver+"}", &preview)

	untested := map[string]bool{}
	for path := range streamResponses {
		untested[shortName(path)] = true
	}
	// These streams cannot be returned as one JSON document, because they never end or require gRPC.
	for _, method := range []string{"TupleService/Watch", "ReplicationService/Replicate", "TupleService/Import", "PermissionService/StreamCheck"} {
		delete(untested, method)
	}

	for _, c := range []struct {
		method, request string
		minMessages     int
	}{
		{"PermissionService/ListObjects", `{"type": "doc", "permission": "view", ` + anna + `}`, 2},
		{"PermissionService/ListObjects", `{"type": "doc", "permission": "view", "limit": 100, ` + anna + `}`, 2},
		{"PermissionService/ListSubjects", `{` + aQuery + `, "subjectType": "user"}`, 2},
		{"TupleService/Read", `{"filter": {"type": "doc"}}`, 2},
		{"TupleService/Export", `{}`, 2},
		{"TupleService/ReadChanges", fmt.Sprintf(`{"startToken": %q}`, start), 2},
		{"AuditService/ReadAuditTrail", `{"tenant": "default"}`, 1},
		{"ClusterService/Backup", `{}`, 1},
		{"ReviewService/Review", `{"target": {"type": "doc", "id": "a"}, "maxRows": 5}`, 2},
		{"ReviewService/Review", `{"target": {"type": "user", "id": "anna"}, "asSubject": true, "csv": true}`, 2},
		{"ReviewService/PreviewOffboarding", "{" + leaver + "}", 2},
		{"ReviewService/Offboard", fmt.Sprintf(`{"planId": %q, %s}`, preview.GetOffboarding().GetPlanId(), leaver), 2},
		{"TupleService/DeleteMatching", `{"filter": {"type": "group"}, "allowBroadFilter": true}`, 1},
		{"TupleService/DeleteObject", `{"object": {"type": "user", "id": "u1"}}`, 2},
	} {
		delete(untested, c.method)
		t.Run(c.method, func(t *testing.T) {
			if c.method == "ClusterService/Backup" {
				testnode.RequireRaft(t, "backs up all tenants at once")
			}
			m := jsonMethod{path: "/pemba.v1." + c.method, request: c.request}
			decode := func(text []byte) *dynamicpb.Message {
				message := dynamicpb.NewMessage(streamResponses[m.path])
				harness.NoError(t, protojson.Unmarshal(text, message))
				return message
			}

			restore()
			reply, lines := m.post(t, url, jsonLines)
			if reply.StatusCode != http.StatusOK || bytes.Count(lines, []byte("\n")) < c.minMessages {
				t.Fatalf("got the status %d and %.300s, want at least %d messages", reply.StatusCode, lines, c.minMessages)
			}

			// Two calls differ in their tokens and times, so first merge exactly these messages.
			document := newJSONDocument(streamResponses[m.path])
			var messages []*dynamicpb.Message
			for line := range bytes.Lines(lines) {
				var l struct{ Result json.RawMessage }
				harness.NoError(t, json.Unmarshal(line, &l))
				messages = append(messages, decode(l.Result))
				harness.Must(document.add(l.Result))
			}

			var text bytes.Buffer
			harness.NoError(t, document.writeTo(&text))
			want := mergeStream(messages)
			if got := decode(text.Bytes()); !proto.Equal(want, got) {
				t.Errorf("the document (-messages +got):\n%s", cmp.Diff(want, got, protocmp.Transform()))
			}

			// The document of another call has the same fields.
			restore()
			got := dynamicpb.NewMessage(streamResponses[m.path])
			getDocument(t, url, m.path, m.request, got)
			want.Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
				if !got.Has(field) {
					t.Errorf("the served document lacks %s", field.Name())
				}
				return true
			})
		})
	}

	if len(untested) > 0 {
		t.Errorf("there is no case for %v", untested)
	}
}
