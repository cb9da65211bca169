package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// The tests in this file find the fields of requests by reflection, so they also cover fields that are added later.

// methodsWithOneRequest returns the methods that are served as JSON, each with its entry in jsonRequests.
func methodsWithOneRequest() (all []jsonMethod) {
	for _, s := range jsonServices {
		methods := harness.Must(protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.ServiceName))).(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			if m := methods.Get(i); !m.IsStreamingClient() {
				path := "/" + s.ServiceName + "/" + string(m.Name())
				all = append(all, jsonMethod{MethodDescriptor: m, path: path, request: jsonRequests[shortName(path)]})
			}
		}
	}
	return all
}

// firstResponse sends a request to m, and returns the first message of the response.
func (m jsonMethod) firstResponse(t *testing.T, conn *grpc.ClientConn, request proto.Message) (*dynamicpb.Message, error) {
	ctx, cancel := context.WithCancel(deadline(t))
	defer cancel()
	stream := harness.Must(conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, m.path))
	if err := stream.SendMsg(request); !errors.Is(err, io.EOF) {
		harness.NoError(t, err)
	}
	reply := dynamicpb.NewMessage(m.Output())
	return reply, stream.RecvMsg(reply)
}

// A fieldPath leads from a request to a field that is not a message.
type fieldPath []protoreflect.FieldDescriptor

func (p fieldPath) String() string {
	var names []string
	for _, f := range p {
		names = append(names, f.TextName())
	}
	return strings.Join(names, ".")
}

func (p fieldPath) last() protoreflect.FieldDescriptor { return p[len(p)-1] }

// leafFields returns the paths of all fields in d and its nested messages, each with the given prefix.
func leafFields(t *testing.T, d protoreflect.MessageDescriptor, prefix fieldPath) (paths []fieldPath) {
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		path := append(slices.Clone(prefix), f)
		switch {
		case f.IsMap():
			t.Errorf("%s is a map, which these tests do not support yet", f.FullName())
		case f.Message() == nil:
			paths = append(paths, path)
		case !slices.Contains(prefix, f):
			paths = append(paths, leafFields(t, f.Message(), path)...)
		}
	}
	return paths
}

// with returns a copy of request in which the field at p has the value. In a list of messages, it changes the
// first one. To a list of other values, it appends.
func (p fieldPath) with(request proto.Message, value protoreflect.Value) proto.Message {
	request = proto.Clone(request)
	m := request.ProtoReflect()
	for _, f := range p[:len(p)-1] {
		switch v := m.Mutable(f); {
		case !f.IsList():
			m = v.Message()
		case v.List().Len() == 0:
			m = v.List().AppendMutable().Message()
		default:
			m = v.List().Get(0).Message()
		}
	}
	if p.last().IsList() {
		m.Mutable(p.last()).List().Append(value)
	} else {
		m.Set(p.last(), value)
	}
	return request
}

// hasField reports whether d has the field or oneof that a path such as "updates[0].tuple" names.
func hasField(d protoreflect.MessageDescriptor, path string) bool {
	name, rest, isNested := strings.Cut(regexp.MustCompile(`\[\d+\]`).ReplaceAllString(path, ""), ".")
	f := d.Fields().ByTextName(name)
	if !isNested {
		return f != nil || d.Oneofs().ByName(protoreflect.Name(name)) != nil
	}
	return f != nil && f.Message() != nil && hasField(f.Message(), rest)
}

func TestErrors_NameOnlyFieldsThatTheRequestHas(t *testing.T) {
	f, _ := serveJSON(t, guard.Config{})
	named := 0
	for _, m := range methodsWithOneRequest() {
		// With an invalid token, these requests would fail before their other fields are examined.
		if m.Name() == "Watch" || m.Name() == "ReadChanges" {
			m.request = `{"startToken": "` + f.touch(t, "doc:a#owner@user:bob") + `"}`
		}
		reported := map[string]bool{}
		for _, path := range leafFields(t, m.Input(), nil) {
			if path.last().Kind() != protoreflect.StringKind {
				continue
			}
			for _, value := range []string{"", "absent", "not valid", "_iam", "*", strings.Repeat("x", 2000)} {
				_, err := m.firstResponse(t, f.conn, path.with(m.message(t), protoreflect.ValueOfString(value)))
				field := failureOf(err).Field
				if field == "" {
					continue
				}
				named++
				if !hasField(m.Input(), field) && !reported[field] {
					reported[field] = true
					t.Errorf("%s with %s = %.20q: the error names %s, which the request lacks: %.100v", m.Name(), path, value, field, err)
				}
			}
		}
	}
	if named < 1000 {
		t.Errorf("got %d errors that name a field, want at least 1,000", named)
	}
}

