package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// Two nodes differ only in tenants that a caller may not use. Every method and HTTP route must give that
// caller the same responses, errors and pages on both. Package api/iam does the same for the methods of
// organizations.
func TestConformance_NoResponseDependsOnAnotherTenant(t *testing.T) {
	issuer := oidctest.New(t).URL
	alone, crowded := observeNode(t, issuer, false), observeNode(t, issuer, true)
	served := 0
	for call, want := range alone {
		if diff := gocmp.Diff(want, crowded[call]); diff != "" {
			t.Errorf("%s (-alone +beside other tenants):\n%s", call, diff)
		}
		if !strings.HasPrefix(want, "error") {
			served++
		}
	}
	if served < 110 {
		t.Errorf("only %d calls have succeeded, so the test compares little", served)
	}
}

// mayDiffer matches the exceptions that the threat model lists: tokens, cursors and IDs that contain revisions, the revisions
// themselves, times, and what is random. The size of a store includes a time as text. Whether a field is present must not differ.
var mayDiffer = regexp.MustCompile(`"(\w*([tT]oken|[cC]ursor|[rR]evision|[tT]ime|At|_at|[iI]ncarnation)\w*` +
	`|timestamp|registrationId|planId|data|correlationId)": *"[^"]+"` +
	// The binary form of an error's details has its map in a random order. The field "debug" repeats it.
	`|"value": *"C[\w+/]{20,}"` +
	`|"id": *"[\w-]+-\d+-\d+"|\b[0-9A-Z]{26}\b|\bpt1_[\w-]+|"openfgaStoreName": *"store", *"sizeBytes": *"\d+"`)

// observeNode starts a node, and returns what each method tells a caller that is limited to one tenant and
// one OpenFGA store.
func observeNode(t *testing.T, issuer string, hasOthers bool) map[string]string {
	n := openConformance(t, defaultLimits, func(c *Config) {
		// The issuer adds the routes of the console's sign-in, and the URL adds AuthZEN's metadata routes.
		c.OIDC, c.PublicURL = OIDCConfig{Issuer: issuer, Audience: "pemba"}, "http://localhost"
	})

	// disturb gives other tenants the same IDs as the caller has, between the caller's own changes.
	disturb := func() {
		if !hasOthers {
			return
		}
		for _, name := range []string{"before", "theirs"} {
			n.createTenant(name)
			n.addViewer(name, "a", "eve")
			n.addViewer(name, "secret", "ann")
			n.callForTenant(name, n.keys.of["without-write"], pb.TupleService_Write_FullMethodName)
		}
		n.createStore()
	}

	disturb()
	n.createTenant("mine")
	store := n.createStore()
	for _, user := range []string{"ann", "bob"} {
		n.addViewer("mine", "a", user)
		n.addViewer("mine", user, "ann")
		disturb()
	}
	n.createTenant("last")

	n.keys.add(t, "observer", "scopes=check,read,write,schema,watch,tenant,audit", "tenants=mine,"+store)
	n.keys.write(t, "")
	n.Reload()
	n.eventually("the key is loaded", func() bool {
		return n.client.callEmpty(n.keys.of["observer"], pb.CallerService_WhoAmI_FullMethodName).GetReason() == ""
	})

	// Skip the IAM's own API, which has no tenants, and probes, which return only the node's random IDs.
	methods := slices.DeleteFunc(n.methods(), func(m guard.Method) bool { return !m.IsRoute && m.Auth != guard.AuthKey && m.Auth != guard.AuthNone })
	for _, pattern := range aliasRoutes {
		methods = append(methods, guard.Method{Name: pattern, IsRoute: true})
	}
	slices.SortStableFunc(methods, func(a, b guard.Method) int {
		return cmp.Or(cmp.Compare(callOrder(a), callOrder(b)), cmp.Compare(a.Name, b.Name))
	})

	seen := map[string]string{}
	for _, m := range methods {
		tenants := map[string]string{"its tenant": "mine", "a foreign tenant": "theirs"}
		switch {
		case m.Tenant == "store_id":
			tenants["its tenant"] = store
		case m.Scopes == authz.ScopeAudit:
			tenants["all tenants"] = ""
		}

		for name, tenant := range tenants {
			read := n.readPages
			if m.IsRoute {
				read = n.readRoute
			}
			seen[routeOrName(m)+" for "+name] = mayDiffer.ReplaceAllString(read(m, tenant), "$1*")
		}
	}
	return seen
}

