//go:build external

package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/google/go-cmp/cmp"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
	"github.com/pemba-authz/pemba/test/process"
)

// These tests rehearse docs/migrate/cutover.md with the real OpenFGA and SpiceDB on PostgreSQL. Run them with "make rehearsal".

var (
	rehearsalTuples = flag.Int("rehearsal-tuples", 2000, "number of tuples in the rehearsal of a migration")
	rehearsalStores = flag.Int("rehearsal-stores", 4, "number of OpenFGA stores in the rehearsal of a migration")
)

const (
	rehearsalModel = `type spare
type user
type doc
  relations
    define viewer: [user, user with small]
    define banned: [user, user with listed]
    define view: viewer but not banned
condition small(n: int, most: int) {
  n < most
}
condition listed(n: int, numbers: list<int>) {
  n in numbers
}`
	rehearsalSchema = `definition spare {}
definition user {}
caveat small(n int, most int) { n < most }
caveat listed(n int, numbers list<int>) { n in numbers }
definition doc {
	relation viewer: user | user with small
	relation banned: user | user with listed
	permission view = viewer - banned
}`
)

// A rehearsal holds both servers. The test talks to each through the peer's HTTP API.
type rehearsal struct {
	t          *testing.T
	old, pemba *realPeer
	random     *rand.Rand

	// stores has the path of each store, such as "/stores/ID". SpiceDB has the one path "/v1".
	stores []string

	// link delays the traffic of the migration and the rollback. from is the address of link, in the form
	// that those commands expect.
	link *faultproxy.Proxy
	from string
}

// A rehearsalTuple relates the user n%10 to the document n/10. If most is not 0, it has a condition.
type rehearsalTuple struct {
	relation string
	n, most  int
}

func (r *rehearsal) isOpenFGA() bool { return r.old.api == trial.OpenFGAAPI }

// fields returns the JSON fields of t. field is SpiceDB's name for the relation.
func (r *rehearsal) fields(t rehearsalTuple, field string) string {
	text := strings.Replace(r.old.viewerJSON(field, fmt.Sprint(t.n/10), fmt.Sprint(t.n%10)), "viewer", t.relation, 1)
	switch {
	case t.most == 0:
		return text
	case r.isOpenFGA():
		return text + fmt.Sprintf(`,"condition":{"name":"small","context":{"most":%d}}`, t.most)
	}
	return text + fmt.Sprintf(`,"optionalCaveat":{"caveatName":"small","context":{"most":%d}}`, t.most)
}

// change writes or deletes up to 100 tuples. op is TOUCH or DELETE.
func (r *rehearsal) change(server *realPeer, store, op string, tuples ...rehearsalTuple) {
	item, path, body := `{"operation":"OPERATION_`+op+`","relationship":{%s}}`, "/relationships/write", `{"updates":[%s]}`
	if r.isOpenFGA() {
		item, path = "{%s}", "/write"
		body = map[string]string{"TOUCH": `{"writes":{"tuple_keys":[%s]}}`, "DELETE": `{"deletes":{"tuple_keys":[%s]}}`}[op]
	}
	var items []string
	for _, t := range tuples {
		items = append(items, fmt.Sprintf(item, r.fields(t, "relation")))
	}
	if status, reply := server.send(http.MethodPost, store+path, fmt.Sprintf(body, strings.Join(items, ","))); status != http.StatusOK {
		r.t.Errorf("write to %s%s: got %d %s", server.url, store, status, reply)
	}
}

// writeSchema writes the schema or model. renames has pairs of an old and a new name.
func (r *rehearsal) writeSchema(server *realPeer, store string, renames ...string) {
	rename := strings.NewReplacer(renames...).Replace
	if r.isOpenFGA() {
		server.post(store+"/authorization-models", protojson.Format(openfgatest.ModelOf(r.t, "", rename(rehearsalModel))))
	} else {
		server.post(store+"/schema/write", fmt.Sprintf(`{"schema":%q}`, rename(rehearsalSchema)))
	}
}

