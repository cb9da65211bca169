//go:build external && unix

package compatibility

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	checkPath    = "/pemba.v1.PermissionService/Check"
	write        = "/pemba.v1.TupleService/Write"
	read         = "/pemba.v1.TupleService/Read"
	readAudit    = "/pemba.v1.AuditService/ReadAuditTrail"
	authorize    = "/pemba.iam.v1.AccessService/Authorize"
	createTenant = "/pemba.v1.TenantService/CreateTenant"
	status       = "/pemba.v1.ClusterService/GetStatus"
	initialize   = "/pemba.iam.v1.SetupService/Initialize"
	authenticate = "/pemba.iam.v1.AccessService/Authenticate"
	latest       = `"consistency": {"latest": {}}`
)

const firstSchema = `definition user {}
definition group {
	relation member: user
}
`

const secondSchema = "use expiration\nuse chained_arrows\n" + firstSchema + `caveat before(hour int, limit int) { hour < limit }
definition folder {
	relation parent: folder
	relation reader: user
}
definition doc {
	relation folder: folder
	relation viewer: user | user:* | group#member | user with before | user with expiration
	relation banned: user
	relation owner: user
	permission _granted = viewer + folder->parent->reader
	permission view = _granted - banned
}
`

// constraints holds the constraints of secondSchema.
const constraints = `{"singleRelations": ["doc#owner", "folder#parent"], "acyclicRelations": ["folder#parent"],
	"invariants": ["doc: view & banned", "doc: (folder->parent->reader - banned) - view"]}`

// cycle is a tuple that is rejected because it would close a cycle in an acyclic relation.
const cycle = "folder:outer#parent@folder:inner"

// model is an OpenFGA model. Its parameter is the name of the only relation.
const model = `{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "doc", "relations": {%[1]q: {"this": {}}},
	"metadata": {"relations": {%[1]q: {"directly_related_user_types": [{"type": "user"}]}}}}]}`

// content writes the part of a fixture that requires a pemba process, and collects requests that read this
// data back. The responses must not depend on the date. The type seeder writes the rest of the fixture.
type content struct {
	*node
	// queries are the read requests. Their expected responses are recorded from the node that writes the
	// fixture.
	queries []exchange
	// writes are the requests that only later versions send. Their expected responses are set when they are
	// added.
	writes []exchange
}

// newContent starts the first node in a new directory.
func newContent(t *testing.T, flags ...string) *content {
	c := &content{node: &node{t: t, dir: t.TempDir(), facts: map[string]string{"master key": masterKey}}}
	c.start(flags...)
	return c
}

// start saves the facts, and starts a node in place of the stopped one.
func (c *content) start(flags ...string) {
	c.saveFacts()
	c.node = start(c.t, c.dir, flags...)
}

func (c *content) saveFacts() {
	writeFile(c.t, c.dir, "facts.json", string(harness.Must(json.MarshalIndent(c.facts, "", "\t"))))
}

// writeFirst writes what comes before the restore of the cluster or the recovery of the database.
func (c *content) writeFirst() {
	c.send("/pemba.v1.SchemaService/WriteSchema", `{"schema": %q}`, secondSchema)
	token := c.write("default", "", change("CREATE", "doc:memo#viewer@user:ann"))
	c.addQuery(checkPath, "%s", query("default", "doc:memo", "ann", `"consistency": {"atLeast": "`+token+`"}`))

	private, public, err := credential.GenerateKey(2048)
	harness.NoError(c.t, err)
	c.facts["private key"], c.facts["public key"] = private, public
	created := c.send(initialize, `{"publicKey": %q}`, public)
	for fact, field := range map[string]string{
		"organization": "organizationId", "cloud": "cloudId", "folder": "folderId", "account owner": "serviceAccountId", "key owner": "keyId",
	} {
		c.facts[fact] = fmt.Sprint(created[field])
	}
}

