//go:build external && unix

package compatibility

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	checkPath = "/pemba.v1.PermissionService/Check"
	write     = "/pemba.v1.TupleService/Write"
	read      = "/pemba.v1.TupleService/Read"
	readAudit = "/pemba.v1.AuditService/ReadAuditTrail"
	authorize = "/pemba.iam.v1.AccessService/Authorize"
	latest    = `"consistency": {"latest": {}}`
)

const firstSchema = `definition user {}
definition group {
	relation member: user
}
`

const secondSchema = "use expiration\n" + firstSchema + `caveat before(hour int, limit int) { hour < limit }
definition doc {
	relation viewer: user | user:* | group#member | user with before | user with expiration
	relation banned: user
	permission view = viewer - banned
}
`

// model is an OpenFGA model. Its parameter is the name of the only relation.
const model = `{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "doc", "relations": {%[1]q: {"this": {}}},
	"metadata": {"relations": {%[1]q: {"directly_related_user_types": [{"type": "user"}]}}}}]}`

// content writes every kind of command and record that pemba stores, and collects the requests that show them.
// If you add such a kind, write it and ask for it here.
type content struct {
	*node
	// questions get their answers from the node that has written the fixture.
	questions []exchange
	// writes are for later versions only, and already have their answers.
	writes []exchange
	// folder is the ID of the IAM's folder.
	folder string
}

// writeFirst writes what comes before the recovery.
func (c *content) writeFirst() {
	c.send("/pemba.v1.SchemaService/WriteSchema", `{"schema": %q}`, secondSchema)
	token := c.write("default", "", change("CREATE", "doc:memo#viewer@user:ann"))
	c.ask(checkPath, "%s", question("default", "doc:memo", "ann", `"consistency": {"atLeast": "`+token+`"}`))

	var created struct {
		Folder string `json:"folder_id"`
	}
	text := c.run("iam", "init", "--out", ownerKey, "--organization", "acme", "--minimal", "--json")
	harness.NoError(c.t, json.Unmarshal([]byte(text), &created))
	c.folder = created.Folder
}

// writeTenants writes tenants whose names begin with name, and two stores whose IDs contain the digit number.
// Only the history of the tenant "late" outlasts the horizon.
func (c *content) writeTenants(name string, number int) {
	c.writeTuples(name)
	c.writeSync(name)
	store := fmt.Sprintf("01K%022d1", number)
	c.writeStore(store)
	c.writeIAM(name)

	c.run("tenant", "limit", name, "--max-size", fmt.Sprint(number, "00MiB"))
	c.ask("/pemba.v1.TenantService/GetTenantLimit", `{"tenant": %q}`, name)
	c.run("tenant", "create", name+"-deleted")
	c.send("/pemba.v1.TenantService/DeleteTenant", `{"name": %q}`, name+"-deleted")

	token := c.write(name, "", change("TOUCH", "doc:memo#viewer@user:restored"))
	copiedStore := fmt.Sprintf("01K%022d2", number)
	for source, copied := range map[string]string{name: name + "-restored", store: copiedStore} {
		c.run("backup", "--tenant", source, "--out", "tenant.backup")
		c.run("tenant", "restore", "tenant.backup", "--tenant", source, "--as", copied)
		harness.NoError(c.t, os.Remove(filepath.Join(c.dir, "tenant.backup")))
	}
	c.ask(checkPath, "%s", question(name+"-restored", "doc:memo", "restored", `"consistency": {"atLeast": "`+token+`"}`))
	c.ask("/stores/"+copiedStore+"/read", "{}")
}

