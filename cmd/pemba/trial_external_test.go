//go:build external

package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/process"
	"github.com/pemba-authz/pemba/tuple"
)

// These tests run the real OpenFGA, and the real SpiceDB if $SPICEDB_BINARY names it.

var writeLogs = flag.Bool("write-logs", false, "replace the request logs in internal/trial/testdata")

// A realPeer is a running OpenFGA or SpiceDB on PostgreSQL, with a schema in which users and groups view documents.
type realPeer struct {
	t       *testing.T
	api     trial.API
	process *process.Process

	// url is the base of the HTTP requests of the test. addr is the address for pemba's commands, and tenant the tenant of the copy.
	url, addr, tenant string
}

const peerKey = "the-key-of-the-peer"

var ulidPattern = regexp.MustCompile(`[0-9A-Z]{26}`)

// forEachPeer runs a subtest for each peer. start starts it with a log in JSON or in text.
func forEachPeer(t *testing.T, test func(t *testing.T, start func(isJSON bool) *realPeer)) {
	t.Run("OpenFGA", func(t *testing.T) {
		test(t, func(isJSON bool) *realPeer { return startRealOpenFGA(t, isJSON) })
	})
	t.Run("SpiceDB", func(t *testing.T) {
		if os.Getenv("SPICEDB_BINARY") == "" {
			t.Skip(`run "make integration ONLY=trial" to test with SpiceDB`)
		}
		test(t, func(isJSON bool) *realPeer { return startRealSpiceDB(t, isJSON) })
	})
}

func startRealOpenFGA(t *testing.T, isJSON bool) *realPeer {
	p := &realPeer{t: t, api: trial.OpenFGAAPI, addr: "http://" + freeport.Addr()}
	p.url = p.addr
	format := map[bool]string{true: "json", false: "text"}[isJSON]
	p.start("OPENFGA_BINARY", "--datastore-uri", "migrate", "run --grpc-addr "+freeport.Addr()+" --http-addr "+strings.TrimPrefix(p.addr, "http://")+
		" --authn-method preshared --authn-preshared-keys "+peerKey+" --log-format "+format+
		" --playground-enabled=false --metrics-enabled=false --request-timeout 1m --listObjects-deadline 1m --listUsers-deadline 1m --listObjects-max-results 20")
	p.tenant = ulidPattern.FindString(p.post("/stores", `{"name":"docs"}`))
	p.url += "/stores/" + p.tenant
	model := openfgatest.ModelOf(t, "", `type user
type group
  relations
    define member: [user]
type doc
  relations
    define viewer: [user, user:*, user with small, group#member]
condition small(n: int) {
  n < 5
}`)
	p.post("/authorization-models", protojson.Format(model))
	return p
}

func startRealSpiceDB(t *testing.T, isJSON bool) *realPeer {
	p := &realPeer{t: t, api: trial.SpiceDBAPI, addr: freeport.Addr(), url: "http://" + freeport.Addr(), tenant: "default"}
	format := map[bool]string{true: "json", false: "console"}[isJSON]
	p.start("SPICEDB_BINARY", "--datastore-conn-uri", "datastore migrate head --skip-release-check", "serve --grpc-addr "+p.addr+
		" --http-enabled --http-addr "+strings.TrimPrefix(p.url, "http://")+" --grpc-preshared-key "+peerKey+" --log-format "+format+
		" --grpc-log-requests-enabled --metrics-enabled=false --telemetry-endpoint= --skip-release-check --datastore-revision-quantization-interval 0s")
	p.url += "/v1"
	p.post("/schema/write", fmt.Sprintf(`{"schema":%q}`, `definition user {}
definition group {
	relation member: user
}
caveat small(n int) { n < 5 }
definition doc {
	relation viewer: user | user:* | user with small | group#member
}`))
	return p
}

