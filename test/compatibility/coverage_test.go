//go:build external && unix

package compatibility

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/recordkind"
)

// kinds maps each scope to a list of record kinds, identified by their keys.
type kinds map[recordkind.Scope][]string

func (k kinds) has(kind recordkind.Kind) bool { return slices.Contains(k[kind.Scope], kind.Key) }

// queriedKinds maps each topic to the record kinds that its results depend on. The tests verify the table by
// deleting the records of one kind at a time and expecting the topic to fail.
var queriedKinds = map[string]kinds{
	"tuples": {recordkind.Tenants: {"schema", "predecessors"}, recordkind.System: {"predecessors"}},
	"tenants": {
		recordkind.Tenants: {"schema-history/", "import/", "restore", "sync-table", "syncs", "sync/"},
		recordkind.Limits:  {"max-size/"},
	},
	"constraints":  {recordkind.Tenants: {"constraints", "single"}},
	"sync queries": {recordkind.Tenants: {"sync-table"}},
	"migration":    {recordkind.Tenants: {"migration"}},
	"sync report":  {recordkind.Tenants: {"sync-report/"}},
	"store":        {recordkind.Tenants: {"openfga/store", "openfga/models", "openfga/model/", "openfga/content/", "openfga/assertions/", "openfga/shapes/"}},
	"cluster":      {recordkind.System: {"held", "backup"}},
	"master key":   {recordkind.IAM: {"master"}},
	"tokens":       {recordkind.IAM: {"signing", "restored", "revoked/", "login/", "user/"}},
	"credentials":  {recordkind.IAM: {"account/", "off/", "key/", "api-key/", "access-key/", "data-key", "workload-federation/", "federated-credential/"}},
	"bindings":     {recordkind.IAM: {"schema", "catalogue"}},
	"sign-ins":     {recordkind.IAM: {"id-tokens/", "federation/", "group-mapping/", "user-accounts/provider"}},
	"resources": {recordkind.IAM: {
		"founded", "organization/", "cloud/", "folder/", "name/", "group/", "role/", "last-use/", "registrars", "operation/", "idempotency/", "deletion/",
		"quota-limit/", "quota-usage/", "clouds/",
	}},
}

// unverifiedKinds lists the record kinds that are covered by queries, but whose records the tests cannot
// delete to prove it. testCluster covers the member records. The database's exchanges cover the term records,
// by using consistency tokens from past terms.
var unverifiedKinds = kinds{recordkind.System: {"member/", "removed/", "term/"}}

// unqueriedKinds lists the record kinds that no query depends on. They must still be in the fixtures, where
// the state hash covers them. None of them revokes access.
var unqueriedKinds = []struct {
	reason string
	kinds
}{
	{"only a change of the record has an effect, on a change that is in progress", kinds{recordkind.IAM: {
		"custom-role-edits", "registrations/", "bindings/", "temporary/", "account-below/", "departures/",
	}}},
	{"only a change of the record has an effect, on running nodes, replicas or watches", kinds{
		recordkind.System: {"mark", "diverged"}, recordkind.Tenants: {"metadata"},
	}},
	{"it only tells the maintenance where to look for garbage", kinds{recordkind.IAM: {"janitor", "stragglers/"}}},
	{"it shows only at a limit that a small fixture cannot reach", kinds{recordkind.IAM: {"organization-count", "custom-roles/"}}},
}

// isRaftKind reports whether the Raft fixture must contain records of kind k. Three kinds are exempt. A
// precedence claim expires after two seconds, term records exist only in a database, and the feature level is
// recorded only once it has risen.
func isRaftKind(k recordkind.Kind) bool {
	return !k.Has(recordkind.IAM, "precedence/") && !k.Has(recordkind.System, "term/") && (!k.Has(recordkind.System, "level") || store.FeatureLevel > 1)
}

func isDatabaseKind(k recordkind.Kind) bool {
	return (k.Scope != recordkind.System && isRaftKind(k)) || k.Key == "term/"
}