// writeTenants writes a tenant and an OpenFGA store, and restores a copy of each. The ID of the store
// contains the digit number. Only the tenant "late" keeps its history after the horizon has advanced. The
// fixture's facts describe the data of the first call.
func (c *content) writeTenants(name, copied string, number int) {
	c.writeTuples(name)
	c.writeSync(name)
	store := fmt.Sprintf("01K%022d1", number)
	c.writeStore(store)
	c.writeIAM(name)

	c.send("/pemba.v1.TenantService/SetTenantQuota", `{"tenant": %q, "maxSizeBytes": %d}`, name, number*100<<20)
	c.addQuery("/pemba.v1.TenantService/GetTenantQuota", `{"tenant": %q}`, name)
	c.send(createTenant, `{"name": "deleted"}`)
	c.send("/pemba.v1.TenantService/DeleteTenant", `{"name": "deleted"}`)

	token := c.write(name, "", change("TOUCH", "doc:memo#viewer@user:restored"))
	copiedStore := fmt.Sprintf("01K%022d2", number)
	for source, copied := range map[string]string{name: copied, store: copiedStore} {
		c.run("backup", "--tenant", source, "--out", "tenant.backup")
		c.run("tenant", "restore", "tenant.backup", "--tenant", source, "--as", copied)
		harness.NoError(c.t, os.Remove(filepath.Join(c.dir, "tenant.backup")))
	}
	c.addQuery(checkPath, "%s", query(copied, "doc:memo", "restored", `"consistency": {"atLeast": "`+token+`"}`))
	c.addQuery("/stores/"+copiedStore+"/read", "{}")

	migrated := name + "-migrated"
	c.send("/pemba.internalapi.v1.MigrationService/BeginRestore", `{"tenant": %q, "source": "peer", "migrationRunId": "run"}`, migrated)
	c.send("/pemba.internalapi.v1.MigrationService/FinishRestore", `{"tenant": %q, "source": "peer"}`, migrated)
}

// note sets a fact, unless it already has a value.
func (c *content) note(fact string, value any) {
	c.facts[fact] = cmp.Or(c.facts[fact], fmt.Sprint(value))
}

func (c *content) writeTuples(tenant string) {
	c.send(createTenant, `{"name": %q}`, tenant)
	c.send("/pemba.v1.SchemaService/WriteSchema", `{"tenant": %q, "schema": %q}`, tenant, firstSchema)
	c.send("/pemba.v1.SchemaService/WriteSchema", `{"tenant": %q, "schema": %q, "constraints": %s}`, tenant, secondSchema, constraints)
	c.addQuery("/pemba.v1.SchemaService/ReadSchema", `{"tenant": %q, %s}`, tenant, latest)
	c.addQuery("/pemba.v1.SchemaService/ListSchemaVersions", `{"tenant": %q, %s}`, tenant, latest)

	expiry := time.Now().Add(2 * time.Second)
	before := c.write(tenant, fmt.Sprintf(`"requestId": %q, "metadataJson": "{\"ticket\": 42}"`, harness.Must(uuid.NewV7())),
		change("CREATE", "doc:memo#viewer@user:ann"),
		change("CREATE", "doc:memo#viewer@user:deleted"),
		change("CREATE", "doc:memo#viewer@group:staff#member"),
		change("CREATE", `doc:memo#viewer@user:caveat[before:{"limit":17}]`),
		change("CREATE", "doc:memo#viewer@user:expiring[expiration:2200-01-01T00:00:00Z]"),
		change("CREATE", "doc:memo#viewer@user:expired[expiration:"+expiry.UTC().Format(time.RFC3339Nano)+"]"),
		change("CREATE", "doc:memo#owner@user:ann"),
		change("CREATE", "doc:memo#folder@folder:inner"),
		change("CREATE", "folder:inner#parent@folder:outer"),
		change("CREATE", "folder:outer#reader@user:chained"),
		change("CREATE", "folder:inner#reader@user:unchained"),
		change("CREATE", "doc:public#viewer@user:*"),
		change("CREATE", "doc:public#banned@user:replaced"))

	after := c.write(tenant, fmt.Sprintf(`"preconditions": [{"tuplesExist": {"type": "doc", "id": "memo"}}, {"tuplesAbsent": {"type": "doc", "id": "none"}},
		{"relationUnchanged": {"object": {"type": "doc", "id": "memo"}, "relation": "viewer", "since": %[1]q}}, {"schemaUnchangedSince": %[1]q},
		{"updatesUnchangedSince": %[1]q},
		{"allowed": {"object": {"type": "doc", "id": "memo"}, "permission": "view", "subject": {"type": "user", "id": "expiring"},
			"contextualTuples": [{"object": {"type": "doc", "id": "memo"}, "relation": "owner", "subject": {"type": "user", "id": "ann"}}]}}]`, before),
		change("DELETE", "doc:memo#viewer@user:deleted"),
		change("REPLACE", "doc:public#banned@user:banned"))
	c.note("consistency token", after)

	c.write(tenant, `"metadataJson": "{\"reason\": \"ticket 43\"}"`, change("TOUCH", "doc:old#viewer@user:ann"))
	c.send("/pemba.v1.TupleService/DeleteMatching", `{"tenant": %q, "filter": {"type": "doc", "id": "old"}}`, tenant)
	<-time.After(time.Until(expiry))

	atLeast := `"consistency": {"atLeast": "` + after + `"}`
	for _, user := range []string{"ann", "deleted", "synced", "caveat", "expiring", "expired", "chained", "unchained"} {
		c.addQuery(checkPath, "%s", query(tenant, "doc:memo", user, atLeast))
	}
	for _, user := range []string{"banned", "replaced"} {
		c.addQuery(checkPath, "%s", query(tenant, "doc:public", user, atLeast))
	}
	for _, hour := range []int{16, 17} {
		c.addQuery(checkPath, "%s", query(tenant, "doc:memo", "caveat", fmt.Sprintf(`"contextJson": "{\"hour\": %d}", %s`, hour, latest)))
	}

	c.reject(tenant, "", change("TOUCH", "doc:memo#owner@user:second"))
	c.reject(tenant, "", change("TOUCH", cycle))
	c.reject(tenant, "", change("CREATE", "doc:memo#viewer@user:ann"))
	for _, precondition := range []string{
		`"tuplesExist": {"type": "doc", "id": "none"}`,
		`"tuplesAbsent": {"type": "doc", "id": "memo"}`,
		`"relationUnchanged": {"object": {"type": "doc", "id": "memo"}, "relation": "viewer", "since": "` + before + `"}`,
	} {
		c.reject(tenant, "{"+precondition+"}", change("TOUCH", "doc:memo#viewer@user:refused"))
	}

	c.addQuery(write, `{"tenant": %q, "updates": [%s]}`, tenant, change("TOUCH", "doc:memo#owner@user:second")) // The relation is single.
	c.addQuery(write, `{"tenant": %q, "updates": [%s]}`, tenant, change("TOUCH", cycle))
	c.addQuery(read, `{"tenant": %q, "filter": {"type": "doc"}, %s}`, tenant, latest)
	c.addHistoryQuery(checkPath, "%s", query(tenant, "doc:memo", "deleted", `"consistency": {"exactly": "`+before+`"}`))
	c.addHistoryQuery("/pemba.v1.TupleService/ReadChanges", `{"tenant": %q, "startToken": %q, "endToken": %q}`, tenant, before, after)

	c.later(write, fmt.Sprintf(`{"tenant": %q, "updates": [%s]}`, tenant, change("CREATE", "doc:memo#viewer@user:later")), document{"http_status": http.StatusOK})
	c.later(checkPath, query(tenant, "doc:memo", "later", latest), document{"decision": "DECISION_ALLOWED"})
}

