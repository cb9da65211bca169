package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/api/console"
	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// The conformance tests call every method and route that is registered with the guard, and know only their
// rules. So a new API needs no new test. The tests observe rejections where the guard reports them to the
// audit trail, so they do not depend on any protocol's error format.

// A conformanceNode is a node with keys, the IAM, the playground and the API of registerTrialAPI.
type conformanceNode struct {
	client
	*Server
	guard *guard.Server
	keys  *keys

	mu       sync.Mutex
	rejected map[string]int // guarded by mu; by "METHOD REASON"

	// heap is the live heap size that the test reports to the node.
	heap atomic.Int64
}

// shopKeys names several keys that are limited to the tenant "shop".
var shopKeys = []string{"shop1", "shop2", "shop3", "shop4"}

func openConformance(t *testing.T, setLimits func(*guard.Config), changes ...func(*Config)) *conformanceNode {
	t.Helper()
	n := &conformanceNode{keys: &keys{file: filepath.Join(t.TempDir(), "keys"), of: map[string]string{}}, rejected: map[string]int{}}
	scopes := authz.AllScopes.Names()
	for i, scope := range scopes {
		n.keys.add(t, "without-"+scope, "scopes="+strings.Join(slices.Delete(slices.Clone(scopes), i, i+1), ","))
	}
	for _, name := range []string{"admin", "other", "revoked"} {
		n.keys.add(t, name, "scopes=all")
	}
	n.keys.add(t, "expired", "scopes=all", "expires-at=2020-01-01")
	n.keys.add(t, "tenant", "tenants=mine")
	for _, name := range shopKeys {
		n.keys.add(t, name, "scopes=check,read,write,schema", "tenants=shop")
	}
	n.keys.add(t, "slow", "scopes=all", "rate-limit=1")
	n.keys.write(t, "")
	playground, err := console.NewPlayground()
	if err != nil {
		t.Fatal(err)
	}
	config := Config{
		KeysFile: n.keys.file, IAM: IAMConfig{MasterKey: credential.NewMasterKey().Text()}, Playground: playground,
		ShutdownTimeout:  time.Hour,
		MaxConnectionAge: -1, // The raw clients never reconnect.
		liveHeap:         n.heap.Load,
		newGuard: func(c guard.Config) *guard.Server {
			record := c.Rejected
			c.Recheck, c.Rejected = 20*time.Millisecond, func(r audit.Rejection) {
				record(r)
				n.mu.Lock()
				defer n.mu.Unlock()
				n.rejected[r.Method+" "+r.Reason]++
			}
			setLimits(&c)
			n.guard = guard.New(c)
			registerTrialAPI(n.guard)
			return n.guard
		},
	}
	for _, change := range changes {
		change(&config)
	}
	n.Server = open(t, config)
	n.client = dial(t, n.Server)
	return n
}

// registerTrialAPI adds a minimal API that declares only its rules and has its own error codes.
func registerTrialAPI(to *guard.Server) {
	echo := func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		return stream.SendMsg(&emptypb.Empty{})
	}
	to.Register(guard.Service{
		Desc: &grpc.ServiceDesc{ServiceName: "trial.Service", Streams: []grpc.StreamDesc{
			{StreamName: "List", ServerStreams: true, Handler: echo}, {StreamName: "Watch", ServerStreams: true, Handler: echo},
		}},
		Rules:  guard.Rules{"List": {Kind: guard.KindRead, Scopes: authz.ScopeRead}, "Watch": {Kind: guard.KindLongStream, Scopes: authz.ScopeWatch}},
		Status: func(*authz.Error) error { return status.Error(codes.Code(2000), "trial") },
	})
	to.Handle(guard.Handler{
		Pattern: "GET /trial/watch", Rule: guard.Rule{Kind: guard.KindLongStream, Scopes: authz.ScopeWatch},
		Reject: func(w http.ResponseWriter, _ *authz.Error) { w.WriteHeader(http.StatusTeapot) },
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush() // fails only if the client is gone
			<-r.Context().Done()
		}),
	})
}

func defaultLimits(*guard.Config) {}

