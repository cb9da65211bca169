package iam

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Every kind of change needs an entry in eventTypes. The test finds the kinds by searching the
// package's source code.
func TestEventTypes_AreComplete(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	kinds := 0
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`ctx, call, .*"([A-Z]\w+)", "[A-Z][a-z]+ [^"]+"|Event += "(\w+)"`).FindAllStringSubmatch(string(source), -1) {
			kind := m[1] + m[2]
			kinds++
			if _, known := eventTypes[kind]; !known && kind != "SetAccessBindings" && kind != "UpdateAccessBindings" {
				t.Errorf("%s: add the event type of %s to eventTypes", name, kind)
			}
		}
	}
	if want := len(eventTypes) + 2; kinds != want {
		t.Errorf("the source has %d kinds of changes, the table has %d", kinds, want)
	}
}
