package server

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/test/harness"
)

const (
	fgaKey     = `{"object": "doc:a", "relation": "viewer", "user": "user:ann"}`
	spiceCheck = `"resource": {"objectType": "doc", "objectId": "a"}, "permission": "viewer", "subject": {"object": {"objectType": "user", "objectId": "ann"}}`
	zenQuery   = `{"subject": {"type": "user", "id": "ann"}, "action": {"name": "viewer"}, "resource": {"type": "doc", "id": "a"}}`
)

// queryParts extends everyField with the fields that queries in the other APIs need. Each request uses the
// parts that it knows.
var queryParts = []string{
	`{"tuple_key": ` + fgaKey + `}`, `{"checks": [{"correlation_id": "1", "tuple_key": ` + fgaKey + `}]}`,
	`{"relation": "viewer", "user": "user:ann"}`, `{"user_filters": [{"type": "user"}]}`, `{"id": "MODEL"}`,
	`{` + spiceCheck + `}`, `{"items": [{` + spiceCheck + `}]}`, `{"resource_object_type": "doc", "subject_object_type": "user"}`,
	`{"definition_name": "doc", "relation_name": "viewer", "permission_name": "view"}`, zenQuery,
}

// variesByCall matches the parts of responses that differ between two calls, or between an edge and a node.
var variesByCall = regexp.MustCompile(`"(decisionTime|decision_time|time|duration|steps|reads|cursor)": *("[^"]*"|\d+)|pc1_[\w.-]+|\s`)

// describesTheServer lists the methods whose responses describe the server itself, and so differ between an
// edge and a node.
var describesTheServer = []string{"pemba.v1.ClusterService/GetStatus", "pemba.internalapi.v1.NodeInfoService/Diagnose"}

// normalizedResponse sends a request to a method or route, and returns the first response in a form that can
// be compared between servers.
func (n *conformanceNode) normalizedResponse(m guard.Method, key, tenant string, request proto.Message) (text string, failed bool) {
	if m.IsRoute {
		method, path, body := routeOf(n.t, m, tenant)
		if m.Route != "" {
			method, path, body = routeWith(m, tenant, request)
		}
		response := n.sendRoute(m, key, tenant, method, path, body)
		defer response.Body.Close()
		data, _ := io.ReadAll(response.Body) // A partial body differs from the other server's.
		return variesByCall.ReplaceAllString(string(data), ""), response.StatusCode >= 400
	}
	encoded, err := n.sendIn(metadata.AppendToOutgoingContext(n.as(n.keys.of[key]), guard.TenantHeader, tenant), "/"+m.Name, request)
	if err != nil {
		return variesByCall.ReplaceAllString(err.Error(), ""), true
	}
	d := harness.Must(protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(m.Name, "/", "."))))
	response := dynamicpb.NewMessage(d.(protoreflect.MethodDescriptor).Output())
	harness.NoError(n.t, proto.Unmarshal([]byte(encoded), response))
	return variesByCall.ReplaceAllString(protojson.Format(response), ""), false
}