// takeRejection reports whether the audit trail has received a matching rejection, and consumes it so that
// each rejection is reported once.
func (n *conformanceNode) takeRejection(m guard.Method, reason string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := m.Name + " " + reason
	defer func() { n.rejected[key] = max(n.rejected[key]-1, 0) }()
	return n.rejected[key] > 0
}

// methods returns every registered method and route. A gRPC method that also has an HTTP route
// appears twice.
func (n *conformanceNode) methods() (all []guard.Method) {
	for _, m := range n.guard.Methods() {
		all = append(all, m)
		if m.Route != "" {
			m.IsRoute = true
			all = append(all, m)
		}
	}
	return all
}

// call sends a plausible request about a tenant. It returns the first response or the error.
func (n *conformanceNode) call(m guard.Method, key, tenant string) (text string, failed bool) {
	n.t.Helper()
	if !m.IsRoute {
		ctx := metadata.AppendToOutgoingContext(n.as(n.keys.of[key]), "pemba-change-reason", "ticket%2042", "x-request-id", "order-4711")
		if m.Tenant == guard.CallerTenant {
			ctx = metadata.AppendToOutgoingContext(ctx, guard.TenantHeader, tenant)
		}
		text, err := n.sendIn(ctx, "/"+m.Name, requestFor(n.t, m, tenant))
		if err != nil {
			return err.Error(), true
		}
		return text, false
	}
	response := n.callRoute(m, key, tenant)
	defer response.Body.Close()
	if response.StatusCode < http.StatusBadRequest {
		return "", false
	}
	body, _ := io.ReadAll(response.Body) // A partial body is good enough.
	return string(body), true
}

func (n *conformanceNode) callRoute(m guard.Method, key, tenant string) *http.Response {
	n.t.Helper()
	method, path, body := routeOf(n.t, m, tenant)
	return n.sendRoute(m, key, tenant, method, path, body)
}

func (n *conformanceNode) sendRoute(m guard.Method, key, tenant, method, path, body string) *http.Response {
	n.t.Helper()
	r, err := http.NewRequestWithContext(n.as(""), method, "http://"+n.Addr()+path, strings.NewReader(body))
	if err != nil {
		n.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Pemba-Change-Reason", "ticket%2042")
	r.Header.Set("X-Request-Id", "order-4711")
	if m.Tenant == guard.CallerTenant {
		r.Header.Set(guard.TenantHeader, tenant)
	}
	if key != "" {
		r.Header.Set("Authorization", "Bearer "+n.keys.of[key])
	}
	r.Close = true
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		n.t.Fatal(err)
	}
	return response
}

var wildcards = regexp.MustCompile(`\{[^}$]*\}`)

// routeOf returns the HTTP request for a route. If the route belongs to a gRPC method, the body and
// the path carry the request message.
func routeOf(t *testing.T, m guard.Method, tenant string) (method, path, body string) {
	method, path, ok := strings.Cut(cmp.Or(m.Route, m.Name), " ")
	if !ok {
		method, path = http.MethodPost, m.Name
	}
	if m.Route == "" {
		return method, strings.TrimSuffix(wildcards.ReplaceAllString(path, tenant), "{$}"), ""
	}
	return routeWith(m, tenant, requestFor(t, m, tenant))
}

// routeWith returns the HTTP request that carries a message to the route of a gRPC method.
func routeWith(m guard.Method, tenant string, message proto.Message) (method, path, body string) {
	method, path, _ = strings.Cut(m.Route, " ")
	request := message.ProtoReflect()
	path = wildcards.ReplaceAllStringFunc(path, func(wildcard string) string {
		return cmp.Or(request.Get(request.Descriptor().Fields().ByTextName(strings.Trim(wildcard, "{}"))).String(), tenant)
	})
	if method == http.MethodPost || method == http.MethodPut {
		body = protojson.Format(request.Interface())
	}
	return method, path, body
}

