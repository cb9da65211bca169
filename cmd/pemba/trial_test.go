package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// These tests use a second pemba as the other server. trial_external_test.go uses the real ones.

// trialResult has the parts of a trial's JSON report that tests compare.
type trialResult struct {
	Summary                              string
	Equal, Different, Failed, Unverified int
	Queries                              int `json:"queries"`
	Changing                             int `json:"unstable"`
	UnevenLists                          int `json:"inconsistent_lists"`
	Permissions                          []struct{ Operation, Permission string }
	Differences                          []struct {
		Query                    string `json:"query"`
		Peer, Pemba, Explanation string
	}
}

// runTrial runs a trial with pemba at addr, and fails unless it has the given exit status.
func runTrial(t *testing.T, status int, addr string, args ...string) (r trialResult, stdout string) {
	t.Helper()
	out := filepath.Join(t.TempDir(), "trial.json")
	got, stdout, stderr := pemba("", append([]string{"trial", "--addr", addr, "--out", out, "--rate", "5000", "--timeout", "1m"}, args...)...)
	if got != status {
		t.Fatalf("got the status %d, want %d:\n%s%s", got, status, stderr, stdout)
	}
	data, err := os.ReadFile(out)
	harness.NoError(t, err)
	harness.NoError(t, json.Unmarshal(data, &r))
	return r, stdout
}

