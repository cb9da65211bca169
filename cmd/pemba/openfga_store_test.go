package main

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/replica"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// These are two models of one store. Only the older has the type asset-category, editors and a condition.
const (
	olderModel = `{"schema_version":"1.1","type_definitions":[{"type":"user"},
		{"type":"asset-category","relations":{"viewer":{"this":{}}},"metadata":{"relations":{"viewer":{"directly_related_user_types":[{"type":"user"}]}}}},
		{"type":"doc","relations":{"editor":{"this":{}},"viewer":{"union":{"child":[{"this":{}},{"computedUserset":{"relation":"editor"}}]}}},
		 "metadata":{"relations":{"editor":{"directly_related_user_types":[{"type":"user"}]},
		   "viewer":{"directly_related_user_types":[{"type":"user"},{"type":"user","condition":"small"}]}}}}],
		"conditions":{"small":{"name":"small","expression":"n < 5","parameters":{"n":{"type_name":"TYPE_NAME_INT"}}}}}`
	newerModel = `{"schema_version":"1.1","type_definitions":[{"type":"user"},
		{"type":"doc","relations":{"viewer":{"this":{}}},"metadata":{"relations":{"viewer":{"directly_related_user_types":[{"type":"user"}]}}}}]}`
)

// An fgaStore is an OpenFGA store that a test uses through the HTTP API.
type fgaStore struct {
	t        *testing.T
	addr, id string
}

