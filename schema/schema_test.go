package schema

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/pemba-authz/pemba/test/harness"
)

var rewriteSchemas = flag.Bool("rewrite-schemas", false, "write the expected output of testdata anew")

// exceptPos compares schemas without positions.
var exceptPos = cmpopts.IgnoreTypes(Pos{})

func parseValid(t testing.TB, source string) *Schema {
	t.Helper()
	s, err := Parse(source)
	if err != nil {
		t.Fatalf("parse: %v\n%s", err, source)
	}
	return s
}

// sections splits text at lines that equal cut.
func sections(text, cut string) []string {
	var out []string
	var b strings.Builder
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == cut {
			out = append(out, b.String())
			b.Reset()
			continue
		}
		b.WriteString(line)
	}
	return append(out, b.String())
}

// A valid schema is printed like the part after "==== printed", or unchanged if
// there is no such part.
func TestGoodSchemas_RoundTrip(t *testing.T) {
	for _, name := range schemaFiles(t, "good/*.zed") {
		t.Run(filepath.Base(name), func(t *testing.T) {
			parts := sections(harness.ReadFile(t, name), "==== printed")
			s := parseValid(t, parts[0])
			if _, err := Validate(s); err != nil {
				t.Fatalf("validate: %v", err)
			}
			got := Print(s)
			if diff := cmp.Diff(parts[len(parts)-1], got); diff != "" {
				t.Errorf("Print (-want +got):\n%s", diff)
			}
			again := parseValid(t, got)
			if diff := cmp.Diff(s, again, exceptPos); diff != "" {
				t.Errorf("Parse(Print(s)) is not s (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(got, Print(again)); diff != "" {
				t.Errorf("Print is not stable (-first +second):\n%s", diff)
			}
		})
	}
}

func TestBadSchemas_SayExactlyWhatIsWrong(t *testing.T) {
	for _, name := range schemaFiles(t, "bad/*.txt") {
		t.Run(filepath.Base(name), func(t *testing.T) {
			runCases(t, name, func(s *Schema, err error) string {
				if err == nil {
					_, err = Validate(s)
				}
				return fmt.Sprintln(err)
			})
		})
	}
}

func TestWarnings_AreAsWritten(t *testing.T) {
	runCases(t, "testdata/warnings.txt", func(s *Schema, err error) string {
		if err != nil {
			return err.Error()
		}
		warnings, err := Validate(s)
		if err != nil {
			return err.Error()
		}
		var b strings.Builder
		for _, w := range warnings {
			fmt.Fprintln(&b, w)
		}
		return b.String()
	})
}

// runCases runs a file of cases, separated by "====": comments (# ...), a schema,
// "----", and the expected output. Line numbers are relative to the schema.
func runCases(t *testing.T, name string, run func(*Schema, error) string) {
	t.Helper()
	var rewritten []string
	for _, c := range sections(harness.ReadFile(t, name), "====") {
		parts := sections(c, "----")
		if len(parts) != 2 {
			t.Fatalf("a case has one \"----\":\n%s", c)
		}
		source := parts[0]
		for strings.HasPrefix(source, "# ") {
			_, source, _ = strings.Cut(source, "\n")
		}
		got := run(Parse(source))
		if diff := cmp.Diff(parts[1], got); diff != "" && !*rewriteSchemas {
			t.Errorf("%s(-want +got):\n%s", source, diff)
		}
		rewritten = append(rewritten, parts[0]+"----\n"+got)
	}
	if *rewriteSchemas {
		if err := os.WriteFile(name, []byte(strings.Join(rewritten, "====\n")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func schemaFiles(t testing.TB, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join("testdata", pattern))
	if err != nil || len(names) == 0 {
		t.Fatalf("no files like %s: %v", pattern, err)
	}
	return names
}
