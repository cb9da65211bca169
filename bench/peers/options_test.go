package main

import (
	"io"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/schema"
)

func TestOptions_AreChecked(t *testing.T) {
	for _, args := range []string{
		"", "--pemba a --spawn b", "--pemba a extra", "--pemba a --op stream", "--pemba a --callers 0",
		"--pemba a --tuples 1G", "--pemba a --consistency some",
		"--pemba a --rounds 0", "--pemba a --lists -1",
	} {
		if _, err := parseOptions(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("%q is taken", args)
		}
	}
	o := parsed(t, "--pemba", "a", "--tuples", "1M", "--callers", "1,2")
	if o.plan.Tuples != 1_000_000 || len(o.callers) != 2 {
		t.Errorf("%+v", o)
	}
}

func TestModelOf_RejectsWhatItCannotTranslate(t *testing.T) {
	parsed, err := schema.Parse(`definition user {}
		definition doc { relation parent: doc; relation viewer: user; permission view = parent.all(viewer) }`)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := modelOf(parsed); err == nil || !strings.Contains(err.Error(), "doc#view") {
		t.Errorf(".all() is translated: %v", err)
	}
}