func tempFile(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	harness.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// copiedStore returns a store with some tuples, and the address of a pemba that has a copy of it.
func copiedStore(t *testing.T) (s fgaStore, target string) {
	s, target = newFGAStore(t, openServer(t), "shop"), openServer(t)
	s.model(newerModel)
	s.write("writes", "", "doc:a viewer user:ann", "doc:b viewer user:bob")
	startOpenFGAMigration(t.Context(), "http://"+s.addr, target).expect(t, cli.ExitOK, "equals the source")
	return s, target
}

func TestTrial_SendsEachServerOnlyItsOwnKeyAndOnlyQueries(t *testing.T) {
	t.Parallel()
	store, target := copiedStore(t)
	var mu sync.Mutex
	seen := map[string]bool{}
	spy := func(name, addr string) string {
		return proxyTo(t, addr, func(_ http.ResponseWriter, r *http.Request) bool {
			mu.Lock()
			defer mu.Unlock()
			seen[fmt.Sprint(name, " ", r.Method, " ", strings.Replace(r.URL.Path, store.id, "ID", 1), " ", r.Header.Values("Authorization"))] = true
			r.Header.Del("Authorization")
			return false
		})
	}
	args := []string{"--queries", tempFile(t, "questions", "doc:a viewer user:ann\ndoc:a viewer user:bob\n"), "--source", spy("peer", store.addr)}
	own := strings.TrimPrefix(spy("pemba", target), "http://")
	for flags, want := range map[[2]string]string{
		{"--key", "ours"}: "map[peer POST /stores/ID/check []:true pemba GET /stores [Bearer ours]:true pemba POST /stores/ID/check [Bearer ours]:true]",
		{"--source-key-file", tempFile(t, "key", "theirs\n")}: "map[peer POST /stores/ID/check [Bearer theirs]:true " +
			"pemba GET /stores []:true pemba POST /stores/ID/check []:true]",
	} {
		_, stdout := runTrial(t, cli.ExitOK, own, append(flags[:], args...)...)
		mu.Lock()
		if got := fmt.Sprint(seen); got != want || !strings.HasPrefix(stdout, "2 of 2 answers were equal; OpenFGA took ") {
			t.Errorf("%s: got the requests\n%s, want\n%s\n%s", flags[0], got, want, stdout)
		}
		clear(seen)
		mu.Unlock()
	}
}

func TestTrial_IsInconclusiveIfAStoreWasNotCopied(t *testing.T) {
	t.Parallel()
	store, target := copiedStore(t)
	const line = `{"grpc_method":"Check","raw_request":{"store_id":%q,"tuple_key":%s}}` + "\n"
	log := fmt.Sprintf(line+line, store.id, keyJSON(eveViews), newCustomer(t, store.addr).id, keyJSON(eveViews))
	args := []string{"--queries", tempFile(t, "log", log), "--source", "http://" + store.addr}
	runTrial(t, cli.ExitInconclusive, target, args...)
	runTrial(t, cli.ExitOK, target, append(args, "--tenant", store.id)...)
}

func TestTrial_GeneratesChecksAndLists(t *testing.T) {
	t.Parallel()
	store, target := copiedStore(t)
	// An OpenFGA store also serves SpiceDB's API, but the trial sends the tenant name only to the pemba that
	// holds the copy.
	source := openServer(t)
	for _, addr := range []string{source, target} {
		for _, step := range [][]string{
			{"definition user {}\ndefinition doc {\n relation viewer: user | user:*\n}\n", "schema", "write", "-"},
			{"", "tuple", "write", "doc:a#viewer@user:ann", "doc:b#viewer@user:bob", "doc:c#viewer@user:*"},
		} {
			if status, _, stderr := pemba(step[0], append(step[1:], "--addr", addr, "--timeout", "1m")...); status != cli.ExitOK {
				t.Fatal(stderr)
			}
		}
	}
	for _, against := range []string{"http://" + store.addr, source} {
		page := filepath.Join(t.TempDir(), "trial.html")
		r, _ := runTrial(t, cli.ExitOK, target, "--permission", "doc#viewer", "--source", against, "--html", page)
		html, err := os.ReadFile(page)
		harness.NoError(t, err)
		if r.Equal != 100 || len(r.Permissions) != 3 || !strings.Contains(string(html), "<h1>"+r.Summary) {
			t.Errorf("%s: got %+v, want 100 equal answers to three operations, and the summary on the page", against, r)
		}
	}
}

func TestTrial_ReportsShortListsAndNewAccess(t *testing.T) {
	if testing.Short() {
		t.Skip("confirming the differences takes 20 seconds")
	}
	t.Parallel()
	store := newFGAStore(t, openServer(t), "shop")
	store.model(newerModel)
	store.write("writes", "", "doc:a viewer user:ann", "doc:b viewer user:ann", "doc:c viewer user:ann", "doc:a viewer user:eve")
	target, err := server.Open(t.Context(), server.Config{DataDir: filepath.Join(t.TempDir(), "data"), Log: slog.New(slog.DiscardHandler), OpenFGAListLimit: 2})
	harness.NoError(t, err)
	defer target.Close()
	startOpenFGAMigration(t.Context(), "http://"+store.addr, target.Addr()).expect(t, cli.ExitOK, "equals the source")
	// The proxy requires a header, and returns OpenFGA's response for a check that is too deep.
	peer := proxyTo(t, store.addr, func(w http.ResponseWriter, r *http.Request) bool {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		switch {
		case r.Header.Get("X-Gateway") != "open":
			w.WriteHeader(http.StatusForbidden)
		case bytes.Contains(body, []byte("user:eve")):
			http.Error(w, `{"code":"authorization_model_resolution_too_complex","message":"too deep"}`, http.StatusBadRequest)
		default:
			return false
		}
		return true
	})
	log := fmt.Sprintf(`{"grpc_method":"ListObjects","raw_request":{"store_id":%[1]q,"type":"doc","relation":"viewer","user":"user:ann"}}
{"grpc_method":"Check","grpc_code":2002,"raw_request":{"store_id":%[1]q,"tuple_key":%[2]s}}
`, store.id, keyJSON("doc:a viewer user:eve"))
	page := filepath.Join(t.TempDir(), "trial.html")
	r, stdout := runTrial(t, cli.ExitNo, target.Addr(), "--queries", tempFile(t, "log", log), "--html", page,
		"--source", peer, "--source-header", "X-Gateway: open")
	for _, want := range []string{"list omits it", "Raise --openfga-list-limit", "gains access at the cutover", "HTTP 400: too deep"} {
		if r.Different != 2 || !strings.Contains(stdout, want) || !strings.Contains(harness.ReadFile(t, page), want) {
			t.Errorf("want two differences, and %q on the page and in the output:\n%s", want, stdout)
		}
	}
}

func TestTrial_SaysWhatIsWrong(t *testing.T) {
	t.Parallel()
	store, target := copiedStore(t)
	queries := tempFile(t, "questions", strings.Repeat("doc:a viewer user:ann\n", 1000))
	peer := "http://" + store.addr
	alias := "http://" + strings.Replace(target, "127.0.0.1", "localhost", 1) + "/"
	failAfter := func(healthy, status int) string {
		var mu sync.Mutex
		return proxyTo(t, store.addr, func(w http.ResponseWriter, _ *http.Request) bool {
			mu.Lock()
			defer mu.Unlock()
			healthy--
			if healthy < 0 {
				w.Header().Set("Location", "http://"+target)
				w.WriteHeader(status)
			}
			return healthy < 0
		})
	}
	for want, args := range map[string][]string{
		"a trial needs --queries":                        {"--source", peer},
		"a trial needs --source":                         {"--queries", queries, "--source-key-file", queries},
		"--allowed-ratio has no effect with --queries":   {"--queries", queries, "--source", peer, "--allowed-ratio", "0.5"},
		`--op "write": expected`:                         {"--queries", queries, "--source", peer, "--op", "write"},
		"--rate 0: expected":                             {"--queries", queries, "--source", peer, "--rate", "0"},
		"refusing to send the key to openfga.invalid":    {"--queries", queries, "--source", "http://openfga.invalid", "--source-key-file", queries},
		"no complete copy of 01ARZ3NDEKTSV4RRFFQ69G5FAV": {"--queries", queries, "--source", peer, "--tenant", "01ARZ3NDEKTSV4RRFFQ69G5FAV"},
		"Unauthorized; check --source-key-file":          {"--queries", queries, "--source", failAfter(0, http.StatusUnauthorized)},
		"a server with itself":                           {"--queries", queries, "--source", alias},
		"is also the address of pemba":                   {"--queries", queries, "--source", target},
		"unwrap the JSON of a log collector":             {"--queries", tempFile(t, "log", `{"log":"{\"raw_request\":{}}"}`+"\n"), "--source", peer},
		"HTTP 307":                                       {"--queries", queries, "--source", failAfter(0, http.StatusTemporaryRedirect)},
		"the trial has stopped, because 21 of the last":  {"--queries", queries, "--source", failAfter(5, http.StatusServiceUnavailable), "--rate", "5000"},
		"is a log of SpiceDB, but":                       {"--queries", "internal/trial/testdata/spicedb.json.log", "--source", peer},
		"only with --grpc-log-requests-enabled":          {"--queries", tempFile(t, "log", `{"level":"info"}`+"\n"), "--source", store.addr},
	} {
		expectCommand(t, target, cli.ExitError, want, append([]string{"trial"}, args...)...)
	}
}
