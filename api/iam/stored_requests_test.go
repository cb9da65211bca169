package iam

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/api/guard"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// wireFormat describes the binary encoding of a message by the numbers and types of its fields. It includes reserved numbers.
func wireFormat(m protoreflect.MessageDescriptor) string {
	var fields []string
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		text := f.Kind().String()
		if f.Message() != nil {
			text = wireFormat(f.Message())
		}
		if f.Cardinality() == protoreflect.Repeated {
			text = "[]" + text
		}
		fields = append(fields, fmt.Sprintf("%d:%s", f.Number(), text))
	}
	for i := range m.ReservedRanges().Len() {
		fields = append(fields, fmt.Sprintf("%d:reserved", m.ReservedRanges().Get(i)[0]))
	}
	slices.Sort(fields)
	return "{" + strings.Join(fields, " ") + "}"
}

// The audit trail stores each write request as its message name and its binary encoding. Message names, field
// numbers and field types are therefore part of the storage format, and must not change. "buf breaking" does
// not check this, because the messages are beta. Fields may still be renamed.
func TestStoredRequests_KeepTheirWireFormat(t *testing.T) {
	var got []string
	rules := newInterceptor(Config{}).adminService().Rules
	methods := pb.File_pemba_iam_v1_admin_service_proto.Services().Get(0).Methods()
	for i := range methods.Len() {
		if m := methods.Get(i); rules[string(m.Name())].Kind == guard.KindWrite {
			got = append(got, string(m.Input().FullName())+" "+wireFormat(m.Input())+"\n")
		}
	}
	slices.Sort(got)
	want := slices.Collect(strings.Lines(harness.ReadFile(t, "testdata/stored-requests.txt")))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("stored audit events must stay readable: update testdata/stored-requests.txt only to add a message or a field, "+
			"or to reserve a number (-want +got):\n%s\nall requests:\n%s", diff, strings.Join(got, ""))
	}
}