// syncFault is the fault that each sync has reported.
const syncFault = "a row has no ID"

// writeSync writes a sync that manages one tuple shape and used to manage a second one. Its maximum age is
// 100 years.
func (c *content) writeSync(tenant string) {
	register := func() document {
		return c.send("/pemba.v1.SyncService/RegisterSync", `{"tenant": %q, "name": "staff", "source": "hr", "maxAge": "3153600000s",
			"shapes": ["group#member@user", "folder#reader@user"], "queries": [{"shape": "group#member@user", "hasRelation": true}]}`, tenant)
	}
	register()
	c.send("/pemba.v1.SyncService/ReleaseSync", `{"tenant": %q, "name": "staff", "shapes": ["folder#reader@user"]}`, tenant)
	response := register()
	fence := func(sequence int) string {
		return fmt.Sprintf(`"syncFence": {"name": "staff", "registrationId": %q, "sequence": %d}`, response["registrationId"], sequence)
	}
	c.write(tenant, fence(1), change("TOUCH", "group:staff#member@user:synced"))
	c.note("sync registration", response["registrationId"])
	c.send("/pemba.v1.SyncService/ReportSync", `{"tenant": %q, %s, "faults": [%q]}`, tenant, fence(1), syncFault)
	c.addQuery("/pemba.v1.SyncService/ListSyncs", `{"tenant": %q}`, tenant)
	update := change("TOUCH", "group:staff#member@user:later")
	c.addQuery(write, `{"tenant": %q, "updates": [%s]}`, tenant, update) // Only the sync may write this.
	c.later(write, fmt.Sprintf(`{"tenant": %q, "updates": [%s], %s}`, tenant, update, fence(2)), document{"http_status": http.StatusOK})
}

