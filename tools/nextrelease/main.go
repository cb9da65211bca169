// Command nextrelease follows "Changing a format" in CONTRIBUTING.md for a pretend release, so that "make upgrade-test"
// can rehearse an upgrade that changes formats. Run it in the repository's root, with an output directory as its argument.
// It writes the changed files there, together with an overlay.json for "go build -overlay".
package main

import (
	"fmt"
	"log"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/test/overlay"
)

// An edit is a regular expression replacement in a file. The pattern must match exactly once. In the
// replacement, $0 stands for the match, and LEVEL for the new feature level.
type edit struct{ file, pattern, replacement string }

const (
	levelFile    = "store/feature_level.go"
	levelPattern = `const FeatureLevel = (\d+)`
	// tablePattern matches a store.Formats literal up to its closing brace. newVersion appends a format
	// version that no real release has.
	tablePattern = `(?m)^var \w+ = (store\.)?Formats\{[^}]+`
	newVersion   = `$0, LEVEL: 99`
)

var edits = []edit{
	// Step 1 raises the feature level.
	{levelFile, levelPattern, `const FeatureLevel = LEVEL`},

	// Step 2 adds the format versions.
	{"store/snapshot.go", tablePattern, newVersion},
	{"store/backup/writer.go", tablePattern, newVersion},
	{"cluster/internal/disk/identity.go", tablePattern, newVersion},
	{"pglog/migration.go", tablePattern, newVersion},

	// Step 3 adds a field to commands, a field to snapshots, a column, and a feature: creating the tenant "next-level".
	{"store/command_codec.go", `dst = append\(dst, byte\(c.Kind\)\)`, `$0; if c.FeatureLevel >= LEVEL { dst = appendString(dst, "new") }`},
	{"store/command_codec.go", `c := Command\{FeatureLevel: .*`, `$0; if c.FeatureLevel >= LEVEL { r.string() }`},
	{"store/snapshot.go", `b = appendWatermark\(b, c.state.watermark\)`, `$0; if c.FeatureLevel() >= LEVEL { b = appendString(b, "new") }`},
	{"store/restore.go", `l.wantTenants = r.uvarint\(\)`, `if l.format >= 99 { r.string() }; $0`},
	{"pglog/nodes.sql", `CREATE TABLE pemba_log.shared_state \(`, `$0 pretend integer,`},
	{"pglog/migration.go", `map\[int\]migration\{`, `$0 LEVEL: {expand: "ALTER TABLE pemba_log.shared_state ADD COLUMN IF NOT EXISTS pretend integer;"},`},
	{"pglog/node_roster.go", `UPDATE pemba_log.shared_state SET`, `$0 pretend = 1,`},
	{levelFile, `RequiredLevel\(\) int \{`, `$0 if c.Kind == KindCreateTenant && c.Tenant == "next-level" { return LEVEL }`},
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: nextrelease DIRECTORY")
	}
	if err := writeOverlay(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

// writeOverlay writes the edited files and overlay.json to dir.
func writeOverlay(dir string) error {
	text, err := os.ReadFile(levelFile)
	if err != nil {
		return err
	}
	match := regexp.MustCompile(levelPattern).FindSubmatch(text)
	if match == nil {
		return fmt.Errorf("%s has no match of %#q; update the edits in tools/nextrelease", levelFile, levelPattern)
	}
	level, err := strconv.Atoi(string(match[1]))
	if err != nil {
		return err
	}
	o := overlay.New(".")
	for _, e := range edits {
		if err := o.Replace(e.file, e.pattern, strings.ReplaceAll(e.replacement, "LEVEL", strconv.Itoa(level+1))); err != nil {
			return fmt.Errorf("%w; update the edits in tools/nextrelease", err)
		}
	}
	_, err = o.Write(dir)
	return err
}