// requestFor returns a request message that has the tenant in the field that the method's rule names.
func requestFor(t *testing.T, m guard.Method, tenant string) proto.Message {
	request := plausibleRequest(t, m.Name, tenant)
	if example, ok := examples[m.Name]; ok {
		if err := protojson.Unmarshal([]byte(example), request); err != nil {
			t.Fatalf("the example of %s: %v", m.Name, err)
		}
	}
	if m.Tenant != "" && m.Tenant != guard.CallerTenant {
		message, path := request.ProtoReflect(), strings.Split(m.Tenant, ".")
		for _, name := range path[:len(path)-1] {
			message = message.Mutable(message.Descriptor().Fields().ByTextName(name)).Message()
		}
		message.Set(message.Descriptor().Fields().ByTextName(path[len(path)-1]), protoreflect.ValueOfString(tenant))
	}
	return request
}

// createTenant creates a tenant with a schema, unless it exists.
func (n *conformanceNode) createTenant(name string) {
	n.t.Helper()
	ctx := n.as(n.keys.of["other"])
	_, err := pb.NewTenantServiceClient(n.conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: name})
	if err == nil || status.Code(err) == codes.AlreadyExists {
		const schema = "definition user {}\ndefinition doc {\n relation viewer: user\n}"
		_, err = pb.NewSchemaServiceClient(n.conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: name, Schema: schema})
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *conformanceNode) revoke(key string) {
	n.keys.write(n.t, key)
	n.Reload()
	n.await("INVALID_KEY", n.keys.of[key], pb.CallerService_WhoAmI_FullMethodName)
}

// eventually waits until ok reports true.
func (n *conformanceNode) eventually(what string, ok func() bool) {
	n.t.Helper()
	for timeout := time.After(time.Minute); !ok(); {
		select {
		case <-time.After(200 * time.Microsecond):
		case <-timeout:
			n.t.Fatalf("timed out: %s; usage: %v", what, n.guard.Usage())
		}
	}
}

// used returns the usage of a limit, summed over all pools.
func (n *conformanceNode) used(limit string) (sum int) {
	for _, u := range n.guard.Usage() {
		if u.Limit == limit {
			sum += int(u.Used)
		}
	}
	return sum
}

func TestConformance_CredentialsScopesAndRates(t *testing.T) {
	n := openConformance(t, defaultLimits)
	n.revoke("revoked")
	n.createTenant("mine")
	items := slices.Repeat([]*pb.BatchCheckItem{{Object: &pb.Object{Type: "doc", Id: "a"}, Permission: "viewer", Subject: &pb.Subject{Type: "user", Id: "ann"}}},
		1000)
	// The batch uses up a quarter of an hour of the key's rate limit.
	batch := &pb.BatchCheckRequest{Tenant: "mine", Items: items}
	if _, err := n.send(n.keys.of["slow"], pb.PermissionService_BatchCheck_FullMethodName, batch); err != nil {
		t.Fatal(err)
	}
	for _, m := range n.methods() {
		expect := func(key, reason string, want bool) {
			if text, failed := n.call(m, key, "absent"); n.takeRejection(m, reason) != want || (want && !failed) {
				t.Errorf("%s with the key %q: got %q; want a recorded refusal %s: %v", m.Name, key, text, reason, want)
			}
		}
		for key, reason := range map[string]string{"": "MISSING_KEY", "revoked": "INVALID_KEY", "expired": "KEY_EXPIRED", "slow": "RATE_LIMIT_EXCEEDED"} {
			expect(key, reason, m.Auth == guard.AuthKey)
		}
		if m.Auth != guard.AuthKey {
			continue
		}
		for _, scope := range authz.AllScopes.Names() {
			expect("without-"+scope, "MISSING_SCOPE", m.Scopes&authz.ParseScope(scope) != 0)
		}
		if m.Scopes == 0 && (m.Tenant != "" || m.Kind == guard.KindWrite) {
			t.Errorf("%s uses a tenant or changes something, but needs no scope", m.Name)
		}
	}
}

