package openfgatest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/internal/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
)

const (
	docsModel = "type user\ntype doc\n  relations\n    define viewer: [user]"
	absentID  = "01ARZ3NDEKTSV4RRFFQ69G5FAV"
	annKey    = `{"object":"doc:a","relation":"viewer","user":"user:ann"}`
	annAccess = `"subject":{"type":"user","id":"ann"},"action":{"name":"viewer"},"resource":{"type":"doc","id":"a"}`
)

// examples has a request that succeeds for each RPC, and its scope. DeleteStore is the last.
var examples = []struct{ method, scope, fields string }{
	{"Check", "check", `"tuple_key":` + annKey},
	{"BatchCheck", "check", `"checks":[{"correlation_id":"1","tuple_key":` + annKey + `}]`},
	{"ListObjects", "check", `"type":"doc","relation":"viewer","user":"user:ann"`},
	{"StreamedListObjects", "check", `"type":"doc","relation":"viewer","user":"user:ann"`},
	{"ListUsers", "check", `"object":{"type":"doc","id":"a"},"relation":"viewer","user_filters":[{"type":"user"}]`},
	{"Evaluation", "check", annAccess},
	{"Evaluations", "check", annAccess + `,"evaluations":[{}]`},
	{"SubjectSearch", "check", annAccess},
	{"ResourceSearch", "check", annAccess},
	{"ActionSearch", "check", strings.Replace(annAccess, `"action":{"name":"viewer"},`, "", 1)},
	{"Read", "read", ""},
	{"Expand", "read", `"tuple_key":{"object":"doc:a","relation":"viewer"}`},
	{"GetStore", "read", ""},
	{"ListStores", "read", ""},
	{"ReadAuthorizationModel", "read", `"id":"MODEL"`},
	{"ReadAuthorizationModels", "read", ""},
	{"ReadAssertions", "read", `"authorization_model_id":"MODEL"`},
	{"Write", "write", `"writes":{"tuple_keys":[` + annKey + `],"on_duplicate":"ignore"}`},
	{"ReadChanges", "watch", ""},
	{"WriteAuthorizationModel", "schema", `"schema_version":"1.1","type_definitions":[{"type":"user"}]`},
	{"WriteAssertions", "schema", `"authorization_model_id":"MODEL","assertions":[{"tuple_key":` + annKey + `}]`},
	{"CreateStore", "tenant", `"name":"new store"`},
	{"DeleteStore", "tenant", ""},
}

func TestExamples_CoverEveryMethod(t *testing.T) {
	covered := map[string]bool{"UpdateStore": true, "GetConfiguration": true} // not served; needs no key
	for _, x := range examples {
		covered[x.method] = true
	}
	for _, sibling := range []string{"Check", "Evaluation"} {
		methods := methodOf(t, sibling).Parent().(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			if name := string(methods.Get(i).Name()); !covered[name] {
				t.Errorf("%s has no example", name)
			}
		}
	}
}

func hasStore(method string) bool { return method != "ListStores" && method != "CreateStore" }

// requestOf completes the fields of an example.
func requestOf(method, fields, store, model string) string {
	if hasStore(method) {
		fields = strings.TrimPrefix(fields+`,"store_id":"`+store+`"`, ",")
	}
	return "{" + strings.ReplaceAll(fields, "MODEL", model) + "}"
}

// fails reports whether a reply is the error with this gRPC code or HTTP status.
func (r reply) fails(code, status int) bool { return int(r.code) == code || r.status == status }

// awaitRecord waits until the audit trail has a record for which matches is true.
func (e *endpoint) awaitRecord(what string, matches func(*pembav1.AuditRecord) bool) {
	e.t.Helper()
	for timeout := time.After(time.Minute); ; {
		stream, err := pembav1.NewAuditServiceClient(e.conn).ReadAuditTrail(as(e.t.Context(), "admin"), &pembav1.ReadAuditTrailRequest{})
		for err == nil {
			var response *pembav1.ReadAuditTrailResponse
			if response, err = stream.Recv(); slices.ContainsFunc(response.GetRecords(), matches) {
				return
			}
		}
		if !errors.Is(err, io.EOF) {
			e.t.Fatal(err)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-timeout:
			e.t.Fatalf("the audit trail does not have %s", what)
		}
	}
}

func TestScopes_EachMethodNeedsItsOwn(t *testing.T) {
	keys := []string{"admin may=all"}
	for _, scope := range authz.AllScopes.Names() {
		others := (authz.AllScopes &^ authz.ParseScope(scope)).Names()
		keys = append(keys, fmt.Sprintf("only-%s may=%[1]s", scope), fmt.Sprintf("without-%s may=%s", scope, strings.Join(others, ",")))
	}
	for name, call := range protocols {
		e, _ := open(t, server.Config{KeysFile: keysFile(t, keys...)})
		store, model := e.createStore(as(t.Context(), "admin"), docsModel)
		for _, x := range examples {
			request := requestOf(x.method, x.fields, store, model)
			if r := call(e, x.method, request, nil); !r.fails(1010, http.StatusUnauthorized) {
				t.Errorf("%s %s without a key: %+v", name, x.method, r)
			}
			if r := call(e, x.method, request, bearer("without-"+x.scope)); !r.fails(1600, http.StatusForbidden) {
				t.Errorf("%s %s without its scope: %+v", name, x.method, r)
			}
			if r := call(e, x.method, request, bearer("only-"+x.scope)); r.message != "" {
				t.Errorf("%s %s with its scope: %+v", name, x.method, r)
			}
		}
		e.awaitRecord("a refusal", func(r *pembav1.AuditRecord) bool {
			return r.GetCaller() == "without-check" && r.GetRefused().GetReason() == "MISSING_SCOPE"
		})
		for _, caller := range []string{"only-write", "only-schema", "only-tenant"} {
			e.awaitRecord("a change by "+caller, func(r *pembav1.AuditRecord) bool {
				return r.GetCaller() == caller && r.GetAddress() == "127.0.0.1" && r.GetTenant() == store && r.GetRefused() == nil
			})
		}
	}
}

