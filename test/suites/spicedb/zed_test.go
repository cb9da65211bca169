//go:build external

package spicedb

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// A zed runs SpiceDB's command against a node with Config.Testing, where its key selects the tenant.
type zed struct {
	t              *testing.T
	addr, dir, key string
}

func (z zed) command(args ...string) *exec.Cmd {
	program := os.Getenv("ZED_BINARY")
	if program == "" {
		z.t.Fatal(`ZED_BINARY is not set; run "make integration ONLY=zed"`)
	}
	cmd := exec.CommandContext(z.t.Context(), program, append(args, "--endpoint", z.addr, "--token", z.key, "--insecure")...)
	cmd.Dir, cmd.Env = z.dir, append(os.Environ(), "HOME="+z.dir, "XDG_CONFIG_HOME="+z.dir, "NO_COLOR=1")
	return cmd
}

// try returns what a command prints, and what it logs.
func (z zed) try(line string) (out, log string, err error) {
	var stderr bytes.Buffer
	cmd := z.command(strings.Fields(line)...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	return string(stdout), stderr.String(), err
}

// run fails unless the command succeeds and prints all of want.
func (z zed) run(line string, want ...string) string {
	z.t.Helper()
	out, log, err := z.try(line)
	if err != nil || slices.ContainsFunc(want, func(s string) bool { return !strings.Contains(out+log, s) }) {
		z.t.Fatalf("zed %s: %v; want %q\n%.2000s\n%.2000s", line, err, want, out, log)
	}
	return out
}

// lines returns the sorted lines that a command prints.
func (z zed) lines(line string) []string {
	z.t.Helper()
	return slices.Sorted(strings.Lines(z.run(line)))
}

const zedFile = `schema: |-
  use expiration
  definition user {}
  definition group { relation member: user | user with office; }
  /** A document. */
  definition doc {
    relation parent: doc
    relation viewer: user | user:* | group#member | user with expiration
    relation banned: user
    permission view = (viewer + parent->view) - banned
  }
  caveat office(hour int, end int) { hour < end }
relationships: |-
  group:eng#member@user:ann
  group:eng#member@user:bob[office:{"end":17}]
  doc:plan#viewer@group:eng#member
  doc:plan#viewer@user:cat[expiration:9999-12-31T23:59:59Z]
  doc:child#parent@doc:plan
  doc:open#viewer@user:*
  doc:open#banned@user:eve
`

func TestZed(t *testing.T) {
	const bulk = 25_000 // several transactions of a restore
	z := zed{t, open(t, server.Config{Testing: true}).Addr(), t.TempDir(), "first"}
	var file strings.Builder
	file.WriteString(zedFile)
	for i := range bulk {
		fmt.Fprintf(&file, "  doc:bulk-%d#viewer@user:dan\n", i)
	}
	harness.Must(0, os.WriteFile(filepath.Join(z.dir, "all.yaml"), []byte(file.String()), 0o600))

	z.run("import all.yaml")
	z.run("schema read --log-level debug", "/** A document. */", "received build version of SpiceDB")
	z.run("version", "v1.56.0+pemba")

	z.run("permission check doc:child view user:ann --explain", "true", "doc:plan viewer", "group:eng member")
	z.run("permission check doc:child view user:bob --explain --schema", "caveated", "hour < end office", "missing context: hour", "definition group")
	z.run(`permission check doc:child view user:bob --explain --caveat-context {"hour":20}`, "false", `"hour": 20`)
	z.run("permission bulk doc:child#view@user:bob doc:open#view@user:eve --explain", "caveated", "false", "doc:open banned")
	z.run("permission expand view doc:child", "exclusion", "doc:plan->viewer", "group:eng->member")
	z.run("permission lookup-subjects doc:open view user", "user:* - {\n\teve\n}")
	if n := len(z.lines("permission lookup-resources doc view user:dan --show-cursor=false")); n != bulk+1 {
		t.Errorf("got %d documents that dan can view, want %d", n, bulk+1)
	}

	z.run("backup create first.zedbackup")
	second := z
	second.key = "second"
	second.run("backup restore first.zedbackup")
	second.run("backup restore first.zedbackup --conflict-strategy touch")
	second.run("backup restore first.zedbackup --conflict-strategy skip")
	for _, typ := range []string{"doc", "group"} {
		if got, want := second.lines("relationship read "+typ), z.lines("relationship read "+typ); !slices.Equal(got, want) || len(want) < 2 {
			t.Errorf("the restored tenant has %d tuples of %s instead of %d, or others", len(got), typ, len(want))
		}
	}

	before := strings.TrimSpace(z.run("relationship create doc:new viewer user:ann"))
	watch := z.command("relationship", "watch", "--revision", before, "--object_types", "group")
	changes := bufio.NewScanner(harness.Must(watch.StdoutPipe()))
	harness.Must(0, watch.Start())
	defer func() { _ = watch.Wait() }()
	defer func() { _ = watch.Process.Kill() }()

	if _, log, err := z.try("relationship bulk-delete doc viewer user:dan"); err == nil || !strings.Contains(log, "could not delete doc, as more than 1000") {
		t.Errorf("a deletion above the limit: got %v, %s, want an error that names the limit", err, log)
	}
	z.run("relationship bulk-delete doc viewer user:dan --force")
	if left := z.lines("relationship read doc"); len(left) != 6 {
		t.Errorf("got %d remaining tuples, want 6", len(left))
	}

	z.run("relationship delete group:eng member user:ann")
	harness.Must(0, os.WriteFile(filepath.Join(z.dir, "new.zed"), []byte(z.run("schema read")+"\ndefinition team {}"), 0o600))
	z.run("schema write new.zed")
	for _, want := range []string{"starting watch", "DELETED group:eng member user:ann", "SCHEMA UPDATED"} {
		if !changes.Scan() || !strings.HasPrefix(changes.Text(), want) {
			t.Fatalf("the watch prints %q, want %q", changes.Text(), want)
		}
	}
}
