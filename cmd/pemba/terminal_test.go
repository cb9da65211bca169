package main

import (
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/audit"
)

func TestTerminal_EscapesHoweverTheTextIsSplit(t *testing.T) {
	const text = "a\x1b[2K\rb\u202ec\u2066\u009b\u2028\x7f\x9b\xe2\x80 é日本😀\t\\\n"
	const want = `a\u001b[2K\u000db\u202ec\u2066\u009b\u2028\u007f\x9b\xe2\x80 é日本😀` + "\t\\\n"
	for size := 1; size <= len(text); size++ {
		var out strings.Builder
		w := &terminal{raw: &out}
		for i := 0; i < len(text); i += size {
			part := text[i:min(i+size, len(text))]
			if n, err := w.Write([]byte(part)); n != len(part) || err != nil {
				t.Fatal(n, err)
			}
		}
		if out.String() != want {
			t.Errorf("parts of %d bytes: %q", size, &out)
		}
	}
}

func TestRun_EscapesOnlyForCharacterDevices(t *testing.T) {
	device, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	var pipe strings.Builder
	a := &app{out: device, err: &pipe}
	a.run(t.Context(), []string{"validate", "a\u202e.yaml"})
	if _, ok := a.out.(*terminal); !ok || !strings.Contains(pipe.String(), "a\u202e.yaml") {
		t.Errorf("standard output is a %T, standard error has %q", a.out, &pipe)
	}
	a = &app{out: &pipe, err: device}
	a.run(t.Context(), []string{"version"})
	if _, ok := a.err.(*terminal); !ok {
		t.Errorf("standard error is a %T", a.err)
	}
}

func TestValues_CannotForgeLines(t *testing.T) {
	var out strings.Builder
	a := &app{out: &terminal{raw: &out}}
	if err := a.facts(nil, "description", "a\nowner\tyou"); err != nil {
		t.Fatal(err)
	}
	out.WriteString(recordText(&audit.Record{Kind: audit.Refused, Caller: "a\nb", Message: "c\nd"}))
	if strings.Count(out.String(), "\n") != 2 {
		t.Errorf("want two lines: %q", &out)
	}
}
