package strictjson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A selector is a request field that chooses the data to operate on, so leaving it empty by accident is
// dangerous. A field of the native APIs is a selector if its name is listed in selectors, or if its message
// is listed in filters. A test lists all such fields, so renaming one cannot silently disable the check.
var (
	selectors = []protoreflect.Name{"tenant", "only_tenant", "if_unchanged_since", "start_token", "end_token", "caller", "id_prefix", "object_types"}
	filters   = []protoreflect.FullName{proto.MessageName(&pembav1.TupleFilter{}), proto.MessageName(&pembav1.SubjectFilter{})}
	// auditCursor names the cursor field of ReadAuditTrail, which must not be sent empty. Other cursor fields
	// may be empty, because that is how a pagination loop starts.
	auditCursor = proto.MessageName(&pembav1.ReadAuditTrailRequest{}).Append("cursor")
	// releasedShapes names the shapes field of ReleaseSync. Without shapes, the call releases the whole sync.
	releasedShapes = releaseRequest.Append("shapes")

	nativePackages = []protoreflect.FullName{
		proto.MessageName(&pembav1.CheckRequest{}).Parent(), proto.MessageName(&internalpb.ReplicateRequest{}).Parent(),
	}
	// listFilterRequests names the requests that select tuples or shapes with lists. An empty list would select
	// more of them.
	listFilterRequests = []protoreflect.FullName{
		proto.MessageName(&pembav1.ReadRequest{}), proto.MessageName(&pembav1.WatchRequest{}), deletionRequest, releaseRequest,
	}
	releaseRequest     = proto.MessageName(&pembav1.ReleaseSyncRequest{})
	deletionRequest    = proto.MessageName(&pembav1.DeleteMatchingRequest{})
	consistencyMessage = proto.MessageName(&pembav1.Consistency{})
)

func isSelector(f protoreflect.FieldDescriptor) bool {
	return slices.Contains(selectors, f.Name()) || slices.Contains(filters, f.ContainingMessage().FullName()) ||
		f.FullName() == auditCursor || f.FullName() == releasedShapes
}

// Unmarshal decodes a JSON message. It rejects fields such as "tenant" if they are present but empty, which
// usually means that a script used an unset variable. This check is possible only in JSON, because binary
// protobuf cannot distinguish an empty field from an omitted one.
//
// Many encoders write null for every unset field, so null is an error only where it does the most harm: in the
// filter of a deletion, and in place of a consistency mode.
func (c jsonCodec) Unmarshal(text []byte, m proto.Message) error {
	d := m.ProtoReflect().Descriptor()
	if err := c.JSONCodec.Unmarshal(text, m); err != nil {
		return explainJSON(text, d, err)
	}
	mayHaveNullMode := bytes.Contains(text, []byte("null")) && bytes.Contains(text, []byte("consistency"))
	mayHaveEmptySelector := slices.Contains(listFilterRequests, d.FullName()) || bytes.Contains(text, []byte(`""`)) || mayHaveNullMode
	if !slices.Contains(nativePackages, d.ParentFile().Package()) || !mayHaveEmptySelector {
		return nil
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return err
	}
	return findEmptySelector(value, d, d.FullName() == deletionRequest)
}

// findEmptySelector returns an error if value contains an empty selector field (see isSelector). The value is
// decoded JSON, and represents either a message of type d or a list of such messages. In a deletion, a null
// field of a filter counts as empty.
func findEmptySelector(value any, d protoreflect.MessageDescriptor, isDeletion bool) error {
	items, _ := value.([]any)
	for _, item := range items {
		if err := findEmptySelector(item, d, isDeletion); err != nil {
			return err
		}
	}
	object, _ := value.(map[string]any)
	for name, value := range object {
		f := fieldOf(d, name)
		switch {
		case f == nil: // name is a key of a map, not a field
		case value == nil && isDeletion && slices.Contains(filters, d.FullName()):
			return jsonError("", fmt.Sprintf("the filter's field %q is null, so it would match everything", name),
				"give it a value, or make your encoder omit unset fields")
		case value == nil && d.FullName() == consistencyMessage && f.Name() != "any" && hasOnlyNulls(object):
			return jsonError("", fmt.Sprintf(`the consistency mode %q is null, which would mean "any"`, name), `give it a value, or use {"latest": {}}`)
		case f.Message() != nil:
			if err := findEmptySelector(value, f.Message(), isDeletion); err != nil {
				return err
			}
		case isEmpty(value) && isSelector(f):
			return jsonError("", fmt.Sprintf("empty field %q", name), "give it a value, or omit it")
		}
	}
	return nil
}

// isEmpty reports whether a decoded JSON value is an empty string or an empty list.
func isEmpty(value any) bool {
	list, isList := value.([]any)
	return (isList && len(list) == 0) || value == ""
}

func hasOnlyNulls(object map[string]any) bool {
	for _, value := range object {
		if value != nil {
			return false
		}
	}
	return true
}
