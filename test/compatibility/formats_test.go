package compatibility

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// root is the directory of the module.
const root = "../.."

// formats lists the constants and tables that hold the versions of formats. Most are not exported, so the tests read the source.
var formats = []struct{ name, file, constant string }{
	{"feature-level", "store/feature_level.go", "FeatureLevel"},
	{"log-entry", "store/command_codec.go", "entryVersion"},
	{"snapshot", "store/snapshot.go", "snapshotFormats"},
	{"archive", "store/backup/writer.go", "formats"},
	{"data-directory", "cluster/internal/disk/identity.go", "Formats"},
	{"protocol", "cluster/member/protocol.go", "Protocol"},
	{"consistency-token", "proto/consistencytoken/token.go", "prefix"},
	{"iam-sealed-secret", "iam/credential/master_key.go", "sealVersion"},
	{"iam-token", "iam/credential/token.go", "tokenVersion"},
	{"iam-session", "iam/credential/session.go", "sessionVersion"},
	{"database", "pglog/migration.go", "Formats"},
}

// currentFormats returns the lines of formats.txt for the source code. The last two are the version of the
// database's tables and the digest of their SQL.
func currentFormats(t *testing.T) []string {
	t.Helper()
	var lines []string
	for _, f := range formats {
		// In a store.Formats, the last version is the current one.
		declaration := regexp.MustCompile(`(?m)^(?:const |var |\t)` + f.constant + ` += (?:\S*Formats\{.*: )?(\d+|"\w+")\}?$`)
		match := declaration.FindStringSubmatch(readFile(t, root, f.file))
		if match == nil {
			t.Fatalf("%s: got no constant %s, want the version of the format %q", f.file, f.constant, f.name)
		}
		lines = append(lines, f.name+" "+match[1])
	}
	return append(lines, "database-sql "+sqlDigest(t))
}

// sqlDigest returns a digest of the tables and functions of package pglog. It ignores comments and indentation.
func sqlDigest(t *testing.T) string {
	t.Helper()
	comment := regexp.MustCompile(`(?m)^\s*--.*$`)
	var words []string
	for _, file := range glob(t, root+"/pglog/*.sql") {
		words = append(words, strings.Fields(comment.ReplaceAllString(readFile(t, file), ""))...)
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(words, " "))))
}

// currentReasons returns the lines of reasons.txt for the source code. It omits the beta reasons.
func currentReasons() []string {
	var lines []string
	for _, section := range apierr.Sections() {
		if section.Beta {
			continue
		}
		for _, entry := range section.Entries {
			lines = append(lines, fmt.Sprint(entry.Reason, " ", entry.Code))
		}
	}
	slices.Sort(lines)
	return lines
}

func TestFormats_HaveFixtures(t *testing.T) {
	want := currentFormats(t)
	for _, dir := range versions() {
		if slices.Equal(readLines(t, dir, "formats.txt"), want) {
			return
		}
	}
	t.Errorf("got no fixtures of the current formats; read cluster/DESIGN.md#formats, and run \"make fixtures FIXTURES=NEXT_VERSION\"; want:\n%s",
		strings.Join(want, "\n"))
}

func TestFormats_SQLChangesOnlyWithItsFormat(t *testing.T) {
	current := currentFormats(t)
	format, digest := current[len(current)-2], current[len(current)-1]
	for _, dir := range versions() {
		recorded := readLines(t, dir, "formats.txt")
		if slices.Contains(recorded, format) && !slices.Contains(recorded, digest) {
			t.Errorf("got other SQL in pglog than %s has, want the same or a new version in pglog.Formats: existing databases keep their tables and functions", dir)
		}
	}
}

func TestReasons_StayWithTheirCodes(t *testing.T) {
	current := currentReasons()
	for _, dir := range versions() {
		for _, want := range readLines(t, dir, "reasons.txt") {
			if !slices.Contains(current, want) {
				t.Errorf("got no reason and code %q, want it to stay, because clients of %s may test for it", want, filepath.Base(dir))
			}
		}
	}
}

// admittedEntry is a log entry that sets the fields used by package admission. The fixtures' logs never set
// these fields, because their nodes have no API keys and enough free space.
var admittedEntry = store.Entry{Commands: []store.Command{{
	Kind: store.KindWrite, Tenant: "shop", Actor: "key", Limit: 1 << 20, Revokes: true, IsPrepaid: true, MaxTenants: 3,
	Records: []store.RecordUpdate{{Key: "old", Delete: true}},
}}}

func TestEntries_KeepTheFieldsForAdmission(t *testing.T) {
	for _, dir := range versions() {
		got, err := store.DecodeEntry([]byte(readFile(t, dir, "entry.bin")))
		harness.NoError(t, err)
		if diff := cmp.Diff(admittedEntry, got, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("%s: got another entry than was written (-want +got):\n%s", dir, diff)
		}
	}
}

// versions returns the directories with the fixtures of released versions.
func versions() []string {
	return harness.Must(filepath.Glob("testdata/[0-9]*"))
}

// glob returns the matching paths, and fails if there are none.
func glob(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if len(paths) == 0 {
		t.Fatalf("%s: got no files (error: %v), want at least one", pattern, err)
	}
	return paths
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	harness.NoError(t, err)
	return string(data)
}

func readLines(t *testing.T, path ...string) []string {
	t.Helper()
	return strings.Split(strings.TrimSpace(readFile(t, path...)), "\n")
}
