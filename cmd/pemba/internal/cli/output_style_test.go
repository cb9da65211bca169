package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

func TestForcedColor_ChangesNothingElseInData(t *testing.T) {
	const plain, colored = "a\u202e\r\n", "\x1b[32ma\u202e\x1b[0m\r\n"
	for settings, want := range map[string]string{
		"FORCE_COLOR=1": colored, "CLICOLOR_FORCE=1": colored, "FORCE_COLOR=true TERM=dumb": colored,
		"": plain, "FORCE_COLOR=false CLICOLOR_FORCE=0": plain, "FORCE_COLOR=1 NO_COLOR=1": plain, "FORCE_COLOR=1 JSON=1": plain,
	} {
		for setting := range strings.FieldsSeq("NO_COLOR= FORCE_COLOR= CLICOLOR_FORCE= TERM=xterm " + settings) {
			name, value, _ := strings.Cut(setting, "=")
			t.Setenv(name, value)
		}
		var out strings.Builder
		stdio := &IO{Out: &out, Err: io.Discard, JSON: strings.Contains(settings, "JSON")}
		stdio.EscapeStreams()
		_ = Print(stdio.Data(), Good.Text("a\u202e"))
		fmt.Fprint(stdio.Data(), "\r\n")
		if out.String() != want {
			t.Errorf("%s: got %q, want %q", settings, &out, want)
		}
	}
}

func TestStylePaths_StylesOnlyTheStepsOfPaths(t *testing.T) {
	const explanation = "  canceled by   user:-a-> -member-> group:b -can-view-> doc:c\n  written       because a -fake-> b\n"
	text := StylePaths(explanation)
	got := slices.DeleteFunc(slices.Clone(text), func(s span) bool { return s.style == Plain })
	if want := "-member->-can-view->"; got.String() != want || text.String() != explanation {
		t.Errorf("got %q with a style on %q, want the same text with a style on %q", text, got, want)
	}
}

func TestPrintWrapped_GivesUpTheIndentToKeepAWordWhole(t *testing.T) {
	word := strings.Repeat("x", 19)
	got := onTerminal(t, 20, func(w io.Writer) error { return PrintWrapped(w, Join("\t", word, " ", word, "\n")) })
	if want := strings.Repeat(" "+word+"\n", 2); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