func (c *content) writeStore(id string) {
	path := "/stores/" + id
	c.send(createTenant, `{"name": %q, "openfgaStoreName": "documents"}`, id)
	older := c.send(path+"/authorization-models", model, "reader")["authorization_model_id"]
	c.send(path+"/write", `{"writes": {"tuple_keys": [{"object": "doc:memo", "relation": "reader", "user": "user:ann"}]}}`)
	c.note("store", id)
	c.note("model older", older)
	assertions := fmt.Sprint(path, "/assertions/", older)
	c.send("PUT "+assertions, `{"assertions": [{"tuple_key": {"object": "doc:memo", "relation": "reader", "user": "user:ann"}, "expectation": true}]}`)
	c.addQuery(assertions, "")
	position := c.send(path+"/changes", "")["continuation_token"]
	c.send(path+"/authorization-models", model, "editor")
	c.send(path+"/write", `{"writes": {"tuple_keys": [{"object": "doc:memo", "relation": "editor", "user": "user:ben"}]}}`)
	// No model allows this tuple. A later version can write another tuple of the same shape only if it reads
	// the record of imported shapes.
	c.send("/pemba.internalapi.v1.MigrationService/ImportStore", `{"tenant": %q, "writes": [%s]}`, id, tupleJSON("doc:memo#copied@user:ann"))
	c.later(write, fmt.Sprintf(`{"tenant": %q, "allowOlderModels": true, "updates": [%s]}`, id, change("TOUCH", "doc:memo#copied@user:later")),
		document{"http_status": http.StatusOK})

	c.addQuery(path, "")
	c.addQuery(path+"/authorization-models", "")
	c.addQuery(path+"/read", "{}")
	c.addQuery(path+"/check", `{"authorization_model_id": %q, "tuple_key": {"object": "doc:memo", "relation": "reader", "user": "user:ann"}}`, older)
	c.addQuery(path+"/check", `{"tuple_key": {"object": "doc:memo", "relation": "editor", "user": "user:ben"}}`)
	c.addHistoryQuery(fmt.Sprint(path, "/changes?continuation_token=", position), "")
}

// writeIAM writes an account with a custom role, scopes and two API keys, one of which it deletes again.
func (c *content) writeIAM(name string) {
	const granted, other = "resource-manager.folders.get", "resource-manager.folders.delete"
	folder := c.facts["folder"]
	account := field(c.send("/iam/v1/serviceAccounts", `{"folderId": %q, "name": %q}`, folder, name), "response", "id")
	role := field(c.send("/pemba.iam.v1.AdminService/CreateRole", `{"organizationId": %q, "name": %q, "permissions": [%q]}`,
		c.facts["organization"], name, granted), "role", "id")
	c.send("/resource-manager/v1/folders/"+folder+":updateAccessBindings",
		`{"accessBindingDeltas": [{"action": "ADD", "accessBinding": {"roleId": %q, "subject": {"type": "serviceAccount", "id": %q}}}]}`, role, account)
	for _, isDeleted := range []bool{false, true} {
		created := c.send("/iam/v1/apiKeys", `{"serviceAccountId": %q, "scopes": ["pemba.services"]}`, account)
		if isDeleted {
			c.send("DELETE /iam/v1/apiKeys/"+field(created, "apiKey", "id"), "")
		}
		c.addQuery(authenticate, `{"apiKey": %q, %s}`, created["secret"], latest)
	}

	c.send("/pemba.iam.v1.AdminService/SetAccountScopes", `{"serviceAccountId": %q, "scopes": ["check"], "tenants": [%q, "_iam"]}`, account, name)
	c.addQuery("/pemba.iam.v1.AdminService/ListAccountScopes", `{"organizationId": %q}`, c.facts["organization"])

	c.addQuery("/pemba.iam.v1.AdminService/GetRole", `{"roleId": %q}`, role)
	for _, permission := range []string{granted, other} {
		c.addQuery(authorize,
			`{"subject": {"type": "serviceAccount", "id": %q}, "permission": %q, "resourcePath": [{"kind": "resource-manager.folder", "id": %q}], %s}`,
			account, permission, folder, latest)
	}
}

// field returns the text of the field that a path of names leads to, or "" if there is none.
func field(value any, names ...string) string {
	for _, name := range names {
		fields, _ := value.(document) // Any other value has no fields.
		value = fields[name]
	}
	text, _ := value.(string)
	return text
}

// pad appends enough entries to a tenant's log that a node with a database saves a snapshot.
func (c *content) pad(tenant string) {
	var updates []string
	for i := range 100 {
		updates = append(updates, change("DELETE", fmt.Sprintf("doc:%d%s#viewer@user:ann", i, strings.Repeat("x", 900))))
	}
	for range 3 {
		c.write(tenant, "", updates...)
	}
}