// The rules of released methods must not change by accident. docs/reference takes its scopes from the file.
func TestConformance_RulesStayAsReleased(t *testing.T) {
	rules := map[string]string{}
	for _, m := range openConformance(t, defaultLimits).guard.Methods() {
		rules[m.Name] = strings.Join(m.Scopes.Names(), ",")
		if m.Auth != guard.AuthKey {
			rules[m.Name] = "no-key"
		}
	}
	released := harness.ReadFile(t, "testdata/scopes.txt")
	for line := range strings.Lines(released) {
		name, want, _ := strings.Cut(strings.TrimSpace(line), " ")
		if got, ok := rules[name]; !ok || got != strings.TrimSpace(want) {
			t.Errorf("%s needs %q, want %q", name, got, strings.TrimSpace(want))
		}
	}
}

// sealedCursor matches an encrypted cursor, which differs each time.
var sealedCursor = regexp.MustCompile(`[\w-]{300,}`)

// maskSealed replaces the encrypted cursors in a response with their lengths.
func maskSealed(reply string) string {
	return sealedCursor.ReplaceAllStringFunc(reply, func(cursor string) string { return fmt.Sprint(len(cursor)) })
}

// A caller must not learn whether a tenant that it may not use exists, nor change it.
func TestConformance_Tenants(t *testing.T) {
	n := openConformance(t, defaultLimits)
	n.createTenant("theirs")
	for _, m := range n.methods() {
		if m.Tenant == "" {
			isEcho := strings.HasPrefix(m.Name, internalpb.EchoService_ServiceDesc.ServiceName) // ignores its requests
			if !m.IsRoute && !isEcho && plausibleRequest(t, m.Name, "").ProtoReflect().Descriptor().Fields().ByName("tenant") != nil {
				t.Errorf("%s has a field tenant, but its rule does not name it", m.Name)
			}
			continue
		}
		theirs, failed := n.call(m, "tenant", "theirs")
		isRecorded := n.takeRejection(m, "TENANT_OUT_OF_SCOPE")
		if absent, _ := n.call(m, "tenant", "absent"); maskSealed(strings.ReplaceAll(theirs, "theirs", "absent")) != maskSealed(absent) {
			t.Errorf("%s says whether a tenant exists: %q, %q", m.Name, theirs, absent)
		}
		n.takeRejection(m, "TENANT_OUT_OF_SCOPE")
		switch {
		case isRecorded, m.Scopes == authz.ScopeAudit: // the trail is filtered instead
		case !failed:
			t.Errorf("%s answers about a foreign tenant: %q", m.Name, theirs)
		case m.Tenant == "store_id": // The tests of api/openfga have stores, and a request for each method
		case m.Route != "" && !strings.Contains(theirs, "implement"):
			t.Errorf("%s fails before it looks for the tenant; add a request to examples: %q", m.Name, theirs)
		}
	}
	for _, r := range n.changes() {
		if r.GetCaller() == "tenant" {
			t.Errorf("the caller has changed something: %v", r)
		}
	}
}

// changes returns the audit trail's records of changes.
func (n *conformanceNode) changes() (records []*pb.AuditRecord) {
	n.t.Helper()
	stream, err := pb.NewAuditServiceClient(n.conn).ReadAuditTrail(n.as(n.keys.of["other"]), &pb.ReadAuditTrailRequest{})
	for err == nil {
		var response *pb.ReadAuditTrailResponse
		response, err = stream.Recv()
		records = append(records, response.GetRecords()...)
	}
	if !errors.Is(err, io.EOF) {
		n.t.Fatal(err)
	}
	return slices.DeleteFunc(records, func(r *pb.AuditRecord) bool { return r.GetCall() != nil || r.GetRevision() == 0 })
}