// start creates the tables in a new database, starts the program that an environment variable names, and waits until it is healthy.
func (p *realPeer) start(variable, uriFlag, migrate, serve string) {
	uri := pgtest.Start(p.t, "track_commit_timestamp=on", "fsync=on").NewDatabase(p.t).SuperuserURL
	command := func(args string) *exec.Cmd {
		return exec.Command(cmp.Or(os.Getenv(variable), "$"+variable), append(strings.Fields(args), "--datastore-engine", "postgres", uriFlag, uri)...)
	}
	if out, err := command(migrate).CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v\n%s", migrate, err, out)
	}
	p.process = process.Start(p.t, command(serve))
	p.process.Eventually("the peer is healthy", func() bool {
		status, _ := p.send(http.MethodGet, "/healthz", "")
		return status == http.StatusOK
	})
}

// send returns the status 0 if there is no response.
func (p *realPeer) send(method, path, body string) (status int, reply string) {
	request := harness.Must(http.NewRequestWithContext(harness.Context(p.t), method, p.url+path, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer "+peerKey)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text)
}

func (p *realPeer) post(path, body string) string {
	p.t.Helper()
	status, reply := p.send(http.MethodPost, path, body)
	if status/100 != 2 {
		p.t.Fatalf("%s %s: got %d %s", path, body, status, reply)
	}
	return reply
}

// viewerJSON returns the fields that name a document, the relation viewer and a user. field is SpiceDB's name of the relation.
func (p *realPeer) viewerJSON(field, doc, user string) string {
	if p.api == trial.OpenFGAAPI {
		return fmt.Sprintf(`"object":"doc:%s","relation":"viewer","user":"user:%s"`, doc, user)
	}
	return fmt.Sprintf(`"resource":{"objectType":"doc","objectId":%q},%q:"viewer","subject":{"object":{"objectType":"user","objectId":%q}}`, doc, field, user)
}

// setViewer writes or deletes a tuple, and returns the reply. Concurrent calls may fail.
func (p *realPeer) setViewer(doc, user string, isViewer bool) (status int, reply string) {
	key := p.viewerJSON("relation", doc, user)
	if p.api == trial.OpenFGAAPI {
		return p.send(http.MethodPost, "/write", fmt.Sprintf(`{%q:{"tuple_keys":[{%s}]}}`, map[bool]string{true: "writes", false: "deletes"}[isViewer], key))
	}
	op := map[bool]string{true: "OPERATION_TOUCH", false: "OPERATION_DELETE"}[isViewer]
	return p.send(http.MethodPost, "/relationships/write", fmt.Sprintf(`{"updates":[{"operation":%q,"relationship":{%s}}]}`, op, key))
}

// checkUsers sends one batch, which asks whether each of 50 users views doc.
func (p *realPeer) checkUsers(doc string) {
	var items []string
	for user := range 50 {
		item := p.viewerJSON("permission", doc, fmt.Sprint(user))
		if p.api == trial.OpenFGAAPI {
			item = fmt.Sprintf(`"correlation_id":"%d","tuple_key":{%s}`, user, item)
		}
		items = append(items, "{"+item+"}")
	}
	if p.api == trial.OpenFGAAPI {
		p.post("/batch-check", `{"checks":[`+strings.Join(items, ",")+`]}`)
	} else {
		p.post("/permissions/checkbulk", `{"items":[`+strings.Join(items, ",")+`]}`)
	}
}

// listDocs lists the documents of a user. Either peer returns at most 20.
func (p *realPeer) listDocs(user string) {
	if p.api == trial.OpenFGAAPI {
		p.post("/list-objects", fmt.Sprintf(`{"type":"doc","relation":"viewer","user":"user:%s"}`, user))
	} else {
		p.post("/permissions/resources", fmt.Sprintf(
			`{"resourceObjectType":"doc","permission":"viewer","subject":{"object":{"objectType":"user","objectId":%q}},"optionalLimit":20}`, user))
	}
}

// log returns what the peer has logged about all requests so far.
func (p *realPeer) log() string {
	// The line of this request follows the others.
	p.setViewer("end-of-the-log", "nobody", true)
	p.process.Await("end-of-the-log.*\n")
	return p.process.Output.String()
}

// follow starts a pemba node and a migration into it, and waits until the migration is following the peer's
// changes.
func (p *realPeer) follow(ctx context.Context) (target string, against []string, migration *migrationRun) {
	target = openServer(p.t)
	key := tempFile(p.t, "key", peerKey)
	migration = &migrationRun{following: make(chan struct{}), status: make(chan int, 1)}
	go func() {
		args := []string{"migrate", strings.ToLower(string(p.api)), p.addr, "--source-key-file", key, "--follow", "--addr", target, "--timeout", "20s"}
		migration.status <- execute(ctx, &cli.Env{IO: &cli.IO{Out: io.Discard, Err: migration}}, args)
		migration.begin.Do(func() { close(migration.following) })
	}()
	<-migration.following
	return target, []string{"--source", p.addr, "--source-key-file", key}, migration
}

// tamper writes one tuple to the migrated tenant and deletes another. It impersonates the running migration,
// because a write from any other client would stop the migration.
func (p *realPeer) tamper(target, written, deleted string) {
	conn := harness.Must(grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	migrations := internalpb.NewMigrationServiceClient(conn)
	migration, err := migrations.GetMigration(p.t.Context(), &internalpb.GetMigrationRequest{Tenant: p.tenant})
	harness.NoError(p.t, err)
	parse := func(text string) []*pb.Tuple { return []*pb.Tuple{tuplepb.Tuple(harness.Must(tuple.ParseTuple(text)))} }
	_, err = migrations.WriteMigration(p.t.Context(), &internalpb.WriteMigrationRequest{
		Tenant: p.tenant, RunId: migration.GetRunId(), Writes: parse(written), Deletes: parse(deleted),
	})
	harness.NoError(p.t, err)
}

// Both peers reject a check through 30 parents, which is within pemba's depth limit.
func TestTrialExternal_ReportsACheckThatIsTooDeepForThePeer(t *testing.T) {
	forEachPeer(t, func(t *testing.T, start func(bool) *realPeer) {
		p := start(true)
		path, link := "/write", `{"writes":{"tuple_keys":[{"object":"doc:%d","relation":"parent","user":"doc:%d"}]}}`
		if p.api == trial.OpenFGAAPI {
			p.post("/authorization-models", protojson.Format(openfgatest.ModelOf(t, "", `type user
type doc
  relations
    define parent: [doc]
    define viewer: [user]
    define inherited: view from parent
    define view: viewer or inherited`)))
		} else {
			p.post("/schema/write", fmt.Sprintf(`{"schema":%q}`, `definition user {}
definition doc {
	relation parent: doc
	relation viewer: user
	permission inherited = parent->view
	permission view = viewer + inherited
}`))
			path, link = "/relationships/write", `{"updates":[{"operation":"OPERATION_TOUCH","relationship":{"relation":"parent",
				"resource":{"objectType":"doc","objectId":"%d"},"subject":{"object":{"objectType":"doc","objectId":"%d"}}}}]}`
		}
		for i := range 30 {
			p.post(path, fmt.Sprintf(link, i, i+1))
		}
		p.setViewer("30", "eve", true)
		ctx, interrupt := interruptible(t)
		target, against, migration := p.follow(ctx)
		r, stdout := runTrial(t, cli.ExitNo, target, append(against, "--queries", tempFile(t, "questions", "doc:0 view user:eve\n"))...)
		if len(r.Differences) != 1 || r.Differences[0].Peer != "rejected" {
			t.Errorf("want one rejected check:\n%s", stdout)
		}
		interrupt()
		migration.expect(t, cli.ExitOK, "equals the source")
	})
}

func TestTrialExternal_FindsPlantedDifferencesDuringWrites(t *testing.T) {
	forEachPeer(t, func(t *testing.T, start func(bool) *realPeer) {
		seed, _ := harness.Simulation(t)
		p := start(false)
		// The application sends 10,000 checks. The writers below change the first 10 documents.
		for doc := range 200 {
			p.setViewer(fmt.Sprint(doc), fmt.Sprint(doc%50), true)
			p.setViewer(fmt.Sprint(doc), "auditor", true)
			p.checkUsers(fmt.Sprint(doc))
		}
		p.setViewer("100", "guest", true)
		p.listDocs("auditor")
		p.listDocs("guest")
		log := tempFile(t, "peer.log", p.log())

		ctx, interrupt := interruptible(t)
		target, against, migration := p.follow(ctx)
		const extra, missing = "doc:177#viewer@user:7", "doc:100#viewer@user:guest"
		p.tamper(target, extra, missing)

		writing, stopWriting := context.WithCancel(ctx)
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stopWriting()
		for writer := range uint64(8) {
			writers.Go(func() {
				// Some tuples change many times a second, and the others a few times in all.
				random := rand.New(rand.NewPCG(seed, writer))
				docs, users := 10, 50
				if writer < 2 {
					docs, users = 1, 4
				}
				for ; writing.Err() == nil; <-time.After(20 * time.Millisecond) {
					p.setViewer(fmt.Sprint(random.IntN(docs)), fmt.Sprint(random.IntN(users)), random.IntN(2) == 0)
				}
			})
		}

		r, stdout := runTrial(t, cli.ExitNo, target, append(against, "--queries", log)...)
		t.Log(stdout)
		var got []string
		for _, d := range r.Differences {
			got = append(got, fmt.Sprint(d.Query, ": ", d.Peer, ", ", d.Pemba))
			if !strings.HasPrefix(d.Explanation, map[string]string{"allowed": "yes: ", "denied": "no: "}[d.Pemba]) {
				t.Errorf("%s: got the explanation %q", d.Query, d.Explanation)
			}
		}
		want := []string{"doc:100 viewer user:guest: allowed, denied", "doc:177 viewer user:7: denied, allowed"}
		if !slices.Equal(got, want) || r.Queries != 10_002 || r.Equal+r.Changing != 10_000 {
			t.Errorf("got the differences %q, want %q, and no other among 10,002 questions", got, want)
		}

		// The copy has missed none of the concurrent writes.
		stopWriting()
		writers.Wait()
		p.tamper(target, missing, extra)
		interrupt()
		migration.expect(t, cli.ExitOK, "equals the source")
	})
}

// sendSamples sends a request of each kind, with each field that a trial keeps or drops.
func (p *realPeer) sendSamples() {
	p.setViewer("a", "ann", true)
	p.setViewer("public", "*", true)
	_, written := p.setViewer("b", "ann", true)
	check := p.viewerJSON("permission", "a", "ann")
	if p.api == trial.OpenFGAAPI {
		_, models := p.send(http.MethodGet, "/authorization-models", "")
		model := ulidPattern.FindString(models)
		contextual := `[{"object":"doc:c","relation":"viewer","user":"user:ann","condition":{"name":"small","context":{"n":1}}}]`
		p.post("/check", `{"tuple_key":{`+check+`}}`)
		p.post("/check", `{"tuple_key":{"object":"doc:c","relation":"viewer","user":"group:eng#member"},"authorization_model_id":"`+model+`",
			"consistency":"HIGHER_CONSISTENCY","context":{"n":2},"contextual_tuples":{"tuple_keys":`+contextual+`}}`)
		p.send(http.MethodPost, "/check", `{"tuple_key":{"object":"doc:a","relation":"unknown","user":"user:ann"}}`)
		p.post("/batch-check", `{"consistency":"MINIMIZE_LATENCY","checks":[{"correlation_id":"1","tuple_key":{`+check+`}},
			{"correlation_id":"2","tuple_key":{`+p.viewerJSON("", "b", "*")+`},"context":{"n":3}}]}`)
		p.post("/list-objects", `{"type":"doc","relation":"viewer","user":"user:ann","contextual_tuples":{"tuple_keys":`+contextual+`}}`)
		p.post("/streamed-list-objects", `{"type":"doc","relation":"viewer","user":"user:ann"}`)
		p.post("/list-users", `{"object":{"type":"doc","id":"public"},"relation":"viewer","user_filters":[{"type":"user"}]}`)
		p.post("/list-users", `{"object":{"type":"doc","id":"c"},"relation":"viewer","user_filters":[{"type":"group","relation":"member"}],
			"contextual_tuples":[{"object":"doc:c","relation":"viewer","user":"group:eng#member"}]}`)
		return
	}
	token := regexp.MustCompile(`\{\s*"token":\s*"[^"]+"\s*\}`)
	fresh := `"consistency":{"atLeastAsFresh":` + token.FindString(written) + `}`
	p.post("/permissions/check", `{`+check+`,`+fresh+`}`)
	p.post("/permissions/check", `{"resource":{"objectType":"doc","objectId":"c"},"permission":"viewer","context":{"n":2},
		"subject":{"object":{"objectType":"group","objectId":"eng"},"optionalRelation":"member"},"consistency":{"fullyConsistent":true}}`)
	p.post("/permissions/checkbulk", `{"consistency":{"atExactSnapshot":`+token.FindString(written)+`},
		"items":[{`+check+`},{`+p.viewerJSON("permission", "b", "bob")+`,"context":{"n":3}}]}`)
	list := `{"resourceObjectType":"doc","permission":"viewer","subject":{"object":{"objectType":"user","objectId":"ann"}},"optionalLimit":1,` + fresh
	_, cursor, _ := strings.Cut(p.post("/permissions/resources", list+`}`), "afterResultCursor")
	p.post("/permissions/resources", list+`,"optionalCursor":`+token.FindString(cursor)+`}`)
	p.post("/permissions/subjects", `{"resource":{"objectType":"doc","objectId":"public"},"permission":"viewer","subjectObjectType":"user"}`)
	p.post("/permissions/subjects", `{"resource":{"objectType":"doc","objectId":"c"},"permission":"viewer","subjectObjectType":"group",
		"optionalSubjectRelation":"member"}`)
}

// The short tests of package trial read the logs that this test has written with -write-logs.
func TestTrialExternal_ReplaysEachKindOfRequest(t *testing.T) {
	forEachPeer(t, func(t *testing.T, start func(bool) *realPeer) {
		for format, isJSON := range map[string]bool{"json": true, "text": false} {
			p := start(isJSON)
			p.sendSamples()
			log := p.log()
			name := filepath.Join("internal/trial/testdata", strings.ToLower(string(p.api))+"."+format+".log")
			if *writeLogs {
				// The other lines describe this machine.
				requests := regexp.MustCompile(`(?m)^.*grpc[._]method.*\n`).FindAllString(log, -1)
				harness.WriteFile(t, name, strings.Join(requests, ""))
			}
			got := harness.Must(trial.Read(strings.NewReader(log), "the new log", p.api))
			want := harness.Must(trial.Read(strings.NewReader(harness.ReadFile(t, name)), name, p.api))
			if diff := gocmp.Diff(want.Queries, got.Queries, cmpopts.IgnoreFields(trial.Query{}, "Tenant", "Model")); diff != "" {
				t.Errorf("the questions of a new log differ from those in %s (-old +new):\n%s", name, diff)
			}
			ctx, interrupt := interruptible(t)
			target, against, migration := p.follow(ctx)
			// Both servers reject the check of an unknown relation.
			got.Drop("invalid", func(q trial.Query) bool { return q.Permission == "unknown" })
			if r, stdout := runTrial(t, cli.ExitOK, target, append(against, "--queries", tempFile(t, "peer.log", log))...); r.Equal != len(got.Queries) {
				t.Errorf("got %d equal answers, want %d:\n%s", r.Equal, len(got.Queries), stdout)
			}
			interrupt()
			migration.expect(t, cli.ExitOK, "equals the source")
		}
	})
}
