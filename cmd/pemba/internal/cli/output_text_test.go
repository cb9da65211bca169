package cli

import (
	"testing"
)

func TestShellWord_IsReadBackByAShell(t *testing.T) {
	for word, want := range map[string]string{"all.tuples": "all.tuples", "a b": "'a b'", "it's": `'it'\''s'`, "": "''", "$x": "'$x'"} {
		if got := ShellWord(word); got != want {
			t.Errorf("%q: %s, not %s", word, got, want)
		}
	}
}