// addStore fills a new store, or the SpiceDB, with n tuples, and returns its path.
func (r *rehearsal) addStore(server *realPeer, n int) string {
	store := "/v1"
	if r.isOpenFGA() {
		store = "/stores/" + ulidPattern.FindString(server.post("/stores", `{"name":"customer"}`))
	}
	r.writeSchema(server, store)
	tuples := make([]rehearsalTuple, n)
	for i := range tuples {
		switch i % 10 {
		case 1:
			tuples[i] = rehearsalTuple{relation: "banned", n: i - 1}
		case 2:
			tuples[i] = rehearsalTuple{relation: "viewer", n: i, most: 9}
		default:
			tuples[i] = rehearsalTuple{relation: "viewer", n: i}
		}
	}
	for batch := range slices.Chunk(tuples, 100) {
		r.change(server, store, "TOUCH", batch...)
	}
	return store
}

// keepWriting grants and revokes on the old server, up to 50 times per second.
func (r *rehearsal) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var writers sync.WaitGroup
	var count atomic.Int64
	stores, ticks, start := slices.Clone(r.stores), time.Tick(20*time.Millisecond), time.Now()
	for range 4 {
		writers.Go(func() {
			for ctx.Err() == nil {
				n := int(count.Add(1))
				store, t := stores[n%len(stores)], rehearsalTuple{relation: "viewer", n: 1e9 + 2*n}
				<-ticks
				r.change(r.old, store, "TOUCH", t, rehearsalTuple{relation: "viewer", n: t.n + 1})
				<-ticks
				r.change(r.old, store, "DELETE", t)
			}
		})
	}
	return sync.OnceFunc(func() {
		cancel()
		writers.Wait()
		r.t.Logf("the source took %.0f writes per second", float64(2*count.Load())/time.Since(start).Seconds())
	})
}