const evaluation = `{"subject": {"type": "user", "id": "ann"}, "action": {"name": "viewer"}, "resource": {"type": "doc", "id": "a"}}`

// routeBodies has a row for each route that serves no gRPC method, with the body of its request.
var routeBodies = map[string]string{
	"/": "", "GET /{$}": "", "GET /healthz": "", "GET /openapi.json": "", "GET /trial/watch": "",
	"GET /console": "", "GET /console/": "", "GET /console/files.json": "", "GET /console/callback/{federation}": "", "GET /console/sign-in": "",
	"POST /console/sign-in": "code=x&code_verifier=x&redirect_uri=http://localhost/console/callback/server",
	"POST /console/play":    "schema: definition user {}",
	// TestIsolation_NoTokenResponseDependsOnAnotherOrganization signs in.
	"POST /oauth/token": "grant_type=refresh_token&refresh_token=x",

	"POST /access/v1/evaluation": evaluation, "POST /access/v1/search/resource": evaluation, "GET /.well-known/authzen-configuration": "",
	"POST /pemba.v1.TenantService/ListTenants": "{}",
}

// aliasRoutes are additional paths of gRPC methods, which the guard does not list. They take the tenant from
// a header, or need none.
var aliasRoutes = []string{
	"POST /access/v1/evaluation", "POST /access/v1/search/resource", "GET /.well-known/authzen-configuration", "POST /pemba.v1.TenantService/ListTenants",
}