const aContextualTuple = `"contextualTuples": [{"object": {"type": "doc", "id": "a"}, "relation": "viewer", "subject": {"type": "user", "id": "x"}, ` +
	`"caveat": {"name": "adult"}}]`

// firstPages has a request for each paginated method whose first response has a cursor.
var firstPages = map[protoreflect.Name]string{
	"ListObjects":  `{"type": "doc", "permission": "view", ` + anna + `, "limit": 1, ` + aContextualTuple + `}`,
	"ListSubjects": `{` + aQuery + `, "subjectType": "user", "limit": 1, ` + aContextualTuple + `}`,
	"Read":         `{"filter": {"type": "doc", "subject": {"type": "user"}}, "limit": 1}`,
	"Export":       `{"filter": {"type": "doc", "subject": {"type": "user"}}}`,
}

// notInCursor matches the fields, as METHOD.PATH, that may differ between the pages of one query.
var notInCursor = regexp.MustCompile(`^(` + strings.Join([]string{
	`\w+\.(cursor|limit|count_only)`,
	`\w+\.consistency\..*`,                         // the cursor has the revision
	`Export\.filter\.(ids|relations|subject\.ids)`, // only Read accepts them
	`ListTenants\.page_(size|token)`,               // the token is just a name, so a filter would need a real cursor
	`ReadAuditTrail\..*`,                           // beta; the cursor is a position that suits any filter
}, "|") + `)$`)

// otherValue returns a valid value for the field at p that differs from its value in firstPages. For an
// unsupported kind of field, it returns an invalid Value.
func otherValue(p fieldPath) protoreflect.Value {
	switch p.last().Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(7)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(7)
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(4e9)
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(7)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	case protoreflect.StringKind:
		byName := map[string]string{"type": "group", "relation": "owner", "relations": "owner", "context_json": `{"age": 1}`}
		return protoreflect.ValueOfString(cmp.Or(byName[p.last().TextName()], "other"))
	}
	return protoreflect.Value{}
}

func TestCursors_DependOnEveryFieldOfTheQuery(t *testing.T) {
	var tuples []string
	for i := range readBatch + 1 {
		tuples = append(tuples, fmt.Sprintf("doc:%d#owner@user:anna", i), fmt.Sprintf("doc:a#owner@user:%d", i))
	}
	f := openWith(t, tuples...)
	harness.Must(f.tenants.CreateTenant(deadline(t), &pembav1.CreateTenantRequest{Name: "other"}))
	harness.Must(f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Tenant: "other", Schema: testSchema}))
	for _, m := range methodsWithOneRequest() {
		cursor := m.Input().Fields().ByName("cursor")
		if cursor == nil && m.Input().Fields().ByName("page_token") == nil {
			continue
		}
		paths := slices.DeleteFunc(leafFields(t, m.Input(), nil), func(p fieldPath) bool { return notInCursor.MatchString(fmt.Sprint(m.Name(), ".", p)) })
		if len(paths) == 0 {
			continue
		}
		text, ok := firstPages[m.Name()]
		if !ok {
			t.Errorf("%s is paginated and has the fields %v: add it to firstPages", m.Name(), paths)
			continue
		}
		request := dynamicpb.NewMessage(m.Input())
		harness.NoError(t, protojson.Unmarshal([]byte(text), request))
		page := harness.Must(m.firstResponse(t, f.conn, request))
		request.Set(cursor, page.Get(m.Output().Fields().ByName("cursor")))
		if _, err := m.firstResponse(t, f.conn, request); err != nil || !request.Has(cursor) {
			t.Fatalf("%s: got the cursor %q and the error %v, want a second page", m.Name(), request.Get(cursor), err)
		}
		for _, path := range paths {
			value := otherValue(path)
			if !value.IsValid() {
				t.Errorf("%s: %s has the kind %s: add it to otherValue", m.Name(), path, path.last().Kind())
				continue
			}
			want := "CURSOR_MISMATCH"
			if path.String() == "tenant" && !testnode.UsesRaft() {
				want = "INVALID_CURSOR" // On a database, each tenant signs cursors with its own secret.
			}
			if _, err := m.firstResponse(t, f.conn, path.with(request, value)); failureOf(err).Reason != want {
				t.Errorf("%s with another %s: got %v, want %s; add the field to the cursor's digest, or to notInCursor", m.Name(), path, err, want)
			}
		}
	}
}