func TestConformance_ChangesNameTheirCaller(t *testing.T) {
	n := openConformance(t, defaultLimits)
	// methods maps the name of a tenant to the only method that is called with it.
	methods := map[string]guard.Method{}
	for i, m := range n.methods() {
		if tenant := fmt.Sprint("t", i); m.Tenant != "" {
			methods[tenant] = m
			n.createTenant(tenant)
			if _, hasExample := examples[m.Name]; hasExample { // something to delete
				n.callForTenant(tenant, n.keys.of["other"], pb.TupleService_Write_FullMethodName)
			}
			n.call(m, "admin", tenant)
		}
	}
	n.createTenant("last")
	var records []*pb.AuditRecord
	n.eventually("the trail is complete", func() bool {
		records = n.changes()
		return slices.ContainsFunc(records, func(r *pb.AuditRecord) bool { return r.GetTenant() == "last" })
	})
	// changed holds the route or name of each method that has an audit record.
	changed := map[string]bool{}
	for _, r := range records {
		m, ok := methods[r.GetTenant()]
		if !ok || r.GetCaller() == "other" {
			continue
		}
		changed[routeOrName(m)] = true
		if r.GetCaller() != "admin" || r.GetCallerAddress() != "127.0.0.1" || r.GetChangeReason() != "ticket 42" || r.GetCorrelationId() != "order-4711" {
			t.Errorf("%s does not name its caller, reason and correlation ID: %v", m.Name, r)
		}
		if m.Kind == guard.KindCheck || m.Scopes&(authz.ScopeWrite|authz.ScopeSchema|authz.ScopeTenant|authz.ScopeCluster) == 0 {
			t.Errorf("%s has changed something, which its rule does not allow: %v", m.Name, r)
		}
	}
	for _, m := range methods {
		if _, hasExample := examples[m.Name]; hasExample && m.Scopes&(authz.ScopeWrite|authz.ScopeSchema) != 0 && !changed[routeOrName(m)] {
			t.Errorf("%s has changed nothing", routeOrName(m))
		}
	}
	if len(changed) == 0 {
		t.Error("no method has changed anything")
	}
}

func routeOrName(m guard.Method) string {
	if m.IsRoute && m.Route != "" {
		return m.Route
	}
	return m.Name
}

// canBeSilent reports whether a client can hold the method's stream open without sending anything. That
// excludes gateway routes, which call their method only once they have the whole request.
func canBeSilent(m guard.Method) bool {
	return !m.IsRoute || m.Route == "" || m.Kind == guard.KindLongStream
}

// openSilent opens a stream and sends nothing. wait returns when the server has ended it with an error.
func (n *conformanceNode) openSilent(m guard.Method, key string) (wait func()) {
	n.t.Helper()
	before := n.used("requests")
	var receive func() error
	if m.IsRoute {
		body := n.callRoute(m, key, authz.DefaultTenant).Body
		receive = func() error {
			defer body.Close()
			text, err := io.ReadAll(body)
			// A gateway reports the error of a stream as the last JSON object.
			if _, last, ok := strings.Cut(string(text), `{"error":`); ok {
				return errors.New(last)
			}
			return err
		}
	} else {
		stream, err := n.conn.NewStream(n.as(n.keys.of[key]), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+m.Name)
		if err != nil {
			n.t.Fatal(err)
		}
		receive = func() (err error) {
			for err == nil {
				err = stream.RecvMsg(&emptypb.Empty{})
			}
			return err
		}
	}
	n.eventually(m.Name+" is open", func() bool { return n.used("requests") > before })
	return func() {
		if err := receive(); err == nil || errors.Is(err, io.EOF) || errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded {
			n.t.Errorf("%s ends with %v", m.Name, err)
		}
	}
}

func TestConformance_StreamsEndWithTheirKey(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	streams := map[guard.Method]func(){}
	for _, m := range n.methods() {
		if m.IsStream && m.Auth == guard.AuthKey && canBeSilent(m) {
			streams[m] = n.openSilent(m, "revoked")
		}
	}
	n.revoke("revoked")
	for m, wait := range streams {
		wait()
		n.eventually(routeOrName(m)+" is in the audit trail", func() bool { return n.takeRejection(m, "INVALID_KEY") })
	}
}

func TestConformance_LongStreamsEndAtShutdown(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	var streams []func()
	for _, m := range n.methods() {
		if (m.Kind == guard.KindLongStream || m.Interruptible) && canBeSilent(m) {
			streams = append(streams, n.openSilent(m, "admin"))
		}
	}
	n.stop(nil)
	for _, wait := range streams {
		wait()
	}
}