// tuples reads all tuples of a store, without any code of the migration or the rollback.
func (r *rehearsal) tuples(server *realPeer, store string) []string {
	found := map[string]bool{}
	for page := new(fga.ReadResponse); r.isOpenFGA(); {
		reply := server.post(store+"/read", fmt.Sprintf(`{"page_size":100,"continuation_token":%q}`, page.GetContinuationToken()))
		harness.NoError(r.t, protojson.Unmarshal([]byte(reply), page))
		for _, t := range page.GetTuples() {
			found[t.GetKey().String()] = true
		}
		if page.GetContinuationToken() == "" {
			return slices.Sorted(maps.Keys(found))
		}
	}
	reply := server.post(store+"/relationships/exportbulk", `{"consistency":{"fullyConsistent":true},"optionalLimit":100}`)
	for messages := json.NewDecoder(strings.NewReader(reply)); messages.More(); {
		var message struct{ Result json.RawMessage }
		page := &v1.ExportBulkRelationshipsResponse{}
		harness.NoError(r.t, messages.Decode(&message))
		harness.NoError(r.t, protojson.Unmarshal(message.Result, page))
		for _, t := range page.GetRelationships() {
			found[t.String()] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

var allowedPattern = regexp.MustCompile(`"allowed":\s*true|PERMISSIONSHIP_HAS_PERMISSION`)

func (r *rehearsal) isAllowed(server *realPeer, store string, n int) bool {
	path, body := "/permissions/check", `{%s,"context":{"n":5},"consistency":{"fullyConsistent":true}}`
	if r.isOpenFGA() {
		path, body = "/check", `{"tuple_key":{%s},"context":{"n":5}}`
	}
	return allowedPattern.MatchString(server.post(store+path, fmt.Sprintf(body, r.fields(rehearsalTuple{relation: "view", n: n}, "permission"))))
}

// wantEqual compares all tuples and a sample of checks. first holds the expected decisions for the first
// users.
func (r *rehearsal) wantEqual(oldStore, store string, first ...bool) {
	r.t.Helper()
	tuples := r.tuples(r.old, oldStore)
	if copied := r.tuples(r.pemba, store); len(tuples) == 0 || !slices.Equal(tuples, copied) {
		r.t.Fatalf("%s: the %d tuples differ (-old +pemba):\n%.3000s", store, len(tuples), cmp.Diff(tuples, copied))
	}
	for i := range len(first) + 500/len(r.stores) {
		n := i
		if i >= len(first) {
			n = r.random.IntN(len(tuples))
		}
		if old, got := r.isAllowed(r.old, oldStore, n), r.isAllowed(r.pemba, store, n); old != got || (i < len(first) && got != first[i]) {
			r.t.Fatalf("%s: check %d: got %t from the old server and %t from pemba, want equal answers that begin with %v", store, n, old, got, first)
		}
	}
}

func (r *rehearsal) migrate(args ...string) *process.Process {
	return process.Start(r.t, exec.Command("pemba", append([]string{
		"migrate", strings.ToLower(string(r.old.api)), r.from, "--source-key-file", tempFile(r.t, "key", peerKey), "--addr", r.pemba.addr, "--timeout", "1m",
	}, args...)...))
}

// until waits for a condition. Unlike p.Eventually, it has no time limit, because the duration depends on the size.
func (r *rehearsal) until(p *process.Process, isTrue func() bool) {
	r.t.Helper()
	for hasExited := false; !isTrue(); hasExited = p.HasExited() {
		if hasExited || !wait.Sleep(r.t.Context(), 10*time.Millisecond) {
			r.t.Fatalf("the command has ended too early:\n%s", p.Output.String())
		}
	}
}

func (r *rehearsal) await(p *process.Process, text string) *process.Process {
	r.t.Helper()
	r.until(p, func() bool { return strings.Contains(p.Output.String(), text) })
	return p
}

func (r *rehearsal) wantExit(p *process.Process, status int, text string) {
	r.t.Helper()
	r.until(p, p.HasExited)
	if got := p.Wait(); got != status || !strings.Contains(p.Output.String(), text) {
		r.t.Fatalf("got status %d, want %d and %q:\n%s", got, status, text, p.Output.String())
	}
}

// killAt kills a migration when a proxy has carried the given number of its request bytes.
func (r *rehearsal) killAt(proxy *faultproxy.Proxy, bytes int64) {
	var sent atomic.Int64
	killed := make(chan struct{})
	defer close(killed)
	defer proxy.OnRequest(nil)
	proxy.OnRequest(func(chunk []byte) {
		if sent.Add(int64(len(chunk))) > bytes {
			<-killed
		}
	})
	p := r.migrate("--follow")
	r.until(p, func() bool { return sent.Load() > bytes })
	p.Kill()
}

// rollBack starts the documented script.
func (r *rehearsal) rollBack(args ...string) *process.Process {
	name := strings.ToLower(string(r.old.api)) + ".mjs"
	script := tempFile(r.t, name, harness.ReadFile(r.t, "../../examples/rollback/"+name))
	harness.NoError(r.t, os.Symlink(os.Getenv("NODE_MODULES"), filepath.Join(filepath.Dir(script), "node_modules")))
	cmd := exec.Command("node", append([]string{script}, args...)...)
	cmd.Env = append(os.Environ(), "PEMBA_URL="+r.pemba.url, "PEMBA_KEY="+peerKey, "OLD_URL=http://"+r.link.Addr(), "OLD_KEY="+peerKey)
	return process.Start(r.t, cmd)
}

// newRehearsal returns a rehearsal with the node at target, which the migration reaches through addr.
func newRehearsal(t *testing.T, old *realPeer, target, addr string) *rehearsal {
	seed, _ := harness.Simulation(t)
	r := &rehearsal{t: t, old: old, pemba: &realPeer{t: t, api: old.api, url: "http://" + target, addr: addr}, random: rand.New(rand.NewPCG(seed, 0))}
	r.link = faultproxy.Start(t, old.addr)
	r.from = r.link.Addr()
	if r.isOpenFGA() {
		r.from = "http://" + r.from
	}
	return r
}

func rehearse(t *testing.T, old *realPeer, stores int) {
	target := openServer(t)
	toPemba := faultproxy.Start(t, target)
	r := newRehearsal(t, old, target, toPemba.Addr())
	r.link.Delay(100 * time.Millisecond)
	for range stores {
		r.stores = append(r.stores, r.addStore(old, *rehearsalTuples/stores))
	}
	freeze := r.keepWriting()
	defer freeze()

	// Kill the command while it reads, copies, follows and compares.
	const following = "following the source"
	r.killAt(r.link, map[bool]int64{true: 1000 * int64(stores), false: 250}[r.isOpenFGA()])
	r.killAt(toPemba, 15*int64(*rehearsalTuples))
	r.await(r.migrate("--follow"), following).Kill()
	p := r.await(r.migrate("--follow"), following)
	p.Signal(os.Interrupt)
	r.await(p, "comparing both sides").Kill()
	r.wantExit(r.migrate(), cli.ExitNo, "the source changed during the final comparison")

	// Cut over.
	p = r.await(r.migrate("--follow"), following)
	if r.isOpenFGA() {
		r.stores = append(r.stores, r.addStore(old, 10))
		r.await(p, "to tenant "+filepath.Base(r.stores[stores]))
	}

	start := time.Now()
	freeze()
	p.Signal(os.Interrupt)
	r.wantExit(p, cli.ExitOK, "ready to cut over")
	t.Logf("write freeze of the cutover: %.1fs, estimated as %s", time.Since(start).Seconds(), p.Await(`will take about (\S+)`))

	for _, store := range r.stores {
		r.wantEqual(store, store, false, false, true, true, true)
		// Lift a ban, grant, narrow a condition, revoke, and ban.
		r.change(r.pemba, store, "DELETE", rehearsalTuple{"banned", 0, 0}, rehearsalTuple{"viewer", 2, 0}, rehearsalTuple{"viewer", 3, 0})
		r.change(r.pemba, store, "TOUCH", rehearsalTuple{"viewer", 1, 0}, rehearsalTuple{"viewer", 2, 3}, rehearsalTuple{"banned", 4, 0})
	}
	r.writeSchema(r.pemba, r.stores[0], "spare", "renamed")
	r.wantExit(r.migrate("--follow"), cli.ExitError, "could undo revocations")

	// Roll back.
	var mapping []string
	var added, recreated string
	if r.isOpenFGA() {
		deleted := r.stores[stores]
		r.stores, added = r.stores[:stores], r.addStore(r.pemba, 150)
		r.pemba.send(http.MethodDelete, deleted, "")
		r.wantExit(r.await(r.rollBack(), "fga store create"), 1, "fga store delete --store-id "+filepath.Base(deleted))
		old.send(http.MethodDelete, deleted, "")
		recreated = ulidPattern.FindString(old.post("/stores", `{"name":"customer"}`))
		mapping = []string{filepath.Base(added) + "=" + recreated}
	} else {
		r.wantExit(r.rollBack(), 1, "3 to delete, 3 to write")
	}

	start = time.Now()
	r.wantExit(r.rollBack(append(mapping, "--apply")...), 0, "3 to delete, 3 to write, and the")
	r.wantExit(r.rollBack(mapping...), 0, "equals pemba")
	t.Logf("write freeze of the rollback: %.1fs", time.Since(start).Seconds())

	for _, store := range r.stores {
		r.wantEqual(store, store, true, true, false, false, false)
	}
	if r.isOpenFGA() {
		r.wantEqual("/stores/"+recreated, added, false, false, true)
	}
}

// banLarge bans one user from each of n documents. Each ban has a context with the given number of bytes.
func (r *rehearsal) banLarge(server *realPeer, store string, n, bytes int) {
	// The servers measure protobuf, in which each of these elements takes 11 bytes instead of 2.
	context := `"listed","context":{"numbers":[0` + strings.Repeat(",0", bytes/11) + "]}"
	for i := range n {
		fields := strings.Replace(r.fields(rehearsalTuple{"banned", 10 * i, 9}, "relation"), `"small","context":{"most":9}`, context, 1)
		if r.isOpenFGA() {
			server.post(store+"/write", `{"deletes":{"on_missing":"ignore","tuple_keys":[{`+r.fields(rehearsalTuple{"banned", 10 * i, 0}, "relation")+`}]}}`)
			server.post(store+"/write", `{"writes":{"tuple_keys":[{`+fields+`}]}}`)
		} else {
			server.post(store+"/relationships/write", `{"updates":[{"operation":"OPERATION_TOUCH","relationship":{`+fields+`}}]}`)
		}
	}
}

// rehearseRollback checks that the rollback script neither undoes a revocation nor loses a ban.
func rehearseRollback(t *testing.T, old *realPeer) {
	target := openServer(t)
	r := newRehearsal(t, old, target, target)
	store := r.addStore(old, 10)
	r.stores = []string{store}
	r.wantExit(r.migrate(), cli.ExitOK, "ready to cut over")

	// The applications still use the old server.
	r.change(old, store, "DELETE", rehearsalTuple{"viewer", 3, 0})
	r.wantExit(r.rollBack("--apply"), 0, "nobody has written to it in pemba")
	if r.isAllowed(old, store, 3) {
		t.Fatal("the rollback has undone a revocation")
	}

	// Together, these bans exceed the size limit of a write, and for SpiceDB also gRPC's limit for a page of the export.
	bans := 220
	if r.isOpenFGA() {
		bans = 40
	}
	r.banLarge(r.pemba, store, bans, 20_000)
	r.wantExit(r.rollBack("--apply"), 0, "to write")
	r.wantExit(r.rollBack(), 0, "equals pemba")

	// The old server rejects the new version of a ban, so it must keep the previous one.
	want := r.tuples(old, store)
	r.banLarge(r.pemba, store, 1, 40_000)
	r.wantExit(r.rollBack("--apply"), 1, "1 to delete, 1 to write")
	if got := r.tuples(old, store); !slices.Equal(got, want) {
		t.Fatalf("got %d tuples after a failed rollback, want the previous %d", len(got), len(want))
	}

	tenant := filepath.Base(store)
	if !r.isOpenFGA() {
		tenant = "default"
		// SpiceDB needs a deletion before it accepts this schema, which must spare the ban that it then rejects.
		r.change(r.pemba, store, "DELETE", rehearsalTuple{"viewer", 2, 0})
		r.writeSchema(r.pemba, store, "user | user with small", "user")
		r.wantExit(r.rollBack("--apply"), 1, "2 to delete, 1 to write, and the schema")
		if got := r.tuples(old, store); len(got) != len(want)-1 {
			t.Fatalf("got %d tuples after a failed rollback, want %d", len(got), len(want)-1)
		}
	}

	expectCommand(t, target, cli.ExitOK, "", "tuple", "delete", "--filter", "doc#banned", "--allow-broad-filter", "--tenant", tenant)
	if !r.isOpenFGA() {
		// SpiceDB never accepts a caveat that has lost a parameter, so it must keep the bans that go with its schema.
		want = r.tuples(old, store)
		r.writeSchema(r.pemba, store, "banned", "barred", "n int, most int) { n < most", "n int) { n < 0")
		r.wantExit(r.rollBack("--apply"), 1, "cannot remove parameter")
		if got := r.tuples(old, store); !slices.Equal(got, want) {
			t.Fatalf("got %d tuples after a rejected schema, want the previous %d", len(got), len(want))
		}
	}

	// The new schema does not allow the bans that the old server still has.
	r.writeSchema(r.pemba, store, "banned", "barred")
	r.wantExit(r.rollBack("--apply"), 0, "0 to write, and the")
	r.wantExit(r.rollBack(), 0, "equals pemba")
}

func startOpenFGAForRehearsal(t *testing.T) *realPeer {
	p := &realPeer{t: t, api: trial.OpenFGAAPI, addr: freeport.Addr()}
	p.url = "http://" + p.addr
	p.start("OPENFGA_BINARY", "--datastore-uri", "migrate", "run --grpc-addr "+freeport.Addr()+" --http-addr "+p.addr+
		" --authn-method preshared --authn-preshared-keys "+peerKey+" --log-level error --playground-enabled=false --metrics-enabled=false --request-timeout 1m")
	return p
}

func startSpiceDBForRehearsal(t *testing.T) *realPeer {
	web := freeport.Addr()
	p := &realPeer{t: t, api: trial.SpiceDBAPI, addr: freeport.Addr(), url: "http://" + web}
	p.start("SPICEDB_BINARY", "--datastore-conn-uri", "datastore migrate head --skip-release-check", "serve --grpc-addr "+p.addr+" --http-enabled --http-addr "+
		web+" --grpc-preshared-key "+peerKey+" --log-level error --metrics-enabled=false --telemetry-endpoint= --skip-release-check")
	return p
}

func TestRehearsal_OpenFGA(t *testing.T) { rehearse(t, startOpenFGAForRehearsal(t), *rehearsalStores) }

func TestRehearsal_SpiceDB(t *testing.T) { rehearse(t, startSpiceDBForRehearsal(t), 1) }

func TestRehearsal_RollbackToOpenFGA(t *testing.T) { rehearseRollback(t, startOpenFGAForRehearsal(t)) }

func TestRehearsal_RollbackToSpiceDB(t *testing.T) { rehearseRollback(t, startSpiceDBForRehearsal(t)) }
