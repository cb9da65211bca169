//go:build external && unix

package compatibility

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/process"
)

var target = flag.String("write-fixtures", "", "write the fixtures of the current version into this existing directory")

// TestWriteFixtures is the program behind "make fixtures". Writing lets real time pass: tuples expire,
// and the database keeps its entries for a minute before it trims them.
func TestWriteFixtures(t *testing.T) {
	if *target == "" {
		t.Skip(`only "make fixtures" writes fixtures`)
	}
	writeFile(t, *target, "formats.txt", strings.Join(currentFormats(t), "\n"))
	writeFile(t, *target, "reasons.txt", strings.Join(currentReasons(), "\n"))
	writeRaft(t, *target)
	writeDatabase(t, *target)
}

// writeRaft writes a data directory whose snapshot has all kinds of content, and whose log has them again.
func writeRaft(t *testing.T, target string) {
	dir := t.TempDir()
	flags := []string{"--data-dir", "data"}
	c := &content{node: start(t, dir, flags...)}
	c.writeFirst()
	c.writeTenants("early", 1)
	c.stop()
	// The recovery writes the snapshot.
	process.Run(t, command(t, dir, "cluster", "recover", "--data-dir", "data", "--yes"))

	c.node = start(t, dir, flags...)
	c.moveHorizon(flags, func() bool { return true })
	c.writeTenants("late", 2)

	identity := harness.Must(age.GenerateX25519Identity())
	writeFile(t, dir, "identity.txt", identity.String())
	c.run("backup", "--out", "plain.backup")
	c.run("backup", "--out", "encrypted.backup", "--encrypt-to", identity.Recipient().String())
	c.save()
	writeZip(t, filepath.Join(target, "raft.zip"), dir)
}

// writeDatabase writes tables in which the tenant "early" has a snapshot, has lost the entries before it, and has entries after it.
func writeDatabase(t *testing.T, target string) {
	dir := t.TempDir()
	database := pgtest.Start(t).NewDatabase(t)
	flags := []string{"--database", database.OwnerURL}
	c := &content{node: start(t, dir, flags...)}
	c.writeFirst()
	c.stop()
	process.Run(t, command(t, dir, "database", "recover", "--database", database.OwnerURL, "--yes"))

	c.node = start(t, dir, flags...)
	c.writeTenants("early", 1)
	c.pad("early")
	harness.Eventually(t, "a snapshot is complete", func() bool {
		return database.Query(t, `SELECT tenant FROM pemba_log.snapshots WHERE parts IS NOT NULL`) == "early"
	})
	c.moveHorizon(flags, func() bool {
		return database.Query(t, `SELECT 'trimmed' FROM pemba_log.entries WHERE tenant = 'early' HAVING min(revision) > 1`) == "trimmed"
	})
	c.writeTenants("late", 2)
	c.save()

	pgDump := glob(t, "/usr/lib/postgresql/*/bin/pg_dump")
	dump := process.Run(t, exec.Command(pgDump[len(pgDump)-1], "--schema=pemba_log", "--inserts", "--no-owner", "--no-privileges", database.OwnerURL))
	// Only psql knows the commands with a backslash, and older servers lack some of the timeouts.
	writeFile(t, dir, "tables.sql", regexp.MustCompile(`(?m)^(\\|SET \w+_timeout ).*\n?`).ReplaceAllString(dump, ""))
	writeZip(t, filepath.Join(target, "database.zip"), dir)
}

// moveHorizon restarts the node with a short history retention, and waits until the history so far has been given up and
// isDone is true. It then restarts the node with the given flags.
func (c *content) moveHorizon(flags []string, isDone func() bool) {
	c.stop()
	c.node = start(c.t, c.dir, append([]string{"--history-retention", "1s"}, flags...)...)
	old := c.write("early", "", change("TOUCH", "doc:memo#viewer@user:before-horizon"))
	c.write("early", "", change("DELETE", "doc:memo#viewer@user:before-horizon"))
	deadline := time.Now().Add(5 * time.Minute)
	for tick := range time.Tick(time.Second) {
		if !isOK(c.call(checkPath, question("early", "doc:memo", "ann", `"consistency": {"exactly": "`+old+`"}`))) && isDone() {
			break
		}
		if tick.After(deadline) {
			c.t.Fatal("got the old history after 5 minutes, want it to be given up")
		}
	}
	c.stop()
	c.node = start(c.t, c.dir, flags...)
	c.write("early", "", change("TOUCH", "doc:memo#viewer@user:after-horizon"))
}

// save records the answers, stops the node, and writes exchangesFile with one exchange on each line.
func (c *content) save() {
	var lines []string
	for _, e := range c.record() {
		lines = append(lines, string(harness.Must(json.Marshal(e))))
	}
	c.stop()
	writeFile(c.t, c.dir, exchangesFile, "[\n"+strings.Join(lines, ",\n")+"\n]")
}

func writeZip(t *testing.T, path, dir string) {
	t.Helper()
	var buffer bytes.Buffer
	w := zip.NewWriter(&buffer)
	harness.NoError(t, w.AddFS(os.DirFS(dir)))
	harness.NoError(t, w.Close())
	harness.NoError(t, os.WriteFile(path, buffer.Bytes(), 0o644))
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	harness.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text+"\n"), 0o644))
}
