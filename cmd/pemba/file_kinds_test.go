package main

import (
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

const (
	shelfSchema = "definition user {}\n\ndefinition shelf {\n\trelation taker: user\n}\n"
	shelfModel  = "model\n  schema 1.1\ntype user\ntype shelf\n  relations\n    define taker: [user]\n"
	shelfTuple  = "shelf:a#taker@user:ida"
	shelfJSON   = `{"user": "user:ida", "relation": "taker", "object": "shelf:a"}`
)

// A sampleFile has the schema shelfSchema, the tuple shelfTuple, or both.
type sampleFile struct {
	name, text          string
	hasSchema, hasTuple bool
}

var sampleFiles = []sampleFile{
	{"schema.zed", shelfSchema, true, false},
	{"policy.yaml", "schemaFile: schema.zed\nrelationships: " + shelfTuple + "\n", true, true},
	{"converted.yaml", "schemaFile: model.openfga\nrelationships: " + shelfTuple + "\n", true, true},
	{"model.openfga", shelfModel, true, false},
	{"model.json", `{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "shelf", "relations": {"taker": {"this": {}}},
		"metadata": {"relations": {"taker": {"directly_related_user_types": [{"type": "user"}]}}}}]}`, true, false},
	{"fga.mod", "schema: '1.2'\ncontents: [core.fga]\n", true, false},
	{"store.fga.yaml", "name: library\nmodel_file: model.openfga\ntuple_file: fga.csv", true, true},
	{"all.tuples", shelfTuple + "\n", false, true},
	{"all.jsonl", `{"object":"shelf:a","relation":"taker","subject":"user:ida"}` + "\n", false, true},
	{"seed.yaml", "relationships: >-\n  " + shelfTuple + "\n", false, true},
	{"fga.yaml", "- " + shelfJSON + "\n", false, true},
	{"fga.json", "[" + shelfJSON + "]", false, true},
	{"fga.jsonl", shelfJSON + "\n", false, true},
	{"fga.csv", "user_type,user_id,relation,object_type,object_id\nuser,ida,taker,shelf,a\n", false, true},
}

// useSampleFiles makes a directory with the sample files the working directory.
func useSampleFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	module := sampleFile{name: "core.fga", text: strings.Replace(shelfModel, "model\n  schema 1.1", "module core", 1)}
	for _, f := range append([]sampleFile{module}, sampleFiles...) {
		harness.WriteFile(t, f.name, f.text)
	}
}

// expect runs a command line with the file as its standard input. If isAccepted is true, the command must
// succeed and print want. Otherwise it must fail because the file has no schema.
func (f sampleFile) expect(t *testing.T, isAccepted bool, want, line string) {
	t.Helper()
	status, stdout, stderr := pemba(f.text, strings.Fields(line)...)
	switch {
	case isAccepted && (status != 0 || !strings.Contains(stdout, want)):
		t.Errorf("%s: pemba %s: got status %d and %q, %q; want %q", f.name, line, status, stdout, stderr, want)
	case !isAccepted && (status != 2 || stdout != "" || !strings.Contains(stderr, "the file has no schema")):
		t.Errorf("%s: pemba %s: got status %d and %q, %q; want a refusal", f.name, line, status, stdout, stderr)
	}
}

func openSampleNode(t *testing.T, load string) (*server.Server, error) {
	return server.Open(t.Context(), server.Config{DataDir: filepath.Join(t.TempDir(), "data"), Load: load, Log: slog.New(slog.DiscardHandler)})
}