// The methods of registerTrialAPI represent methods that will be added in the future.
func TestConformance_AnEdgeRespondsLikeANodeOrRefersToTheCluster(t *testing.T) {
	node := openConformance(t, defaultLimits, func(c *Config) { c.Playground = nil })
	admin := siteOf(t, node.Server)
	admin.key = node.keys.of["admin"]
	admin.fill("default")
	admin.field("consistencyToken", "SchemaService/WriteSchema", fmt.Sprintf(`{"schema": %q, "constraints": {"singleRelations": ["doc#viewer"]}}`, edgeSchema))

	stores, ctx := fga.NewOpenFGAServiceClient(node.conn), node.as(admin.key)
	store := harness.Must(stores.CreateStore(ctx, &fga.CreateStoreRequest{Name: "docs"})).GetId()
	model := &fga.WriteAuthorizationModelRequest{}
	harness.NoError(t, protojson.Unmarshal([]byte(`{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "doc", "relations": `+
		`{"viewer": {"this": {}}}, "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}}}]}`), model))
	model.StoreId = store
	modelID := harness.Must(stores.WriteAuthorizationModel(ctx, model)).GetAuthorizationModelId()
	admin.write(store, "doc:a#viewer@user:ann")

	edge := openConformanceEdge(t, node, discard, "default", store)
	methods := edge.methods()
	for _, m := range node.methods() {
		if !slices.ContainsFunc(methods, func(other guard.Method) bool { return other.Name == m.Name }) {
			t.Errorf("the edge lacks %s, so it cannot refer its callers to the cluster", m.Name)
		}
	}

	token := regexp.MustCompile(`pt1_[\w-]+`)
	served := 0
	for _, m := range methods {
		tenant := "default"
		if strings.HasPrefix(m.Name, "openfga.") {
			tenant = store
		}
		request := requestFor(t, m, tenant)
		for _, text := range queryParts {
			part := request.ProtoReflect().New().Interface()
			isKnown := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(strings.ReplaceAll(text, "MODEL", modelID)), part) == nil
			if isKnown && m.OnEdge && !strings.HasPrefix(m.Name, "pemba.") {
				proto.Merge(request, part)
			}
		}

		name := fmt.Sprintf("%s (route: %v)", m.Name, m.IsRoute)
		got, failed := edge.normalizedResponse(m, "admin", tenant, request)
		if !m.OnEdge {
			// The trial API has errors of its own, and its handlers never fail.
			if !failed || (!strings.Contains(got, "askthecluster") && !strings.Contains(m.Name, "trial")) {
				t.Errorf("%s: got %s, want NOT_SERVED_BY_EDGE", name, got)
			}
			continue
		}

		if m.Kind == guard.KindWrite || m.Scopes&(authz.ScopeWrite|authz.ScopeSchema|authz.ScopeTenant) != 0 {
			t.Errorf("%s may write, but an edge serves it", name)
		}

		// The IAM of the node writes in the background, so the tokens can differ.
		want, _ := node.normalizedResponse(m, "admin", tenant, request)
		if token.ReplaceAllString(got, "") != token.ReplaceAllString(want, "") && !slices.Contains(describesTheServer, m.Name) {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
		if !failed {
			served++
		} else if m.Tenant != "" {
			t.Errorf("%s: both servers fail with %s; add a valid request to queryParts", name, got)
		}

		if m.Auth != guard.AuthKey {
			continue
		}
		// The edge's callers pass the same guard.
		for _, key := range []string{"", "expired", "tenant"} {
			_, failed := edge.normalizedResponse(m, key, tenant, request)
			if _, want := node.normalizedResponse(m, key, tenant, request); failed != want {
				t.Errorf("%s with the key %q: got a refusal: %v, want %v", name, key, failed, want)
			}
		}
	}

	if served < 60 {
		t.Errorf("the edge has answered %d methods and routes, want at least 60", served)
	}
}

// Credentials are examined before a request is referred to the cluster, and neither server has an IAM that
// could verify them.
func TestConformance_NoCredentialCausesAPanicWithoutTheIAM(t *testing.T) {
	var log harness.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	node := openConformance(t, defaultLimits, func(c *Config) { c.Playground, c.IAM, c.Log = nil, IAMConfig{}, logger })
	node.keys.of["unknown"], node.keys.of["token"], node.keys.of["api-key"] = "made-up", "t1.made.up", credential.NewAPIKey()
	edge := openConformanceEdge(t, node, logger, "default")
	for server, n := range map[string]*conformanceNode{"edge": edge, "node": node} {
		for _, m := range n.methods() {
			for _, key := range []string{"", "unknown", "token", "api-key", "tenant"} {
				n.call(m, key, "absent")
				if !m.IsRoute {
					n.sendRoute(m, key, "absent", http.MethodPost, "/"+m.Name, "{}").Body.Close()
				}
				if text := log.String(); strings.Contains(text, "panic") {
					t.Fatalf("%s on the %s with the key %q:\n%s", m.Name, server, key, text)
				}
			}
		}
	}
}

// openConformanceEdge starts an edge that follows the tenants of node, and accepts the same keys.
func openConformanceEdge(t *testing.T, node *conformanceNode, log *slog.Logger, tenants ...string) *conformanceNode {
	t.Helper()
	edge := &conformanceNode{keys: node.keys}
	c := edgeOf(node.Addr())
	c.Edge.Tenants, c.Edge.Key, c.KeysFile, c.Log = tenants, node.keys.of["admin"], node.keys.file, log
	c.newGuard = func(c guard.Config) *guard.Server {
		edge.guard = guard.New(c)
		registerTrialAPI(edge.guard)
		return edge.guard
	}
	edge.Server = harness.Must(Open(t.Context(), c))
	t.Cleanup(func() { edge.Close() })
	edge.client = dial(t, edge.Server)
	return edge
}
