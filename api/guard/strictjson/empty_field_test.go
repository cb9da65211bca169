package strictjson

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// requestFields returns the fields of all requests of the native APIs, including those of nested messages.
func requestFields() []protoreflect.FieldDescriptor {
	var queue []protoreflect.MessageDescriptor
	for _, name := range nativePackages {
		protoregistry.GlobalFiles.RangeFilesByPackage(name, func(file protoreflect.FileDescriptor) bool {
			for i := range file.Services().Len() {
				methods := file.Services().Get(i).Methods()
				for j := range methods.Len() {
					queue = append(queue, methods.Get(j).Input())
				}
			}
			return true
		})
	}
	var fields []protoreflect.FieldDescriptor
	for seen := map[protoreflect.FullName]bool{}; len(queue) > 0; queue = queue[1:] {
		message := queue[0]
		if seen[message.FullName()] {
			continue
		}
		seen[message.FullName()] = true
		for i := range message.Fields().Len() {
			field := message.Fields().Get(i)
			fields = append(fields, field)
			if field.Message() != nil {
				queue = append(queue, field.Message())
			}
		}
	}
	return fields
}

// If this test fails after you have renamed a field, add the new name to selectors before you update the list.
func TestSelectors_MatchTheIntendedFields(t *testing.T) {
	want := []string{
		"ListObjectsRequest.id_prefix",
		"ListSubjectsRequest.id_prefix",
		"ReadAuditTrailRequest.caller",
		"ReadAuditTrailRequest.cursor",
		"ReadChangesRequest.end_token",
		"ReadChangesRequest.start_token",
		"RegisterSyncRequest.if_unchanged_since",
		"ReleaseSyncRequest.shapes",
		"ReplicateStart.object_types",
		"ReplicateStart.start_token",
		"WatchRequest.object_types",
		"WatchRequest.start_token",
		"WriteSchemaRequest.if_unchanged_since",
	}
	var got []string
	unused := slices.Clone(selectors)
	for _, f := range requestFields() {
		unused = slices.DeleteFunc(unused, func(name protoreflect.Name) bool { return name == f.Name() })
		switch {
		case (f.Kind() == protoreflect.StringKind && strings.HasSuffix(string(f.Name()), "tenant")) || slices.Contains(filters, f.ContainingMessage().FullName()):
			if !isSelector(f) {
				t.Errorf("%s may be empty, want it among the selectors", f.FullName())
			}
		case isSelector(f):
			got = append(got, string(f.ContainingMessage().Name()+"."+f.Name()))
		}
	}
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("fields that must not be empty (-want +got):\n%s", diff)
	}
	if len(unused) > 0 {
		t.Errorf("no request has the selectors %v", unused)
	}
}
