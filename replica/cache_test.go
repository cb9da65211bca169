package replica

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// Reading a project evaluates all its rules, which makes it an expensive subcheck of documents and reports.
const cacheSchema = `
caveat outside(zone int, blocked int) { zone != blocked }
definition user {}
definition group { relation member: user | group#member }
definition rule { relation passes: user:* with outside }
definition project { relation rule: rule; relation viewer: user:* | group#member; relation banned: user | group#member
	permission read = rule.all(passes) & (viewer - banned) }
definition document { relation project: project; relation viewer: user; relation banned: user | user:*
	permission read = (project->read + viewer) - banned }
definition report { relation source: document
	permission read = source.all(read) }`

// cacheWrites are the patterns of random writes. Each "?" becomes 0, 1 or 2. No check is for user 2, document 2
// or report 2, so many writes are irrelevant.
var cacheWrites = []string{
	"group:?#member@user:?", "group:staff#member@group:?#member", `rule:?#passes@user:*[outside:{"blocked":9}]`,
	"project:?#rule@rule:zone?", "project:?#viewer@user:*", "project:?#viewer@group:staff#member",
	"project:?#banned@user:?", "project:?#banned@group:?#member", "report:?#source@document:?",
	"document:?#project@project:?", "document:?#viewer@user:?", "document:?#banned@user:?", "document:?#banned@user:*",
}

func cacheTuples() (all []string) {
	for r := range 20 {
		all = append(all, fmt.Sprintf(`rule:%d#passes@user:*[outside:{"blocked":9}]`, r))
		all = append(all, fmt.Sprint("project:0#rule@rule:", r), fmt.Sprint("project:1#rule@rule:", r))
	}
	const patterns = `group:?#member@user:? group:staff#member@group:?#member project:?#viewer@group:staff#member
		document:?#project@project:? report:?#source@document:? rule:zone?#passes@user:*[outside:{"blocked":?}]`
	for _, id := range []string{"0", "1", "2"} {
		all = append(all, strings.Fields(strings.ReplaceAll(patterns, "?", id))...)
	}
	return all
}

// A cachePage holds checks with the same subject and context, and their results without a cache.
type cachePage struct {
	checks []client.Check
	want   []client.CheckResult
}

func drawCachePage(t *testing.T, random *rand.Rand, uncached *client.Client, user string) (p cachePage) {
	values := map[string]any{"zone": random.IntN(2), "unused": random.Uint32()}
	if random.IntN(10) == 0 {
		delete(values, "zone")
	}
	for _, object := range []string{"report:0", "report:1", "document:0", "document:1", "project:0"} {
		q := client.Check{Object: harness.Must(tuple.ParseObject(object)), Permission: "read", Subject: tuple.Subject{Type: "user", ID: user}}
		q.Context, q.Consistency = values, client.Latest()
		p.checks = append(p.checks, q)
		p.want = append(p.want, harness.Must(uncached.Decide(t.Context(), q)))
	}
	return p
}

// A cachedReader is a node, an edge or a replica.
type cachedReader struct {
	name string
	api  interface {
		Decide(context.Context, client.Check) (client.CheckResult, error)
		BatchCheck(context.Context, []client.Check) (client.BatchCheckResponse, error)
	}
	hitsAfterWrite int
}

// verify sends the page in one batch or check by check. It reports whether the first check hit the cache.
func (r *cachedReader) verify(t *testing.T, p cachePage, consistency client.Consistency, isBatch bool) (isHit bool) {
	t.Helper()
	for i := range p.checks {
		p.checks[i].Consistency = consistency
	}
	var got []client.BatchCheckResult
	if isBatch {
		got = harness.Must(r.api.BatchCheck(t.Context(), p.checks)).Results
	} else {
		for _, q := range p.checks {
			a, err := r.api.Decide(t.Context(), q)
			got = append(got, client.BatchCheckResult{Decision: a.Decision, MissingContext: a.MissingContext, Steps: a.Steps, Err: err})
		}
	}
	for i, want := range p.want {
		if got[i].Decision != want.Decision || !slices.Equal(got[i].MissingContext, want.MissingContext) {
			t.Fatalf("%s, batch %v, %+v: got %+v, want %+v", r.name, isBatch, p.checks[i], got[i], want)
		}
	}
	return got[0].Steps == 0 && p.want[0].Steps > 0
}