func TestFiles_EveryCommandReadsEveryKind(t *testing.T) {
	if testing.Short() {
		t.Skip("runs every command on every kind of file")
	}
	useSampleFiles(t)
	node, err := openSampleNode(t, "")
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	addr := " --timeout 1m --addr " + node.Addr()
	for _, f := range sampleFiles {
		for _, name := range []string{f.name, "-"} {
			f.expect(t, true, name+": ok (", "validate schema.zed "+name)
			f.expect(t, f.hasSchema, "relation taker: user", "schema convert "+name)
			f.expect(t, f.hasSchema, "func ShelfTakerTuple(", "schema generate --lang go "+name)
			f.expect(t, f.hasSchema, "", "schema diff schema.zed "+name)
			status, _, stderr := pemba(f.text, "schema", "format", name)
			canBeFormatted := slices.Contains([]string{"schema.zed", "policy.yaml", "converted.yaml", "seed.yaml"}, f.name)
			if (status == 0) != canBeFormatted || (status != 0 && !strings.Contains(stderr, "only schemas and validation files")) {
				t.Errorf("%s: schema format %s: got status %d and %q", f.name, name, status, stderr)
			}
		}
		_, err := server.NewPlayground(server.PlaygroundFile{Name: f.name, Text: []byte(f.text)})
		if (err == nil) != f.hasSchema {
			t.Errorf("%s: playground: got %v, want success: %t", f.name, err, f.hasSchema)
		}

		name := strings.ReplaceAll(f.name, ".", "-")
		tenant := addr + " --tenant " + name
		f.expect(t, true, "", "tenant create "+name+addr)
		f.expect(t, f.hasSchema, "pt1_", "schema write "+f.name+tenant)
		if !f.hasSchema {
			f.expect(t, true, "pt1_", "schema write schema.zed"+tenant)
		}
		f.expect(t, f.hasSchema, "no changes", "schema diff "+f.name+tenant)
		f.expect(t, true, "pt1_", "import "+f.name+tenant)
		f.expectLoaded(t, tenant)
	}

	// Without --tenant, a store file creates a store.
	status, id, stderr := pemba("", strings.Fields("import store.fga.yaml"+addr)...)
	if status != 0 || !authz.ValidULID(strings.TrimSpace(id)) {
		t.Fatalf("import: got status %d and %q, %q; want the ID of a store", status, id, stderr)
	}
	store := sampleFile{name: "store.fga.yaml", hasTuple: true}
	store.expectLoaded(t, addr+" --tenant "+id)
	store.expect(t, true, "library", "tenant list --json"+addr)
}

func TestFiles_MayComeFromWindows(t *testing.T) {
	useSampleFiles(t)
	for _, f := range sampleFiles {
		f.text = "\ufeff" + strings.ReplaceAll(f.text, "\n", "\r\n")
		f.expect(t, true, "-: ok (", "validate schema.zed -")
		if f.name == "schema.zed" {
			f.expect(t, true, shelfSchema, "schema format -")
		}
	}
}

func TestFiles_ACommentHidesNoTuple(t *testing.T) {
	status, stdout, _ := pemba(shelfTuple+"\n// Rex.\rshelf:a#taker@user:rex\n", "validate", "-")
	if status != 1 || !strings.Contains(stdout, "carriage return") {
		t.Errorf("got status %d and %q, want an error about the carriage return", status, stdout)
	}
}

// expectLoaded checks that the tenant that flags selects has the schema, and the tuple if the file has it.
func (f sampleFile) expectLoaded(t *testing.T, flags string) {
	t.Helper()
	f.expect(t, true, "relation taker: user", "schema read --latest"+flags)
	_, stdout, _ := pemba("", strings.Fields("tuple read --latest"+flags)...)
	if (stdout == shelfTuple+"\n") != f.hasTuple {
		t.Errorf("%s: got the tuples %q, want the tuple: %t", f.name, stdout, f.hasTuple)
	}
}

func TestFiles_ANodeLoadsEveryKindThatHasASchema(t *testing.T) {
	if testing.Short() {
		t.Skip("starts seven nodes")
	}
	useSampleFiles(t)
	for _, f := range sampleFiles {
		node, err := openSampleNode(t, f.name)
		if (err == nil) != f.hasSchema || (err != nil && !strings.Contains(err.Error(), "the file has no schema")) {
			t.Fatalf("%s: got %v, want success: %t", f.name, err, f.hasSchema)
		}
		if err != nil {
			continue
		}
		flags := " --timeout 1m --addr " + node.Addr()
		if f.name == "store.fga.yaml" {
			flags += " --tenant " + authz.DeriveOpenFGAStoreID("load library")
		}
		f.expectLoaded(t, flags)
		if err := node.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