func TestTenants_AForeignStoreDoesNotExist(t *testing.T) {
	for name, call := range protocols {
		file, admin := keysFile(t, "admin may=all"), as(t.Context(), "admin")
		e, node := open(t, server.Config{KeysFile: file})
		mine, myModel := e.createStore(admin, docsModel)
		theirs, theirModel := e.createStore(admin, docsModel)
		writeKeys(t, file, "admin may=all", "team may=check,read,write,watch,schema,tenant tenants="+mine)
		node.Reload()
		for call(e, "ListStores", "{}", bearer("team")).message != "" { // until the key is loaded
		}
		for _, x := range examples {
			foreign := call(e, x.method, requestOf(x.method, x.fields, theirs, theirModel), bearer("team"))
			switch x.method {
			case "ListStores":
				if strings.Contains(foreign.body, theirs) || !strings.Contains(foreign.body, mine) {
					t.Errorf("%s ListStores: %s", name, foreign.body)
				}
			case "CreateStore":
				if !foreign.fails(1600, http.StatusForbidden) {
					t.Errorf("%s CreateStore: %+v", name, foreign)
				}
			default:
				absent := call(e, x.method, requestOf(x.method, x.fields, absentID, theirModel), bearer("team"))
				if !foreign.fails(5002, http.StatusNotFound) || strings.ReplaceAll(foreign.message, theirs, absentID) != absent.message {
					t.Errorf("%s %s: a foreign store gives %+v, an absent one %+v", name, x.method, foreign, absent)
				}
				if r := call(e, x.method, requestOf(x.method, x.fields, mine, myModel), bearer("team")); r.message != "" {
					t.Errorf("%s %s with its own store: %+v", name, x.method, r)
				}
			}
		}
		e.awaitRecord("the refusal", func(r *pembav1.AuditRecord) bool {
			return r.GetCaller() == "team" && r.GetRefused().GetReason() == "TENANT_OUT_OF_SCOPE"
		})
		models, err := e.api.ReadAuthorizationModels(admin, &fga.ReadAuthorizationModelsRequest{StoreId: theirs})
		must(t, err)
		tuples, err := e.api.Read(admin, &fga.ReadRequest{StoreId: theirs})
		if err != nil || len(models.GetAuthorizationModels()) != 1 || len(tuples.GetTuples()) != 0 {
			t.Errorf("%s: the foreign store has changed: %v, %v, %v", name, models, tuples, err)
		}
	}
}

func TestRate_EachCheckOfABatchCounts(t *testing.T) {
	e, _ := open(t, server.Config{KeysFile: keysFile(t, "admin may=all", "BatchCheck may=check rate=1", "Evaluations may=check rate=1")})
	store, _ := e.createStore(as(t.Context(), "admin"), docsModel)
	var checks []string
	for i := range 1000 { // the requests of a quarter of an hour
		checks = append(checks, fmt.Sprintf(`{"correlation_id":"%d","tuple_key":%s}`, i, annKey))
	}
	for method, fields := range map[string]string{
		"BatchCheck":  `"checks":[` + strings.Join(checks, ",") + `]`,
		"Evaluations": annAccess + `,"evaluations":[{}` + strings.Repeat(",{}", 999) + `]`,
	} {
		request := requestOf(method, fields, store, "")
		if r := e.overHTTP(method, request, bearer(method)); r.status != http.StatusOK {
			t.Fatalf("%s: %+v", method, r)
		}
		if r := e.overHTTP(method, request, bearer(method)); r.status != http.StatusTooManyRequests || r.name != "resource_exhausted" || len(r.header("Retry-After")) < 3 {
			t.Errorf("%s over HTTP: %+v, Retry-After %s", method, r, r.header("Retry-After"))
		}
		if _, err := e.api.Check(as(t.Context(), method), &fga.CheckRequest{}); status.Code(err) != 8 {
			t.Errorf("after %s over gRPC: %v", method, err)
		}
	}
}

func TestAuthZEN_HasNoMetadataWithoutAPublicURL(t *testing.T) {
	e, _ := open(t, server.Config{})
	for _, path := range []string{"", "/default", "/stores/default"} {
		if r := e.send("GET", "/.well-known/authzen-configuration"+path, "", nil); r.status != http.StatusNotFound {
			t.Errorf("%q: %+v", path, r)
		}
	}
}