// A node, its edge and its replica must decide like a separate node without a cache that gets the same writes.
// "make integration-database" also runs this test with the node on PostgreSQL.
func TestCache_ChangesNoDecision(t *testing.T) {
	t.Parallel()
	seed, _ := harness.Simulation(t)
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	start := func(c server.Config) (*client.Client, string) {
		c.Log = harness.Discard
		s := harness.Must(server.Open(t.Context(), c))
		t.Cleanup(func() { harness.NoError(t, s.Close()) })
		dialed := harness.Must(client.Dial(client.Config{Addrs: []string{s.Addr()}, Timeout: time.Minute}))
		t.Cleanup(func() { dialed.Close() })
		return dialed, s.Addr()
	}

	// The node never evicts the tenant, because that would discard its cached results.
	storage := testnode.NewStorage(t)
	node, addr := start(server.Config{DataDir: storage.DataDir, Database: server.DatabaseConfig{URL: storage.DatabaseURL}})
	uncached, _ := start(server.Config{DataDir: t.TempDir(), CacheSize: -1})

	writeSchema := func(text string) (token string) {
		harness.Must(uncached.WriteSchema(t.Context(), client.WriteSchemaRequest{Schema: text}))
		return harness.Must(node.WriteSchema(t.Context(), client.WriteSchemaRequest{Schema: text})).ConsistencyToken
	}

	// toggle deletes the tuples that are stored, and writes the others.
	isStored := map[string]bool{}
	toggle := func(texts ...string) (token string) {
		var r client.WriteRequest
		for _, text := range texts {
			if isStored[text] {
				withoutCaveat, _, _ := strings.Cut(text, "[")
				r.Delete = append(r.Delete, harness.Tuple(t, withoutCaveat))
			} else {
				r.Touch = append(r.Touch, harness.Tuple(t, text))
			}
			isStored[text] = !isStored[text]
		}
		harness.Must(uncached.Write(t.Context(), r))
		return harness.Must(node.Write(t.Context(), r)).ConsistencyToken
	}

	writeSchema(cacheSchema)
	token := toggle(cacheTuples()...)

	edge, _ := start(server.Config{Edge: server.EdgeConfig{Follow: []string{addr}, Tenants: []string{"default"}}, MaxStaleness: time.Hour})
	replica := harness.Must(Open(t.Context(), node, Config{MaxStaleness: time.Hour}))
	t.Cleanup(func() { replica.Close() })
	harness.NoError(t, replica.Wait(harness.Context(t)))
	readers := []*cachedReader{{name: "node", api: node}, {name: "edge", api: edge}, {name: "replica", api: replica}}

	// The cache inserts in the background, so a busy machine may need more rounds for enough hits.
	lacksHits := func(r *cachedReader) bool { return r.hitsAfterWrite < 30 }
	var toggled []string
	var pages []cachePage
	for round := 0; round < 200 || (round < 2000 && slices.ContainsFunc(readers, lacksHits)); round++ {
		oldToken, oldPages := token, pages
		switch {
		case round%100 == 50:
			token, oldPages = writeSchema(strings.Replace(cacheSchema, "zone != blocked", "zone != blocked && zone != 1", 1)), nil
		case round%100 == 60:
			token, oldPages = writeSchema(cacheSchema), nil
		case len(toggled) > random.IntN(3):
			// Undo the oldest write. Otherwise, bans would accumulate until every check is denied.
			token, toggled = toggle(toggled[0]), toggled[1:]
		default:
			text := cacheWrites[random.IntN(len(cacheWrites))]
			for strings.Contains(text, "?") {
				text = strings.Replace(text, "?", fmt.Sprint(random.IntN(3)), 1)
			}
			token, toggled = toggle(text), append(toggled, text)
		}

		pages = []cachePage{drawCachePage(t, random, uncached, "0"), drawCachePage(t, random, uncached, "1")}
		awaitToken(t, replica, token)
		for _, r := range readers {
			// This is each user's first check since the write, so a hit means that a result has survived it.
			for _, p := range pages {
				if r.verify(t, p, client.AtLeast(token), random.IntN(2) == 0) {
					r.hitsAfterWrite++
				}
			}
			if len(oldPages) > 0 && random.IntN(4) == 0 {
				r.verify(t, oldPages[0], client.Exactly(oldToken), random.IntN(2) == 0)
			}
		}
	}

	for _, r := range readers {
		t.Logf("%s: %d cache hits after a write", r.name, r.hitsAfterWrite)
		if lacksHits(r) {
			t.Errorf("%s: got too few cache hits for the test to be meaningful", r.name)
		}
	}
	if remote := replica.Status().Remote; len(remote) > 0 {
		t.Errorf("got %v requests that the replica sent to the node, want none", remote)
	}
}