func openServer(t *testing.T) (addr string) {
	s, err := server.Open(t.Context(), server.Config{DataDir: filepath.Join(t.TempDir(), "data"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s.Addr()
}

// try sends a request to a path below /stores. It returns the HTTP status, or 0 if there was no response.
// reply may be nil.
func (s fgaStore) try(method, path, body string, reply proto.Message) (status int, err error) {
	url := strings.TrimSuffix("http://"+s.addr+"/stores/"+s.id+path, "/")
	request, err := http.NewRequestWithContext(harness.Context(s.t), method, url, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return 0, err
	case response.StatusCode >= 300:
		err = fmt.Errorf("%s %s: %s", method, url, text)
	case reply != nil:
		err = protojson.Unmarshal(text, reply)
	}
	return response.StatusCode, err
}

func (s fgaStore) call(method, path, body string, reply proto.Message) {
	s.t.Helper()
	if _, err := s.try(method, path, body, reply); err != nil {
		s.t.Error(err)
	}
}

func newFGAStore(t *testing.T, addr, name string) fgaStore {
	s := fgaStore{t: t, addr: addr}
	if err := s.create(name); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *fgaStore) create(name string) error {
	reply := &fga.CreateStoreResponse{}
	_, err := s.try("POST", "", fmt.Sprintf(`{"name":%q}`, name), reply)
	s.id = reply.GetId()
	return err
}

func (s fgaStore) at(addr string) fgaStore { return fgaStore{s.t, addr, s.id} }

func (s fgaStore) model(text string) (id string) {
	reply := &fga.WriteAuthorizationModelResponse{}
	s.call("POST", "/authorization-models", text, reply)
	return reply.GetAuthorizationModelId()
}

// keyJSON converts "OBJECT RELATION USER" to a tuple key in JSON. Additional JSON fields may follow in text.
func keyJSON(text string) string {
	f := append(strings.Split(text, " "), "")
	return fmt.Sprintf(`{"object":"%s","relation":"%s","user":"%s"%s}`, f[0], f[1], f[2], f[3])
}

// writeJSON returns a write whose field "writes" or "deletes" has the tuples.
func writeJSON(field, model string, tuples ...string) string {
	var keys []string
	for _, text := range tuples {
		keys = append(keys, keyJSON(text))
	}
	return fmt.Sprintf(`{"authorization_model_id":%q,%q:{"tuple_keys":[%s]}}`, model, field, strings.Join(keys, ","))
}

func (s fgaStore) write(field, model string, tuples ...string) {
	s.t.Helper()
	s.call("POST", "/write", writeJSON(field, model, tuples...), nil)
}

func (s fgaStore) assert(model, text string) {
	s.call("PUT", "/assertions/"+model, fmt.Sprintf(`{"assertions":[{"tuple_key":%s,"expectation":true}]}`, keyJSON(text)), nil)
}

// withTwoModels writes both models and their tuples. Ann is a viewer of doc:a in both models. The other users
// are viewers only in the older model.
func (s fgaStore) withTwoModels() (older, newer string) {
	older = s.model(olderModel)
	s.write("writes", "", "doc:a viewer user:ann", "doc:a editor user:bob", "asset-category:a viewer user:no\u00a0break\u00a0",
		`doc:a viewer user:cat ,"condition":{"name":"small","context":{"n":1}}`)
	s.assert(older, "doc:a viewer user:bob")
	return older, s.model(newerModel)
}

// content returns everything that clients can read from a store, except the times of tuples.
func (s fgaStore) content() string {
	st, models := &fga.GetStoreResponse{}, &fga.ReadAuthorizationModelsResponse{}
	s.call("GET", "", "", st)
	s.call("GET", "/authorization-models", "", models)
	lines := []string{fmt.Sprint(st.GetId(), st.GetName(), st.GetCreatedAt().AsTime()), protojson.Format(models)}
	for _, m := range models.GetAuthorizationModels() {
		assertions := &fga.ReadAssertionsResponse{}
		s.call("GET", "/assertions/"+m.GetId(), "", assertions)
		lines = append(lines, protojson.Format(assertions), m.GetId()+" "+s.viewers(m.GetId()))
	}
	for page := (&fga.ReadResponse{}); ; {
		s.call("POST", "/read", fmt.Sprintf(`{"page_size":100,"continuation_token":%q}`, page.GetContinuationToken()), page)
		for _, t := range page.GetTuples() {
			lines = append(lines, t.GetKey().String())
		}
		if page.GetContinuationToken() == "" || s.t.Failed() {
			return strings.Join(slices.Sorted(slices.Values(lines)), "\n")
		}
	}
}

// viewers returns which of three users are viewers of doc:a.
func (s fgaStore) viewers(model string) string {
	return strings.Join(slices.DeleteFunc([]string{"ann", "bob", "cat"}, func(user string) bool {
		reply := &fga.CheckResponse{}
		s.call("POST", "/check", fmt.Sprintf(`{"authorization_model_id":%q,"tuple_key":%s}`, model, keyJSON("doc:a viewer user:"+user)), reply)
		return !reply.GetAllowed()
	}), " ")
}

// expectCommand runs a command line, whose output must contain the text.
func expectCommand(t *testing.T, addr string, status int, text string, args ...string) {
	t.Helper()
	got, stdout, stderr := pemba("definition user {}\n", append(args, "--addr", addr, "--timeout", "1m")...)
	if got != status || !strings.Contains(stdout+stderr, text) {
		t.Errorf("%v: status %d, want %d and %q:\n%s%s", args, got, status, text, stdout, stderr)
	}
}

func TestOpenFGAStore_ToolsUseTheNewestModel(t *testing.T) {
	t.Parallel()
	s := newFGAStore(t, openServer(t), "my shop")
	older, _ := s.withTwoModels()
	expect := func(status int, text, line string) {
		t.Helper()
		expectCommand(t, s.addr, status, text, append(strings.Fields(line), "--tenant", s.id)...)
	}

	expectCommand(t, s.addr, cli.ExitOK, "B\tmy shop\n", "tenant", "list")
	expect(cli.ExitOK, "doc:a#viewer@user:ann", "why doc:a viewer user:ann")
	expect(cli.ExitNo, "no path", "why doc:a viewer user:bob")
	expect(cli.ExitNo, "no path", "why doc:a viewer user:cat")
	expect(cli.ExitOK, "use openfga", "schema read")
	expect(cli.ExitError, "is an OpenFGA store", "schema write -")
	expect(cli.ExitOK, "doc:a#editor@user:bob", "tuple export")
	expect(cli.ExitOK, "asset-category:a#viewer", "tuple read asset-category")
	expect(cli.ExitOK, "doc:a#editor@user:bob", "audit")
	expect(cli.ExitOK, "_this + editor", "audit --json")

	service, err := client.Dial(client.Config{Addrs: []string{s.addr}, Tenant: s.id})
	if err != nil {
		t.Fatal(err)
	}
	defer service.Close()
	r, err := replica.Open(harness.Context(t), service, replica.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()

	isViewer := func(user string) bool {
		t.Helper()
		ctx := harness.Context(t)
		request := client.Check{Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "viewer", Subject: tuple.Subject{Type: "user", ID: user}}
		latest, err := service.Decide(harness.Context(t), request)
		if err = cmp.Or(err, r.Wait(harness.Context(t))); err != nil {
			t.Fatal(err)
		}

		// Retry until the replica serves the check locally. While it lags, it forwards checks to the cluster.
		for request.Consistency = client.AtLeast(latest.ConsistencyToken); ; {
			local := r.Status().Local
			if a, err := r.Decide(ctx, request); err != nil || ctx.Err() != nil {
				t.Fatal(err, r.Status())
			} else if r.Status().Local > local {
				return a.Allowed()
			}
		}
	}

	if !isViewer("ann") || isViewer("bob") {
		t.Error("the replica does not use the newest model")
	}

	s.write("writes", older, "doc:a editor user:dan")
	s.model(olderModel)
	if !isViewer("bob") || !isViewer("dan") {
		t.Error("the replica lacks tuples that were invisible")
	}
}

func TestOpenFGAStore_OnlyRestoringCommandsWriteTuplesOfOlderModels(t *testing.T) {
	t.Parallel()
	s := newFGAStore(t, openServer(t), "shop")
	older, _ := s.withTwoModels()
	run := func(args ...string) (stdout, stderr string) {
		t.Helper()
		status, stdout, stderr := pemba("", append(args, "--tenant", s.id, "--addr", s.addr, "--timeout", "1m")...)
		if status != cli.ExitOK {
			t.Fatalf("%v: status %d, want %d:\n%s%s", args, status, cli.ExitOK, stdout, stderr)
		}
		return stdout, stderr
	}
	file := func(text string) string {
		name := filepath.Join(t.TempDir(), "tuples")
		harness.WriteFile(t, name, text)
		return name
	}
	wantViewers := func(after, want string) {
		t.Helper()
		if got := s.viewers(older); got != want {
			t.Errorf("viewers after %s: got %q, want %q", after, got, want)
		}
	}
	const editor = "doc:a#editor@user:bob"
	export, _ := run("tuple", "export", "--latest")
	_, hint := run("tuple", "delete", "--filter", "doc:a")
	wantViewers("the deletion", "")
	_, undo, _ := strings.Cut(hint, "tuple undo ")
	tokens := strings.Fields(undo)
	run("tuple", "undo", tokens[0], tokens[1], "--yes", "--batch-size", "1")
	wantViewers("the undo", "ann bob cat")

	run("tuple", "delete", editor)
	run("import", file(export), "--batch-size", "1")
	wantViewers("the import of the export", "ann bob cat")

	for _, args := range [][]string{{"tuple", "write", editor}, {"import", file(editor + "\n")}, {"import", file(export + editor + "\n")}} {
		run("tuple", "delete", editor)
		expectCommand(t, s.addr, cli.ExitError, "use --allow-older-models", append(args, "--tenant", s.id)...)
		wantViewers(fmt.Sprint(args), "ann cat")
		run(append(args, "--allow-older-models")...)
		wantViewers(fmt.Sprint(args, " with the flag"), "ann bob cat")
	}
}

// The console's undo previews its change first.
func TestOpenFGAStore_PreviewsATupleOfAnOlderModelOnlyOnRequest(t *testing.T) {
	t.Parallel()
	s := newFGAStore(t, openServer(t), "shop")
	s.withTwoModels()
	const editor = `{"object":{"type":"doc","id":"a"},"relation":"editor","subject":{"type":"user","id":"dan"}}`
	for allowOlderModels, want := range map[bool]int{false: http.StatusBadRequest, true: http.StatusOK} {
		body := fmt.Sprintf(`{"tenant":%q,"updates":[{"operation":"OPERATION_TOUCH","tuple":%s}],"allow_older_models":%t}`, s.id, editor, allowOlderModels)
		response, err := http.Post("http://"+s.addr+"/pemba.v1.TupleService/PreviewWrite", "application/json", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s: got the status %d, want %d", body, response.StatusCode, want)
		}
	}
}

func TestOpenFGAStore_SurvivesTenantRestore(t *testing.T) {
	t.Parallel()
	s, archive := newFGAStore(t, openServer(t), "shop"), filepath.Join(t.TempDir(), "archive")
	older, newer := s.withTwoModels()
	before := s.content()
	expectCommand(t, s.addr, cli.ExitOK, "", "backup", "--out", archive)
	s.call("DELETE", "", "", nil)
	expectCommand(t, s.addr, cli.ExitOK, "restored 4 tuples", "tenant", "restore", archive, "--tenant", s.id)
	if after := s.content(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	if got := s.viewers(older) + ", " + s.viewers(newer) + ", " + s.viewers(""); got != "ann bob cat, ann, ann" {
		t.Error(got)
	}
	if changes, err := s.changes(); err != nil || len(changes) != 4 {
		t.Errorf("changes: %v, %v", changes, err)
	}
	expectCommand(t, s.addr, cli.ExitOK, "", "tenant", "restore", archive, "--tenant", s.id, "--as", "before")
	expectCommand(t, s.addr, cli.ExitOK, "", "tenant", "diff", "before", s.id)
}

// changes returns all changes, as "+OBJECT" and "-OBJECT".
func (s fgaStore) changes() (all []string, err error) {
	for token := ""; ; {
		var page []string
		if page, token, err = s.nextChanges(token); len(page) == 0 {
			return all, err
		}
		all = append(all, page...)
	}
}

func (s fgaStore) nextChanges(token string) (changes []string, next string, err error) {
	page := &fga.ReadChangesResponse{}
	if _, err := s.try("GET", "/changes?page_size=7&continuation_token="+token, "", page); err != nil {
		return nil, token, err
	}
	for _, c := range page.GetChanges() {
		sign := "+"
		if c.GetOperation() == fga.TupleOperation_TUPLE_OPERATION_DELETE {
			sign = "-"
		}
		changes = append(changes, sign+c.GetTupleKey().GetObject())
	}
	return changes, page.GetContinuationToken(), nil
}
