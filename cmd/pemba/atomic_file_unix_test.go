//go:build unix

package main

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

// exportTo exports tuples and a schema from a test server to the named files.
func exportTo(t *testing.T, name, schema string) {
	t.Helper()
	_, addr := serveStreams(t, streamScript{messages: []proto.Message{exported("", "doc:1#viewer@user:ann")}})
	if code, out, stderr := pemba("", "tuple", "export", "--out", name, "--schema-file", schema, "--addr", addr); code != cli.ExitOK || out != "t\n" {
		t.Errorf("status %d, %s%s", code, out, stderr)
	}
}

func wantFile(t *testing.T, name, want string) {
	t.Helper()
	if data, err := os.ReadFile(name); err != nil || string(data) != want {
		t.Errorf("%s: %q, %v", name, data, err)
	}
}

func modeOf(t *testing.T, name string) os.FileMode {
	t.Helper()
	info, err := os.Lstat(name)
	if err != nil {
		t.Fatal(err)
	}
	return info.Mode()
}

var (
	oneTuple  = wholeExport("doc:1#viewer@user:ann\n")
	oneSchema = "definition user {}\n"
)

func TestOut_ReplacesFilesAndKeepsTheirMode(t *testing.T) {
	dir := t.TempDir()
	tuples, schema, other := filepath.Join(dir, "tuples"), filepath.Join(dir, "schema"), filepath.Join(dir, "other")
	for name, mode := range map[string]os.FileMode{tuples: 0o640, schema: 0o604} {
		harness.WriteFile(t, name, "old")
		if err := os.Chmod(name, mode); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Link(tuples, other); err != nil {
		t.Fatal(err)
	}
	exportTo(t, tuples, schema)
	wantFile(t, tuples, oneTuple)
	wantFile(t, schema, oneSchema)
	// The old file was replaced, not overwritten in place.
	wantFile(t, other, "old")
	for name, mode := range map[string]os.FileMode{tuples: 0o640, schema: 0o604} {
		if got := modeOf(t, name); got != mode {
			t.Errorf("%s has mode %v, want %v", name, got, mode)
		}
	}
}

// A schema from one export and tuples from another would not match, so neither file may be replaced.
func TestOut_AFailedExportReplacesNeitherFile(t *testing.T) {
	dir := t.TempDir()
	tuples, schema := filepath.Join(dir, "tuples"), filepath.Join(dir, "schema")
	for _, name := range []string{tuples, schema} {
		harness.WriteFile(t, name, "old")
	}
	_, addr := serveStreams(t, streamScript{
		messages: []proto.Message{exported("c", "doc:1#viewer@user:ann")},
		end:      status.Error(codes.PermissionDenied, "the key was revoked"),
	})
	if code, out, stderr := pemba("", "tuple", "export", "--out", tuples, "--schema-file", schema, "--addr", addr); code != cli.ExitError || out != "" {
		t.Errorf("status %d, %s%s", code, out, stderr)
	}
	wantFile(t, tuples, "old")
	wantFile(t, schema, "old")
	if files, err := os.ReadDir(dir); err != nil || len(files) != 2 {
		t.Errorf("%v, %v", files, err)
	}
}

func TestOut_TheSchemaNeedsItsOwnFile(t *testing.T) {
	_, addr := serveStreams(t)
	name := filepath.Join(t.TempDir(), "all")
	code, out, stderr := pemba("", "tuple", "export", "--out", name, "--schema-file", name, "--addr", addr)
	if want := "pemba: --out and --schema-file are both " + name + "; use two files\n"; code != cli.ExitError || out+stderr != want {
		t.Errorf("status %d, %s%s", code, out, stderr)
	}
}

func TestOut_WritesThroughLinks(t *testing.T) {
	dir := t.TempDir()
	tuples, schema := filepath.Join(dir, "tuples"), filepath.Join(dir, "schema")
	harness.WriteFile(t, filepath.Join(dir, "old"), "a longer text than the schema")
	for link, to := range map[string]string{tuples: "new", schema: "old"} {
		if err := os.Symlink(to, link); err != nil {
			t.Fatal(err)
		}
	}
	exportTo(t, tuples, schema)
	wantFile(t, filepath.Join(dir, "new"), oneTuple)
	wantFile(t, filepath.Join(dir, "old"), oneSchema)
	for _, link := range []string{tuples, schema} {
		if mode := modeOf(t, link); mode.Type() != os.ModeSymlink {
			t.Errorf("%s is replaced: %v", link, mode)
		}
	}
}

// Devices are treated in the same way as pipes. The test uses a pipe, so that a bug cannot replace a
// real device.
func TestOut_WritesIntoPipes(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "pipe")
	if err := syscall.Mkfifo(name, 0o600); err != nil {
		t.Fatal(err)
	}
	// Open the pipe for reading and writing, so that neither side waits for the other.
	pipe, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	exportTo(t, name, filepath.Join(dir, "schema"))
	if mode := modeOf(t, name); mode.Type() != os.ModeNamedPipe {
		t.Fatalf("it is replaced: %v", mode)
	}
	got := make([]byte, len(oneTuple))
	if _, err := io.ReadFull(pipe, got); err != nil || string(got) != oneTuple {
		t.Errorf("%q, %v", got, err)
	}
}