// readRoute calls an HTTP route as the observer, and returns the response as text. Of a stream that need not end, it
// reads only the header.
func (n *conformanceNode) readRoute(m guard.Method, tenant string) string {
	method, path, body := routeOf(n.t, m, tenant)
	if m.Route == "" {
		var hasRow bool
		if body, hasRow = routeBodies[m.Name]; !hasRow {
			n.t.Errorf("the route %q has no row in routeBodies", m.Name)
		}
	} else if body != "" {
		request := requestFor(n.t, m, tenant)
		addFields(request, peerFields)
		body = protojson.Format(request)
	}
	r := harness.Must(http.NewRequestWithContext(n.as(""), method, "http://"+n.Addr()+path, strings.NewReader(body)))
	r.Header = http.Header{
		"Authorization": {"Bearer " + n.keys.of["observer"]}, "X-Request-Id": {"observer"}, "Content-Type": {"application/json"}, guard.TenantHeader: {tenant},
	}
	if m.Auth == guard.AuthLogin {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.Close = true
	// The transport follows no redirects.
	response := harness.Must(http.DefaultTransport.RoundTrip(r))
	defer response.Body.Close()
	text := fmt.Sprint(response.Status, " ", response.Header.Get("Location"), " ")
	if response.StatusCode >= http.StatusBadRequest {
		text = "error " + text
	} else if m.Kind == guard.KindLongStream {
		return text
	}
	return text + string(harness.Must(io.ReadAll(response.Body)))
}

// callOrder ranks the methods. The audit trail is read first, because the relative order of rejected calls
// and changes in it is not deterministic. Reads, writes and deletions follow.
func callOrder(m guard.Method) int {
	switch {
	case m.Scopes == authz.ScopeAudit:
		return 0
	case m.Scopes&(authz.ScopeWrite|authz.ScopeSchema|authz.ScopeTenant) == 0:
		return 1
	case !strings.Contains(m.Name, "/Delete"):
		return 2
	}
	return 3
}

func (n *conformanceNode) addViewer(tenant, doc, user string) {
	viewer := &pb.Tuple{Object: &pb.Object{Type: "doc", Id: doc}, Relation: "viewer", Subject: &pb.Subject{Type: "user", Id: user}}
	request := &pb.WriteRequest{Tenant: tenant, Updates: []*pb.Update{{Operation: pb.Update_OPERATION_TOUCH, Tuple: viewer}}}
	harness.Must(pb.NewTupleServiceClient(n.conn).Write(n.as(n.keys.of["other"]), request))
}

// createStore creates an OpenFGA store with a model and a tuple, and returns its ID.
func (n *conformanceNode) createStore() string {
	ctx, stores := n.as(n.keys.of["other"]), fga.NewOpenFGAServiceClient(n.conn)
	id := harness.Must(stores.CreateStore(ctx, &fga.CreateStoreRequest{Name: "store"})).GetId()
	model := &fga.WriteAuthorizationModelRequest{StoreId: id}
	addFields(model, peerFields)
	harness.Must(stores.WriteAuthorizationModel(ctx, model))
	n.addViewer(id, "a", "ann")
	return id
}

// peerFields completes everyField for the other protocols, and asks for the smallest pages.
var peerFields = []string{
	`"limit": 1`, `"page_size": 1`, `"optional_limit": 1`, `"relation": "viewer"`, `"user": "user:ann"`, `"user_filters": [{"type": "user"}]`,
	`"tuple_key": {"object": "doc:a", "relation": "viewer", "user": "user:ann"}`, `"schema_version": "1.1"`,
	`"checks": [{"correlation_id": "1", "tuple_key": {"object": "doc:a", "relation": "viewer", "user": "user:ann"}}]`,
	`"writes": {"tuple_keys": [{"object": "doc:secret", "relation": "viewer", "user": "user:ann"}]}`,
	`"type_definitions": [{"type": "user"}, {"type": "doc", "relations": {"viewer": {"this": {}}},
		"metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}}}]`,
	`"resource": {"object_type": "doc", "object_id": "a"}`, `"subject": {"object": {"object_type": "user", "object_id": "ann"}}`,
	`"resource_object_type": "doc"`, `"subject_object_type": "user"`, `"resource": {"type": "doc", "id": "a"}`, `"action": {"name": "viewer"}`,
	`"consistency": {"fully_consistent": true}`, `"definition_name": "doc"`, `"relation_name": "viewer"`, `"target": {"type": "doc", "id": "a"}`,
	`"tuple_key": {"object": "doc:a", "relation": "viewer"}`, `"relationship_filter": {"optional_resource_id": "a"}`,
}

// addFields merges the JSON fields into request, skipping fields that its message type does not have.
func addFields(request proto.Message, fields []string) {
	for _, field := range fields {
		part := request.ProtoReflect().New().Interface()
		if protojson.Unmarshal([]byte("{"+field+"}"), part) == nil {
			proto.Merge(request, part)
		}
	}
}

// nextPage finds the token that continues a response.
var nextPage = regexp.MustCompile(`"(?:nextCursor|cursor|continuationToken|nextPageToken)": *("[^"]+")`)

// readPages calls a method as the observer, follows its pages, and returns them as text.
func (n *conformanceNode) readPages(m guard.Method, tenant string) (text string) {
	request := requestFor(n.t, m, tenant)
	addFields(request, peerFields)
	for range 10 {
		page, err := n.readPage(m, tenant, request)
		if err != nil {
			return fmt.Sprint(text, "error ", status.Code(err), " ", status.Convert(err).Message(), " ", infoOf(err).GetMetadata())
		}
		text += page + "\n"
		next := nextPage.FindStringSubmatch(page)
		before := proto.Clone(request)
		if next != nil {
			addFields(request, []string{`"cursor":` + next[1], `"continuation_token":` + next[1], `"page_token":` + next[1]})
		}
		if proto.Equal(before, request) || strings.Contains(page, `"caughtUp"`) {
			break
		}
	}
	return text
}

// readPage returns the responses to a request as JSON. Of a stream that need not end, it reads only the first.
func (n *conformanceNode) readPage(m guard.Method, tenant string, request proto.Message) (text string, err error) {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(n.as(n.keys.of["observer"]), "x-request-id", "observer"))
	defer cancel()
	if m.Tenant == guard.CallerTenant {
		ctx = metadata.AppendToOutgoingContext(ctx, guard.TenantHeader, tenant)
	}
	stream := harness.Must(n.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+m.Name))
	// RecvMsg reports the errors of these calls.
	_ = stream.SendMsg(request)
	if "/"+m.Name != internalpb.ReplicationService_Replicate_FullMethodName { // which ends with its requests
		_ = stream.CloseSend()
	}
	// The trial API has no descriptor, and its response has the same type as its request.
	output := request.ProtoReflect().Descriptor()
	if d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(m.Name, "/", "."))); err == nil {
		output = d.(protoreflect.MethodDescriptor).Output()
	}
	for isFirst := true; isFirst || m.Kind != guard.KindLongStream; isFirst = false {
		response := dynamicpb.NewMessage(output)
		if err := stream.RecvMsg(response); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return "", err
		}
		text += string(harness.Must(protojson.Marshal(response)))
	}
	return text, nil
}