// record returns all exchanges, with the node's current responses as the expected responses to the queries.
func (c *content) record() []exchange {
	c.addQuery("/pemba.v1.TenantService/ListTenants", "{}")
	// A database stores audit records shortly after their entries.
	<-time.After(3 * time.Second)
	// Read the audit trail first, because other queries add audit records when they are rejected.
	c.queries = slices.Insert(c.queries, 0, exchange{Path: readAudit, Body: []byte("{}"), NeedsHistory: true})
	for i := range c.queries {
		e := &c.queries[i]
		e.Want = c.call(e.Path, string(e.Body))
		deleteUnstableFields(e.Want)
	}
	return append(c.queries, c.writes...)
}

// unstableFields lists the response fields that may legitimately differ in a later run: the current revision
// and time, human-readable texts, estimates, and the health of a sync.
var unstableFields = []string{
	"consistencyToken", "oldestConsistencyToken", "cursor", "caughtUp", "continuation_token", "decisionTime", "message", "value", "hint", "fix",
	"description", "cost", "sizeBytes", "age", "lagging", "faults",
}

// deleteUnstableFields deletes the unstableFields at all depths of a JSON value.
func deleteUnstableFields(value any) {
	switch value := value.(type) {
	case document:
		if value["type"] == "google.rpc.RequestInfo" {
			delete(value, "debug") // It has the ID of the failed request.
		}
		for _, name := range unstableFields {
			delete(value, name)
		}
		for _, field := range value {
			deleteUnstableFields(field)
		}
	case []any:
		for _, item := range value {
			deleteUnstableFields(item)
		}
	}
}

func (c *content) addQuery(path, format string, args ...any) {
	c.queries = append(c.queries, exchange{Path: path, Body: fmt.Appendf(nil, format, args...)})
}

func (c *content) addHistoryQuery(path, format string, args ...any) {
	c.queries = append(c.queries, exchange{Path: path, Body: fmt.Appendf(nil, format, args...), NeedsHistory: true})
}

func (c *content) later(path, body string, want document) {
	c.writes = append(c.writes, exchange{Path: path, Body: []byte(body), Want: want, IsLater: true})
}

// send sends a request that must succeed, and returns its response.
func (c *content) send(path, format string, args ...any) document {
	c.t.Helper()
	response := c.call(path, fmt.Sprintf(format, args...))
	if !isOK(response) {
		c.t.Fatalf("%s: got %v, want success", path, response)
	}
	return response
}

// write sends a write and returns its token. fields holds additional request fields as JSON, and may be
// empty.
func (c *content) write(tenant, fields string, updates ...string) string {
	c.t.Helper()
	if fields != "" {
		fields += ", "
	}
	return fmt.Sprint(c.send(write, `{%s"tenant": %q, "updates": [%s]}`, fields, tenant, strings.Join(updates, ", "))["consistencyToken"])
}

// reject sends a write that Apply must reject, so that the state hash also covers rejected commands.
func (c *content) reject(tenant, precondition, update string) {
	c.t.Helper()
	if response := c.call(write, fmt.Sprintf(`{"tenant": %q, "preconditions": [%s], "updates": [%s]}`, tenant, precondition, update)); isOK(response) {
		c.t.Fatalf("%s with the precondition %q: got success, want a refusal", update, precondition)
	}
}

func isOK(response document) bool {
	code, _ := response["http_status"].(float64) // node.call sets it.
	return code < http.StatusMultipleChoices
}

// query returns the request body for a check of the permission "view". fields holds additional request fields
// as JSON.
func query(tenant, object, user, fields string) string {
	objectType, id, _ := strings.Cut(object, ":")
	return fmt.Sprintf(`{"tenant": %q, "object": {"type": %q, "id": %q}, "permission": "view", "subject": {"type": "user", "id": %q}, %s}`,
		tenant, objectType, id, user, fields)
}

// change returns an update as JSON.
func change(operation, text string) string {
	return fmt.Sprintf(`{"operation": "OPERATION_%s", "tuple": %s}`, operation, tupleJSON(text))
}

func tupleJSON(text string) string {
	t := harness.Must(tuple.ParseTuple(text))
	fields := document{
		"object":   document{"type": t.Object.Type, "id": t.Object.ID},
		"relation": t.Relation,
		"subject":  document{"type": t.Subject.Type, "id": t.Subject.ID, "relation": t.Subject.Relation},
	}
	if t.Caveat != "" {
		fields["caveat"] = document{"name": t.Caveat, "contextJson": t.Context}
	}
	if !t.ExpireTime.IsZero() {
		fields["expireTime"] = t.ExpireTime.Time()
	}
	return string(harness.Must(json.Marshal(fields)))
}
