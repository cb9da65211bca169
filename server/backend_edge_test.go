package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
	"github.com/pemba-authz/pemba/test/testnode"
)

const edgeSchema = `definition user {}
definition group {
  relation member: user
}
definition doc {
  relation viewer: user
  relation banned: group#member
  permission view = viewer
  permission edit = viewer - banned
}`

// A site is a node or an edge that a test reaches over HTTP.
type site struct {
	t           *testing.T
	addr, admin string
	key         string
	// tenant is sent in the tenant header, unless it is empty.
	tenant string
}

func siteOf(t *testing.T, s *Server) site { return site{t: t, addr: s.Addr(), admin: s.AdminAddr()} }

// edgeOf returns the configuration of an edge of the default tenant. It is never stale, however slow the machine is.
func edgeOf(addr string) Config {
	return Config{Edge: EdgeConfig{Follow: []string{addr}, Tenants: []string{"default"}}, MaxStaleness: time.Hour}
}

// startEdge starts an edge, and waits only until it listens. It stops when the test ends.
func startEdge(t *testing.T, c Config) site {
	t.Helper()
	c.Addr, c.Telemetry.AdminAddr, c.Log = freeport.Addr(), freeport.Addr(), discard
	var running sync.WaitGroup
	running.Go(func() {
		s, err := Open(t.Context(), c)
		if err == nil {
			<-t.Context().Done()
			err = s.Close()
		}
		if err != nil && !errors.Is(err, ErrNotReady) {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	s := site{t: t, addr: c.Addr, admin: c.Telemetry.AdminAddr}
	harness.Eventually(t, "the edge listens", func() bool { return t.Failed() || strings.Contains(s.read("/metrics"), "pemba_edge_") })
	return s
}

// openEdge starts an edge, and waits until it is ready.
func openEdge(t *testing.T, c Config) site {
	t.Helper()
	s := startEdge(t, c)
	s.awaitReadiness("^ok")
	return s
}

// do returns the body of the response to an HTTP request, or the error as text.
func (s site) do(method, url, body string) (text string, ok bool) {
	r := harness.Must(http.NewRequestWithContext(harness.Context(s.t), method, "http://"+url, strings.NewReader(body)))
	r.Header.Set("Content-Type", "application/json")
	r.Close = true
	if s.key != "" {
		r.Header.Set("Authorization", "Bearer "+s.key)
	}
	if s.tenant != "" {
		r.Header.Set("Pemba-Tenant", s.tenant)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err.Error(), false
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	return string(data), err == nil && response.StatusCode == http.StatusOK
}

// read returns a page of the admin listener.
func (s site) read(path string) string {
	text, _ := s.do(http.MethodGet, s.admin+path, "")
	return text
}

func (s site) awaitReadiness(pattern string) {
	s.t.Helper()
	harness.Eventually(s.t, "/readyz matches "+pattern, func() bool { return s.t.Failed() || regexp.MustCompile(pattern).MatchString(s.read("/readyz")) })
}

var reasonOrDecision = regexp.MustCompile(`"reason": *"(\w+)"|DECISION_(\w+)`)

// outcome calls a method of the native API. It returns the reason of the error, or else the first decision, or else "OK".
func (s site) outcome(method, body string) string {
	text, ok := s.do(http.MethodPost, s.addr+"/pemba.v1."+method, body)
	if found := reasonOrDecision.FindStringSubmatch(text); found != nil {
		return cmp.Or(found[1], found[2])
	}
	if ok {
		return "OK"
	}
	return text
}

func (s site) want(want, method, body string) {
	s.t.Helper()
	if got := s.outcome(method, body); got != want {
		s.t.Errorf("%s %s: got %s, want %s", method, body, got, want)
	}
}

func (s site) await(want, method, body string) {
	s.t.Helper()
	harness.Eventually(s.t, fmt.Sprint(want, " for ", body), func() bool { return s.outcome(method, body) == want })
}

// field calls a method of the native API that must succeed, and returns a text field of its response.
func (s site) field(name, method, body string) string {
	s.t.Helper()
	text, ok := s.do(http.MethodPost, s.addr+"/pemba.v1."+method, body)
	var fields map[string]any
	if !ok || json.Unmarshal([]byte(text), &fields) != nil {
		s.t.Fatalf("%s %s: got %s, want success", method, body, text)
	}
	value, _ := fields[name].(string)
	return value
}

func (s site) writeSchema(tenant, text string) (token string) {
	s.t.Helper()
	return s.field("consistencyToken", "SchemaService/WriteSchema", fmt.Sprintf(`{"tenant": %q, "schema": %q}`, tenant, text))
}

// write writes tuples, and deletes those that begin with a minus.
func (s site) write(tenant string, texts ...string) (token string) {
	s.t.Helper()
	var updates []string
	for _, text := range texts {
		operation := "TOUCH"
		if text[0] == '-' {
			operation, text = "DELETE", text[1:]
		}
		t := harness.Tuple(s.t, text)
		updates = append(updates, fmt.Sprintf(`{"operation": "OPERATION_%s", "tuple": {"object": {"type": %q, "id": %q}, "relation": %q, `+
			`"subject": {"type": %q, "id": %q, "relation": %q}}}`, operation, t.Object.Type, t.Object.ID, t.Relation, t.Subject.Type, t.Subject.ID, t.Subject.Relation))
	}
	return s.field("consistencyToken", "TupleService/Write", fmt.Sprintf(`{"tenant": %q, "updates": [%s]}`, tenant, strings.Join(updates, ",")))
}

// fill writes edgeSchema, and lets ann view doc:a.
func (s site) fill(tenant string) (token string) {
	s.t.Helper()
	s.writeSchema(tenant, edgeSchema)
	return s.write(tenant, "doc:a#viewer@user:ann")
}

const (
	checkRPC = "PermissionService/Check"
	atLatest = `"consistency": {"latest": {}}`
)

func atLeast(token string) string { return fmt.Sprintf(`"consistency": {"at_least": %q}`, token) }
func exactly(token string) string { return fmt.Sprintf(`"consistency": {"exactly": %q}`, token) }

// annMay returns a request that checks whether ann has a permission on doc:a, with additional fields.
func annMay(permission string, fields ...string) string {
	const query = `"object": {"type": "doc", "id": "a"}, "subject": {"type": "user", "id": "ann"}, "permission": `
	return "{" + strings.Join(append(fields, fmt.Sprintf("%s%q", query, permission)), ", ") + "}"
}

func TestEdge_ModesMeanWhatTheyMeanOnANode(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	beforeStart := node.fill("default")
	node.write("default", "doc:b#viewer@user:ann")
	edge, other := openEdge(t, edgeOf(node.addr)), openEdge(t, edgeOf(node.addr))
	edge.want("ALLOWED", checkRPC, annMay("view"))
	edge.want("ALLOWED", checkRPC, annMay("view", atLeast(beforeStart)))
	edge.want("NOT_SERVED_BY_EDGE", checkRPC, annMay("view", exactly(beforeStart)))
	edge.want("NOT_SERVED_BY_EDGE", checkRPC, annMay("view", `"tenant": "other"`))
	for range 10 {
		node.write("default", "-doc:a#viewer@user:ann")
		edge.want("DENIED", checkRPC, annMay("view", atLatest))
		revoked := edge.field("consistencyToken", checkRPC, annMay("view"))
		granted := node.write("default", "doc:a#viewer@user:ann")
		for _, s := range []site{edge, other, node} {
			s.want("ALLOWED", checkRPC, annMay("view", atLeast(granted)))
			s.want("DENIED", checkRPC, annMay("view", exactly(revoked)))
		}
	}
	foreign := siteOf(t, open(t, Config{})).fill("default")
	edge.want("CLUSTER_MISMATCH", checkRPC, annMay("view", atLeast(foreign)))
}

func TestEdge_CursorsAreValidOnlyOnEdges(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.fill("default")
	node.write("default", "doc:b#viewer@user:ann")
	edge, other := openEdge(t, edgeOf(node.addr)), openEdge(t, edgeOf(node.addr))
	const list = "PermissionService/ListObjects"
	page := func(cursor string) string {
		return fmt.Sprintf(`{"type": "doc", "permission": "view", "subject": {"type": "user", "id": "ann"}, "limit": 1, "cursor": %q}`, cursor)
	}
	ofEdge, ofNode := edge.field("cursor", list, page("")), node.field("cursor", list, page(""))
	edge.want("ALLOWED", list, page(ofEdge))
	other.want("ALLOWED", list, page(ofEdge))
	node.want("INVALID_CURSOR", list, page(ofEdge))
	edge.want("NOT_SERVED_BY_EDGE", list, page(ofNode))
}

func TestEdge_PartialCopyServesOnlyItsPermissions(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.fill("default")
	node.write("default", "doc:a#banned@group:g#member", "group:g#member@user:ann")
	c := edgeOf(node.addr)
	c.Edge.Permissions = []string{"default:doc#view"}
	edge := openEdge(t, c)
	if text := edge.read("/metrics"); !strings.Contains(text, "\npemba_store_tuples 2\n") {
		t.Errorf("got the metrics %s, want two tuples, because the group is not copied", text)
	}
	for permission, isCopied := range map[string]bool{"view": true, "edit": false, "viewer": false} {
		for method, body := range map[string]string{
			"Check":        annMay(permission),
			"BatchCheck":   fmt.Sprintf(`{"items": [%s, %s]}`, annMay("view"), annMay(permission)),
			"Explain":      fmt.Sprintf(`{"check": %s}`, annMay(permission)),
			"ListObjects":  fmt.Sprintf(`{"type": "doc", "permission": %q, "subject": {"type": "user", "id": "ann"}}`, permission),
			"GetRowFilter": fmt.Sprintf(`{"type": "doc", "permission": %q, "subject": {"type": "user", "id": "ann"}}`, permission),
			"ListSubjects": fmt.Sprintf(`{"object": {"type": "doc", "id": "a"}, "permission": %q, "subject_type": "user"}`, permission),
		} {
			text, ok := edge.do(http.MethodPost, edge.addr+"/pemba.v1.PermissionService/"+method, body)
			if ok != isCopied || strings.Contains(text, "NOT_SERVED_BY_EDGE") == isCopied {
				t.Errorf("%s of %s: got %s, want an answer: %v", method, permission, text, isCopied)
			}
		}
		edge.want("NOT_SERVED_BY_EDGE", "PermissionService/Expand", fmt.Sprintf(`{"object": {"type": "doc", "id": "a"}, "permission": %q}`, permission))
	}
	edge.want("NOT_SERVED_BY_EDGE", "PermissionService/ListPermissions", `{"object": {"type": "doc", "id": "a"}, "subject": {"type": "user", "id": "ann"}}`)
	// The side effects of a remedy may concern objects that were not copied.
	edge.want("NOT_SERVED_BY_EDGE", "PermissionService/Explain", fmt.Sprintf(`{"check": %s, "includeRemedies": true}`, annMay("view")))

	// The listed permission now needs the group, which the copy lacks.
	token := node.writeSchema("default", strings.Replace(edgeSchema, "view = viewer", "view = viewer - banned", 1))
	harness.Eventually(t, "the ban is in effect", func() bool {
		got := edge.outcome(checkRPC, annMay("view", atLeast(token)))
		if got != "DENIED" && got != "NODE_NOT_READY" {
			t.Fatalf("got %s after the change of the schema, want DENIED or NODE_NOT_READY", got)
		}
		return got == "DENIED"
	})
}

func TestEdge_OutlivesItsClusterUntilItIsStale(t *testing.T) {
	t.Parallel()
	storage := testnode.NewStorage(t)
	nodeConfig := Config{Addr: freeport.Addr(), DataDir: storage.DataDir, Database: DatabaseConfig{URL: storage.DatabaseURL}, Log: discard}
	c := edgeOf(nodeConfig.Addr)
	c.OpenFGAConsistency = "any"
	patient, latest := startEdge(t, c), startEdge(t, edgeOf(nodeConfig.Addr))
	c.MaxStaleness = 2 * time.Second
	strict := startEdge(t, c)
	strict.want("NODE_NOT_READY", checkRPC, annMay("view"))
	strict.awaitReadiness(`edge_tenant_unavailable: .*"default".*refused`)

	server := harness.Must(Open(t.Context(), nodeConfig))
	defer func() { harness.NoError(t, server.Close()) }()
	token := siteOf(t, server).fill("default")
	for _, edge := range []site{patient, latest, strict} {
		edge.await("ALLOWED", checkRPC, annMay("view", atLeast(token)))
	}
	harness.NoError(t, server.Close())
	patient.want("ALLOWED", checkRPC, annMay("view"))
	patient.want("NO_LEADER", checkRPC, annMay("view", atLatest))
	const evaluation = `{"subject": {"type": "user", "id": "ann"}, "action": {"name": "view"}, "resource": {"type": "doc", "id": "a"}}`
	for edge, want := range map[site]bool{patient: true, latest: false} {
		if text, ok := edge.do(http.MethodPost, edge.addr+"/access/v1/evaluation", evaluation); ok != want {
			t.Errorf("got %s for a request without a mode, want an answer: %v", text, want)
		}
	}
	strict.awaitReadiness("stale: ")
	for _, mode := range []string{`"tenant": "default"`, atLatest, atLeast(token), exactly(token)} {
		strict.want("NODE_STALE", checkRPC, annMay("view", mode))
	}
	patient.awaitReadiness("^ok")

	server = harness.Must(Open(t.Context(), nodeConfig))
	strict.await("ALLOWED", checkRPC, annMay("view", atLatest))
	strict.awaitReadiness("^ok")
}

func TestEdge_LoadsAgainAfterARestore(t *testing.T) {
	t.Parallel()
	testnode.RequireRaft(t, "a restore of all tenants")
	backups := t.TempDir()
	c := Config{Addr: freeport.Addr(), DataDir: t.TempDir(), Log: discard}
	server := harness.Must(Open(t.Context(), c))
	defer func() { harness.NoError(t, server.Close()) }()
	kept := siteOf(t, server).fill("default")
	harness.NoError(t, server.Close())
	// A node makes its first scheduled backup at once.
	c.Backup.To = backups
	server = harness.Must(Open(t.Context(), c))
	harness.Eventually(t, "a backup", func() bool {
		text, _ := siteOf(t, server).do(http.MethodPost, c.Addr+"/pemba.v1.ClusterService/GetStatus", "{}")
		return strings.Contains(text, "sizeBytes")
	})
	edge := openEdge(t, edgeOf(c.Addr))
	lost := siteOf(t, server).write("default", "-doc:a#viewer@user:ann")
	edge.want("DENIED", checkRPC, annMay("view", atLeast(lost)))
	harness.NoError(t, server.Close())

	server = harness.Must(Open(t.Context(), Config{Addr: c.Addr, DataDir: t.TempDir(), Log: discard, Restore: RestoreConfig{From: backups}}))
	restored := siteOf(t, server).write("default", "doc:b#viewer@user:ann")
	for _, mode := range []string{atLeast(restored), atLatest, atLeast(kept)} {
		harness.Eventually(t, "an answer at "+mode, func() bool {
			got := edge.outcome(checkRPC, annMay("view", mode))
			if got != "ALLOWED" && got != "NODE_NOT_READY" && got != "NO_LEADER" {
				t.Fatalf("%s: got %s, want ALLOWED or a temporary error", mode, got)
			}
			return got == "ALLOWED"
		})
	}
	edge.want("CLUSTER_MISMATCH", checkRPC, annMay("view", atLeast(lost)))
}

func TestEdge_FollowsItsKey(t *testing.T) {
	t.Parallel()
	k := &keys{file: filepath.Join(t.TempDir(), "keys"), of: map[string]string{}}
	k.add(t, "admin", "scopes=all")
	k.add(t, "old", "scopes=read,watch", "tenants=default")
	k.add(t, "new", "scopes=read,watch", "tenants=default")
	k.write(t, "")
	server := open(t, Config{KeysFile: k.file})
	node := siteOf(t, server)
	node.key = k.of["admin"]
	node.fill("default")
	c := edgeOf(node.addr)
	c.Edge.KeyFile = filepath.Join(t.TempDir(), "key")
	harness.WriteFile(t, c.Edge.KeyFile, k.of["old"]+"\n")
	edge := openEdge(t, c)

	k.write(t, "old")
	server.Reload()
	edge.awaitReadiness(`edge_tenant_unavailable: .*key`)
	edge.want("NODE_NOT_READY", checkRPC, annMay("view"))
	if text := edge.read("/metrics"); !strings.Contains(text, "\npemba_store_tuples 0\n") {
		t.Errorf("got the metrics %s after the revocation, want no tuples", text)
	}
	harness.NoError(t, os.WriteFile(c.Edge.KeyFile, []byte(k.of["new"]), 0o600))
	edge.await("ALLOWED", checkRPC, annMay("view", atLatest))
}

func TestEdge_TenantsFailAlone(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.fill("default")
	node.field("consistencyToken", "TenantService/CreateTenant", `{"name": "large"}`)
	node.fill("large")
	for batch := range 3 {
		var tuples []string
		for i := range 1000 {
			tuples = append(tuples, fmt.Sprintf("doc:%s-%d-%d#viewer@user:ann", strings.Repeat("x", 1000), batch, i))
		}
		node.write("large", tuples...)
	}
	c := edgeOf(node.addr)
	c.Edge.Tenants, c.MemoryLimit = []string{"default", "large", "later"}, 5<<20
	edge := openEdge(t, c)
	edge.want("ALLOWED", checkRPC, annMay("view"))
	edge.want("NODE_NOT_READY", checkRPC, annMay("view", `"tenant": "large"`))
	problems := regexp.MustCompile(`edge_tenant_unavailable.*large.*needs about [\d.]+ MiB, but only [\d.]+ MiB.*edge_tenant_unavailable.*later`)
	harness.Eventually(t, "the status has a problem with both sizes, and one for the missing tenant", func() bool {
		status, _ := edge.do(http.MethodPost, edge.addr+"/pemba.v1.ClusterService/GetStatus", "{}")
		return problems.MatchString(status)
	})

	const later = `"tenant": "later"`
	var tokens []string
	for range 2 {
		edge.await("NOT_SERVED_BY_EDGE", checkRPC, annMay("view", later))
		node.field("consistencyToken", "TenantService/CreateTenant", `{"name": "later"}`)
		tokens = append(tokens, node.fill("later"))
		edge.await("ALLOWED", checkRPC, annMay("view", later, atLatest))
		edge.want(node.outcome(checkRPC, annMay("view", later, atLeast(tokens[0]))), checkRPC, annMay("view", later, atLeast(tokens[0])))
		node.field("consistencyToken", "TenantService/DeleteTenant", `{"name": "later"}`)
	}
}

func TestEdge_IsNotReadyWithAMisspelledPermission(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.field("consistencyToken", "TenantService/CreateTenant", `{"name": "shop"}`)
	node.fill("default")
	node.fill("shop")
	var edges []site
	for _, permission := range []string{"shop:doc#veiw", "shop:dok#view"} {
		c := edgeOf(node.addr)
		c.Edge.Tenants, c.Edge.Permissions = []string{"default", "shop"}, []string{permission}
		edge := startEdge(t, c)
		edge.await("ALLOWED", checkRPC, annMay("view"))
		edge.awaitReadiness(`edge_tenant_unavailable: .*"shop".*(veiw|dok)`)
		edges = append(edges, edge)
	}
	node.writeSchema("shop", strings.Replace(edgeSchema, "edit", "veiw", 1)+"\ndefinition dok {\n  relation view: user\n}")
	for _, edge := range edges {
		edge.awaitReadiness("^ok")
	}
}

func TestEdge_NeverGuessesTheTenant(t *testing.T) {
	t.Parallel()
	node := siteOf(t, open(t, Config{}))
	node.field("consistencyToken", "TenantService/CreateTenant", `{"name": "shop"}`)
	node.fill("default")
	node.writeSchema("shop", edgeSchema)

	k := &keys{file: filepath.Join(t.TempDir(), "keys"), of: map[string]string{}}
	k.add(t, "all", "scopes=check")
	k.add(t, "shop", "scopes=check", "tenants=shop")
	k.write(t, "")

	follow := func(keysFile string, tenants ...string) site {
		c := edgeOf(node.addr)
		c.KeysFile, c.Edge.Tenants = keysFile, tenants
		return openEdge(t, c)
	}
	sidecar, withKeys := follow("", "default", "shop"), follow(k.file, "default", "shop")

	const evaluation = `{"subject": {"type": "user", "id": "ann"}, "action": {"name": "view"}, "resource": {"type": "doc", "id": "a"}}`
	const subject = `"permission": "view", "subject": {"object": {"objectType": "user", "objectId": "ann"}}}`
	requests := map[string]string{
		"/v1/permissions/check":      `{"resource": {"objectType": "doc", "objectId": "a"}, ` + subject,
		"/v1/permissions/resources":  `{"resourceObjectType": "doc", ` + subject,
		"/access/v1/evaluation":      evaluation,
		"/access/v1/evaluations":     `{"evaluations": [` + evaluation + `]}`,
		"/access/v1/search/subject":  evaluation,
		"/access/v1/search/resource": evaluation,
		"/access/v1/search/action":   evaluation,
	}
	grant := regexp.MustCompile(`HAS_PERMISSION|true|"ann"|"a"|"view"`)

	for name, tc := range map[string]struct {
		edge              site
		key, header, want string
	}{
		"only default":          {follow("", "default"), "", "", "allowed"},
		"only another tenant":   {follow("", "shop"), "", "", "rejected"},
		"no keys file":          {sidecar, "shop", "", "rejected"},
		"a header":              {sidecar, "", "shop", "denied"},
		"a header for default":  {sidecar, "", "default", "allowed"},
		"a key for all tenants": {withKeys, "all", "", "rejected"},
		"a key for one tenant":  {withKeys, "shop", "", "denied"},
	} {
		tc.edge.key, tc.edge.tenant = k.of[tc.key], tc.header
		for path, body := range requests {
			got, ok := tc.edge.do(http.MethodPost, tc.edge.addr+path, body)
			switch {
			case ok && grant.MatchString(got):
				got = "allowed"
			case ok:
				got = "denied"
			case strings.Contains(got, "pemba-tenant header, or ask the cluster"):
				got = "rejected"
			}
			if got != tc.want {
				t.Errorf("%s, %s: got %s, want %s", name, path, got, tc.want)
			}
		}
	}
}

func TestEdge_UsesTLSTowardsItsCluster(t *testing.T) {
	t.Parallel()
	ca := testcerts.New(t)
	cert, key := ca.Issue("localhost", 1)
	c := edgeOf(open(t, Config{TLSCert: cert, TLSKey: key, TLSClientCA: ca.File}).Addr())
	c.Edge.TLSClientCert, c.Edge.TLSClientKey = ca.Issue("edge", 2)
	startEdge(t, c).awaitReadiness("edge_tenant_unavailable: .*certificate")
	c.Edge.TLSCA = testcerts.New(t).File
	edge := startEdge(t, c)
	edge.awaitReadiness("edge_tenant_unavailable: .*certificate")
	harness.WriteFile(t, c.Edge.TLSCA, harness.ReadFile(t, ca.File))
	edge.await("SCHEMA_NOT_FOUND", checkRPC, annMay("view", atLatest))
}

func TestEdge_OpenEndsWithItsContext(t *testing.T) {
	t.Parallel()
	c := edgeOf(freeport.Addr())
	c.Log = discard
	if _, err := Open(harness.Within(t, 50*time.Millisecond), c); !errors.Is(err, ErrNotReady) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want %v", err, ErrNotReady)
	}
}

func TestEdge_RejectsContradictorySettings(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*Config){
		"--follow-tenants requires --follow":      func(c *Config) { c.Edge.Follow, c.DataDir = nil, "data" },
		"requires --follow-tenants":               func(c *Config) { c.Edge.Tenants = nil },
		`--follow-tenants "_iam"`:                 func(c *Config) { c.Edge.Tenants = []string{"_iam"} },
		"excludes --data-dir":                     func(c *Config) { c.DataDir = "data" },
		"--database and":                          func(c *Config) { c.Database.URL = "postgres://localhost/pemba" },
		"the flags of a cluster":                  func(c *Config) { c.Cluster.Join = []string{"127.0.0.1:1"} },
		"backups and restores":                    func(c *Config) { c.Restore.From = "archive" },
		"must not hold the master key":            func(c *Config) { c.IAM.MasterKey = "key" },
		"an edge writes nothing":                  func(c *Config) { c.Load = "schema.zed" },
		"expected HOST:PORT":                      func(c *Config) { c.Edge.Follow = []string{"pemba"} },
		"--follow pemba:1: TLS is required":       func(c *Config) { c.Edge.Follow = []string{"pemba:1"} },
		"--listen :1: TLS is required":            func(c *Config) { c.Addr = ":1" },
		`--follow-permissions: permission "view"`: func(c *Config) { c.Edge.Permissions = []string{"view"} },
		"is not in --follow-tenants":              func(c *Config) { c.Edge.Permissions = []string{"shop:doc#view"} },
		"--follow-key-file: ":                     func(c *Config) { c.Edge.KeyFile = "missing" },
		"expected only the key":                   func(c *Config) { c.Edge.Key = "edge sha256:00 scopes=read" },
		"must be used together":                   func(c *Config) { c.Edge.TLSClientCert = "cert" },
		"--max-connection-age 1ns":                func(c *Config) { c.MaxConnectionAge = 1 },
		"--openfga-consistency":                   func(c *Config) { c.OpenFGAConsistency = "some" },
	} {
		c := edgeOf("127.0.0.1:1")
		change(&c)
		if err := Check(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}
