package store

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestSnapshot_SplitsSectionsWithLargeContexts(t *testing.T) {
	if testing.Short() {
		t.Skip("writes a snapshot that is larger than a section")
	}
	s := ready(t)
	const n = maxSectionBytes/tuple.MaxContextLen + 16
	c := write(t, OpTouch)
	for i := range n {
		tp := parse(t, fmt.Sprintf("doc:%d#viewer@user:ann[c]", i))
		tp.Context = fmt.Sprintf(`{"a":"%04d%s"}`, i, strings.Repeat("x", tuple.MaxContextLen-12))
		c.Updates = append(c.Updates, Update{OpTouch, tp})
	}
	if out := s.Apply(s.Revision()+1, (&Entry{[]Command{c}}).Append(nil)); out[0].Code != OK {
		t.Fatalf("got %+v, want OK", out)
	}
	var file bytes.Buffer
	harness.Must(s.Capture().WriteTo(&file))
	restored := New(Options{})
	if err := restored.Restore(&file); err != nil {
		t.Fatal(err)
	}
	last := c.Updates[n-1].Tuple
	if got, _ := harness.Must(restored.View(c.Tenant, 0)).Stored(last.Key()); got != last {
		t.Errorf("the last tuple is %.80s, want %.80s", got, last)
	}
}
