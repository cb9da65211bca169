//go:build external && unix

package compatibility

import (
	"archive/zip"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// exchangesFile is the file with the exchanges of a fixture.
const exchangesFile = "exchanges.json"

// An exchange is a request with the answer that every later version must give. An answer may have more fields than Want.
type exchange struct {
	Path string          `json:"path"`
	Body json.RawMessage `json:"body,omitempty"`
	Want document        `json:"want"`
	// NeedsHistory marks requests for old revisions or for the audit trail, which a restored archive cannot answer.
	NeedsHistory bool `json:"needs_history,omitempty"`
}

func TestFixtures_Raft(t *testing.T) {
	forEachVersion(t, "raft", writeRaft, func(t *testing.T, dir string, exchanges []exchange) {
		t.Run("data directory", func(t *testing.T) {
			start(t, dir, "--data-dir", "data").replay(exchanges)
		})
		withoutHistory := slices.DeleteFunc(slices.Clone(exchanges), func(e exchange) bool { return e.NeedsHistory })
		t.Run("plain archive", func(t *testing.T) {
			start(t, dir, "--data-dir", "plain", "--restore-from", "plain.backup").replay(withoutHistory)
		})
		t.Run("encrypted archive", func(t *testing.T) {
			start(t, dir, "--data-dir", "encrypted", "--restore-from", "encrypted.backup", "--restore-identity", "identity.txt").replay(withoutHistory)
		})
	})
}

func TestFixtures_Database(t *testing.T) {
	forEachVersion(t, "database", writeDatabase, func(t *testing.T, dir string, exchanges []exchange) {
		database := pgtest.Start(t).NewDatabase(t)
		database.Exec(t, readFile(t, dir, "tables.sql"))
		start(t, dir, "--database", database.OwnerURL).replay(exchanges)
	})
}

// forEachVersion calls test with a new directory that has the content of a version's NAME.zip, and with its exchanges.
// The last version is the current one, whose zip file comes from write.
func forEachVersion(t *testing.T, name string, write func(t *testing.T, target string), test func(t *testing.T, dir string, exchanges []exchange)) {
	t.Parallel()
	current := filepath.Join(t.TempDir(), "current")
	harness.NoError(t, os.Mkdir(current, 0o755))
	write(t, current)
	for _, version := range append(versions(), current) {
		t.Run(filepath.Base(version), func(t *testing.T) {
			files, err := zip.OpenReader(filepath.Join(version, name+".zip"))
			harness.NoError(t, err)
			defer files.Close()
			dir := t.TempDir()
			harness.NoError(t, os.CopyFS(dir, files))
			var exchanges []exchange
			harness.NoError(t, json.Unmarshal([]byte(readFile(t, dir, exchangesFile)), &exchanges))
			test(t, dir, exchanges)
		})
	}
}

func (n *node) replay(exchanges []exchange) {
	n.t.Helper()
	for _, e := range exchanges {
		n.expect(e)
	}
}

func (n *node) expect(e exchange) {
	n.t.Helper()
	got := n.call(e.Path, string(e.Body))
	if e.Path == readAudit {
		// The node has added records since its start. A missing field has no records.
		records, _ := got["records"].([]any)
		recorded, _ := e.Want["records"].([]any)
		got["records"] = records[:min(len(records), len(recorded))]
	}
	if difference := findDifference(got, e.Want); difference != "" {
		n.t.Errorf("%s %s: answer%s\nthe whole answer: %.1000s", e.Path, e.Body, difference, harness.Must(json.Marshal(got)))
	}
}

// findDifference describes where the JSON value got differs from want, or returns "". It ignores the fields that want lacks.
func findDifference(got, want any) string {
	switch want := want.(type) {
	case document:
		fields, _ := got.(document) // Any other value has none of the fields.
		for name, value := range want {
			if difference := findDifference(fields[name], value); difference != "" {
				return "." + name + difference
			}
		}
	case []any:
		items, _ := got.([]any) // Any other value has no items.
		if len(items) != len(want) {
			return fmt.Sprintf(": got %d items, want %d", len(items), len(want))
		}
		for i := range want {
			if difference := findDifference(items[i], want[i]); difference != "" {
				return fmt.Sprintf("[%d]%s", i, difference)
			}
		}
	default:
		if got != want {
			return fmt.Sprintf(": got %v, want %v", got, want)
		}
	}
	return ""
}