func (c *content) writeTuples(tenant string) {
	c.run("tenant", "create", tenant)
	c.send("/pemba.v1.SchemaService/WriteSchema", `{"tenant": %q, "schema": %q}`, tenant, firstSchema)
	c.send("/pemba.v1.SchemaService/WriteSchema", `{"tenant": %q, "schema": %q}`, tenant, secondSchema)
	c.ask("/pemba.v1.SchemaService/ReadSchema", `{"tenant": %q, %s}`, tenant, latest)
	c.ask("/pemba.v1.SchemaService/SchemaHistory", `{"tenant": %q, %s}`, tenant, latest)

	expiry := time.Now().Add(2 * time.Second)
	before := c.write(tenant, fmt.Sprintf(`"requestId": %q, "metadataJson": "{\"ticket\": 42}"`, harness.Must(uuid.NewV7())),
		change("CREATE", "doc:memo#viewer@user:ann"),
		change("CREATE", "doc:memo#viewer@user:deleted"),
		change("CREATE", "doc:memo#viewer@group:staff#member"),
		change("CREATE", `doc:memo#viewer@user:caveat[before:{"limit":17}]`),
		change("CREATE", "doc:memo#viewer@user:expiring[expiration:2200-01-01T00:00:00Z]"),
		change("CREATE", "doc:memo#viewer@user:expired[expiration:"+expiry.UTC().Format(time.RFC3339Nano)+"]"),
		change("CREATE", "doc:public#viewer@user:*"),
		change("CREATE", "doc:public#banned@user:replaced"))
	after := c.write(tenant, fmt.Sprintf(`"preconditions": [{"tuplesMatch": {"type": "doc", "id": "memo"}}, {"tuplesAbsent": {"type": "doc", "id": "none"}},
		{"rowUnchanged": {"object": {"type": "doc", "id": "memo"}, "relation": "viewer", "since": %[1]q}}, {"schemaUnchanged": %[1]q},
		{"updatesUnchanged": %[1]q}]`, before),
		change("DELETE", "doc:memo#viewer@user:deleted"),
		change("REPLACE", "doc:public#banned@user:banned"))
	c.run("tuple", "write", "--tenant", tenant, "--reason", "ticket 43", "doc:old#viewer@user:ann")
	c.send("/pemba.v1.TupleService/DeleteMatching", `{"tenant": %q, "filter": {"type": "doc", "id": "old"}}`, tenant)
	<-time.After(time.Until(expiry))

	atLeast := `"consistency": {"atLeast": "` + after + `"}`
	for _, user := range []string{"ann", "deleted", "synced", "caveat", "expiring", "expired"} {
		c.ask(checkPath, "%s", question(tenant, "doc:memo", user, atLeast))
	}
	for _, user := range []string{"banned", "replaced"} {
		c.ask(checkPath, "%s", question(tenant, "doc:public", user, atLeast))
	}
	for _, hour := range []int{16, 17} {
		c.ask(checkPath, "%s", question(tenant, "doc:memo", "caveat", fmt.Sprintf(`"contextJson": "{\"hour\": %d}", %s`, hour, latest)))
	}
	c.ask(read, `{"tenant": %q, "filter": {"type": "doc"}, %s}`, tenant, latest)
	c.askHistory(checkPath, "%s", question(tenant, "doc:memo", "deleted", `"consistency": {"exactly": "`+before+`"}`))
	c.askHistory("/pemba.v1.TupleService/ReadChanges", `{"tenant": %q, "from": %q, "to": %q}`, tenant, before, after)

	c.later(write, fmt.Sprintf(`{"tenant": %q, "updates": [%s]}`, tenant, change("CREATE", "doc:memo#viewer@user:later")), document{"http_status": http.StatusOK})
	c.later(checkPath, question(tenant, "doc:memo", "later", latest), document{"decision": "DECISION_ALLOWED"})
}

func (c *content) writeSync(tenant string) {
	answer := c.send("/pemba.v1.SyncService/RegisterSync", `{"tenant": %q, "name": "staff", "shapes": ["group#member@user"], "source": "hr"}`, tenant)
	fence := func(sequence int) string {
		return fmt.Sprintf(`"sync": {"name": "staff", "registration": %q, "sequence": %d}`, answer["registration"], sequence)
	}
	c.write(tenant, fence(1), change("TOUCH", "group:staff#member@user:synced"))
	c.ask("/pemba.v1.SyncService/ListSyncs", `{"tenant": %q}`, tenant)
	update := change("TOUCH", "group:staff#member@user:later")
	c.ask(write, `{"tenant": %q, "updates": [%s]}`, tenant, update) // Only the sync may write this.
	c.later(write, fmt.Sprintf(`{"tenant": %q, "updates": [%s], %s}`, tenant, update, fence(2)), document{"http_status": http.StatusOK})
}

func (c *content) writeStore(id string) {
	path := "/stores/" + id
	c.run("tenant", "create", id, "--store-name", "documents")
	older := c.send(path+"/authorization-models", model, "reader")["authorization_model_id"]
	c.send(path+"/write", `{"writes": {"tuple_keys": [{"object": "doc:memo", "relation": "reader", "user": "user:ann"}]}}`)
	position := c.send(path+"/changes", "")["continuation_token"]
	c.send(path+"/authorization-models", model, "editor")
	c.send(path+"/write", `{"writes": {"tuple_keys": [{"object": "doc:memo", "relation": "editor", "user": "user:ben"}]}}`)
	// No model allows this tuple, so only the record of copied shapes lets a later version write another of its shape.
	c.send("/pemba.v1.TenantService/ImportStore", `{"tenant": %q, "writes": [%s]}`, id, tupleJSON("doc:memo#copied@user:ann"))
	c.later(write, fmt.Sprintf(`{"tenant": %q, "allowOlderModels": true, "updates": [%s]}`, id, change("TOUCH", "doc:memo#copied@user:later")),
		document{"http_status": http.StatusOK})

	c.ask(path, "")
	c.ask(path+"/authorization-models", "")
	c.ask(path+"/read", "{}")
	c.ask(path+"/check", `{"authorization_model_id": %q, "tuple_key": {"object": "doc:memo", "relation": "reader", "user": "user:ann"}}`, older)
	c.ask(path+"/check", `{"tuple_key": {"object": "doc:memo", "relation": "editor", "user": "user:ben"}}`)
	c.askHistory(fmt.Sprint(path, "/changes?continuation_token=", position), "")
}

