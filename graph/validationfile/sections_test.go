package validationfile

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestCut_KeepsCommentsAndTheRest(t *testing.T) {
	const file = `# An example.
#   pemba validate f.yaml

# Who is who
schema: |-
  # not a comment of the file
  definition user {}

assertions:
  # Ann
  assertTrue:
    - doc:a#view@user:ann # a comment

# Tuples
relationships: |-
  // ann
  doc:a#view@user:ann

# Everybody
validation: {}
`
	want := &Sections{
		Name: "f", Head: "# An example.\n#   pemba validate f.yaml\n\n# Who is who\n\n# Tuples\n", Schema: "# not a comment of the file\ndefinition user {}",
		Tuples: "// ann\ndoc:a#view@user:ann",
		Rest:   "assertions:\n  # Ann\n  assertTrue:\n    - doc:a#view@user:ann # a comment\n\n# Everybody\nvalidation: {}",
	}
	for _, text := range []string{file, strings.ReplaceAll(file, "\n", "\r\n"), byteOrderMark + file} {
		got, err := Cut("f", []byte(text), Options{})
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
	}
	if _, err := Cut("f", []byte("assertions: {}"), Options{}); err == nil || !strings.HasPrefix(err.Error(), "f:1: the file has no schema") {
		t.Errorf("got %v, want an error about the missing schema", err)
	}
}

func TestCut_TakesJSONAndUnusualLineBreaks(t *testing.T) {
	want := &Sections{Name: "f.yaml", Schema: "definition user {}", Rest: "assertions:\n    assertTrue:\n        - a:b#c@d:e"}
	for _, text := range []string{
		`{"schema": "definition user {}", "assertions": {"assertTrue": ["a:b#c@d:e"]}}`,
		strings.Repeat("\u2028", 9) + "schema: definition user {}\n" + want.Rest,
	} {
		got, err := Cut("f.yaml", []byte(text), Options{})
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%q: %v (-want +got):\n%s", text, err, diff)
		}
	}
}
