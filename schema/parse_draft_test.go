package schema

import (
	"strings"
	"testing"
)

func TestParseDraft_ResumesAfterErrors(t *testing.T) {
	for source, want := range map[string]string{
		"definition a {\n permission p = r +\n relation r: a\n}\ndefinition b {}": "a p r b",
		"definition a {\n relation r: a#\ndefinition b { relation s: a }":         "a r b s",
		"definition a { relation r: é ` relation s: a }":                          "a r s",
		"definition a { permission p = ((( }\n} x\ncaveat c(n int) { n > 1 }":     "a p c",
		"caveat c(n int) { 'x\ndefinition a {}":                                   "c a",
		"caveat c(n int) {\ndefinition a {}":                                      "c a",
		"use\ndefinition a { rel\n ...\n relation r: a } /* definition b {}":      "a r",
		strings.Repeat("use ?\n", maxDraftErrors) + "definition a {}":             "a",
		strings.Repeat("use ?\n", maxDraftErrors+1) + "definition a {}":           "",
	} {
		var names []string
		for _, s := range ParseDraft(source) {
			if s.Decl != nil {
				names = append(names, s.Decl.declName())
			}
			for _, line := range s.Body {
				if r := line.Member.Relation; r != nil {
					names = append(names, r.Name)
				}
			}
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%.100q declares %q, want %q", source, got, want)
		}
	}
}