func TestKinds_HaveAQueryOrAReason(t *testing.T) {
	lists := append(slices.Collect(maps.Values(queriedKinds)), unverifiedKinds)
	for _, unqueried := range unqueriedKinds {
		lists = append(lists, unqueried.kinds)
	}
	for _, kind := range recordkind.All {
		isListed := slices.ContainsFunc(lists, func(list kinds) bool { return list.has(kind) })
		if !isListed && (isRaftKind(kind) || isDatabaseKind(kind)) {
			t.Errorf("got no question about the kind %+v, want it in queriedKinds", kind)
		}
	}
	for name := range queriedKinds {
		if !slices.ContainsFunc(raftTopics, func(topic topic) bool { return topic.name == name }) {
			t.Errorf("got %q in queriedKinds, want the name of a topic", name)
		}
	}
}

func testRaftKinds(t *testing.T, dir string) {
	// Load the snapshot directly, because openRecovered would delete the records of the other members.
	data := loadSnapshot(t, filepath.Join(dir, members[0]))
	replayLog(t, filepath.Join(dir, members[0]), data, hashedRevision(readFacts(t, dir)))
	wantKinds(t, isRaftKind, data)
	wantDependence(t, dir)
}

func testDatabaseKinds(t *testing.T, r restored) {
	var stores []*store.Store
	for _, tenant := range harness.Must(r.directory.List(t.Context(), "", 100)) {
		stores = append(stores, harness.Must(r.directory.Open(t.Context(), tenant.Name)).Store())
	}
	wantKinds(t, isDatabaseKind, stores...)
}

// wantKinds fails the test unless the stores have a record of each selected kind, and none of an unknown kind.
func wantKinds(t *testing.T, isSelected func(recordkind.Kind) bool, stores ...*store.Store) {
	for _, s := range stores {
		recordkind.Check(t, s)
	}
	for _, kind := range recordkind.All {
		if isSelected(kind) && !slices.ContainsFunc(stores, func(s *store.Store) bool { return len(deletionsOf(kind, s)) > 0 }) {
			t.Errorf("got no record of the kind %+v, want the fixture to have one", kind)
		}
	}
}

// wantDependence verifies queriedKinds against the Raft fixture in dir. The database fixture needs no such
// test, because both modes read these kinds with the same code.
func wantDependence(t *testing.T, dir string) {
	for _, topic := range raftTopics {
		queried := slices.DeleteFunc(slices.Clone(recordkind.All), func(k recordkind.Kind) bool { return !queriedKinds[topic.name].has(k) })
		t.Run(topic.name+" with all records", func(t *testing.T) {
			if failure := openRecovered(t, dir).firstFailure(topic); failure != nil {
				t.Errorf("got the failure %q, want none", failure)
			}
		})
		for _, kind := range queried {
			t.Run(fmt.Sprint(topic.name, " without ", kind.Scope, " ", strings.ReplaceAll(kind.Key, "/", " ")), func(t *testing.T) {
				r := openRecovered(t, dir)
				r.deleteRecords(kind)
				failure := r.firstFailure(topic)
				if failure == nil {
					t.Fatalf("got the same answers without the kind %+v, want a question that depends on it", kind)
				}
				t.Logf("fails as it should: %.200v", failure)
			})
		}
	}
}

// deletionsOf returns a command for each tenant that has records of a kind. The commands delete those records.
func deletionsOf(kind recordkind.Kind, s *store.Store) (commands []store.Command) {
	for _, tenant := range s.Tenants() {
		c := store.Command{Kind: store.KindWrite, Tenant: tenant.Name, Actor: "test"}
		for key := range harness.Must(s.View(tenant.Name, 0)).Records("") {
			if kind.Has(recordkind.ScopeOf(tenant.Name), key) {
				c.Records = append(c.Records, store.RecordUpdate{Key: key, Delete: true})
			}
		}
		if len(c.Records) > 0 {
			commands = append(commands, c)
		}
	}
	return commands
}

func (r restored) deleteRecords(kind recordkind.Kind) {
	for _, c := range deletionsOf(kind, r.node.Store()) {
		outcome, err := r.node.Propose(r.t.Context(), c)
		harness.NoError(r.t, errors.Join(err, outcome.Err()))
	}
}

// firstFailure creates the services and runs the queries of a topic. It returns the first failure, or nil if
// there is none.
func (r restored) firstFailure(topic topic) (failure any) {
	r.serve()
	r.t = panicking{r.t}
	defer func() { failure = recover() }()
	topic.verify(r)
	return nil
}

// panicking turns the failures of a test into panics, like those of harness.Must.
type panicking struct{ testing.TB }

func (panicking) Errorf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (panicking) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (panicking) Fatal(args ...any)                 { panic(fmt.Sprint(args...)) }