func (c *content) writeIAM(name string) {
	const granted, other = "resource-manager.folders.get", "resource-manager.folders.delete"
	account := c.run("iam", "account", "create", name, "--folder", c.folder)
	role := c.run("iam", "role", "create", name, "--organization", "acme", "--permissions", granted)
	c.run("iam", "binding", "add", "folder/"+c.folder, role, "serviceAccount:"+account)
	_, secret, _ := strings.Cut(c.run("iam", "key", "create", "--type", "api", "--account", account, "--scopes", "pemba.services"), "secret")
	apiKey := strings.Fields(secret)[0]

	c.ask("/pemba.iam.v1.AdminService/GetRole", `{"roleId": %q}`, role)
	c.ask("/pemba.iam.v1.AccessService/Authenticate", `{"apiKey": %q, %s}`, apiKey, latest)
	for _, permission := range []string{granted, other} {
		c.ask(authorize, `{"subject": {"type": "serviceAccount", "id": %q}, "permission": %q, "resourcePath": [{"kind": "resource-manager.folder", "id": %q}], %s}`,
			account, permission, c.folder, latest)
	}
}

// pad makes the log of a tenant so long that a database saves a snapshot.
func (c *content) pad(tenant string) {
	var updates []string
	for i := range 100 {
		updates = append(updates, change("DELETE", fmt.Sprintf("doc:%d%s#viewer@user:ann", i, strings.Repeat("x", 900))))
	}
	for range 3 {
		c.write(tenant, "", updates...)
	}
}

// record returns all exchanges, with the current answers to the questions.
func (c *content) record() []exchange {
	c.ask("/pemba.v1.TenantService/ListTenants", "{}")
	// A database stores audit records shortly after their entries.
	<-time.After(3 * time.Second)
	c.askHistory(readAudit, "{}")
	for i := range c.questions {
		e := &c.questions[i]
		e.Want = c.call(e.Path, string(e.Body))
		deleteUnstableFields(e.Want)
		// At the top level, this is the current time. Further down, it is that of a stored event.
		delete(e.Want, "time")
	}
	return append(c.questions, c.writes...)
}

// unstableFields names the fields of answers that may differ later: the current revision and time, texts for people, estimates, and
// the health of a sync.
var unstableFields = []string{
	"token", "oldestToken", "complete", "continuation_token", "decisionTime", "message", "value", "hint", "fix", "description", "work", "sizeBytes",
	"age", "late", "faults",
}

// deleteUnstableFields deletes the unstableFields at all depths of a JSON value.
func deleteUnstableFields(value any) {
	switch value := value.(type) {
	case document:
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

func (c *content) ask(path, format string, args ...any) {
	c.questions = append(c.questions, exchange{Path: path, Body: fmt.Appendf(nil, format, args...)})
}

func (c *content) askHistory(path, format string, args ...any) {
	c.questions = append(c.questions, exchange{Path: path, Body: fmt.Appendf(nil, format, args...), NeedsHistory: true})
}

func (c *content) later(path, body string, want document) {
	c.writes = append(c.writes, exchange{Path: path, Body: []byte(body), Want: want})
}

// send sends a request that must succeed, and returns its answer.
func (c *content) send(path, format string, args ...any) document {
	c.t.Helper()
	answer := c.call(path, fmt.Sprintf(format, args...))
	if !isOK(answer) {
		c.t.Fatalf("%s: got %v, want success", path, answer)
	}
	return answer
}

// write returns the token of a write. fields holds further fields of the request, and may be empty.
func (c *content) write(tenant, fields string, updates ...string) string {
	c.t.Helper()
	if fields != "" {
		fields += ", "
	}
	return fmt.Sprint(c.send(write, `{%s"tenant": %q, "updates": [%s]}`, fields, tenant, strings.Join(updates, ", "))["token"])
}

func isOK(answer document) bool {
	status, _ := answer["http_status"].(float64) // node.call sets it.
	return status < http.StatusMultipleChoices
}

// question returns the body of a check of the permission "view". fields holds further fields.
func question(tenant, object, user, fields string) string {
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
	if t.Expires != 0 {
		fields["expires"] = time.Unix(0, t.Expires).UTC()
	}
	return string(harness.Must(json.Marshal(fields)))
}
