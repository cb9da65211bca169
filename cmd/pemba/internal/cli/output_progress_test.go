package cli

import (
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgress_RewritesOneLine(t *testing.T) {
	var out strings.Builder
	synctest.Test(t, func(*testing.T) {
		p := &Progress{out: &out, noun: "tuples", start: time.Now().Add(-2 * time.Second), initialCount: 10}
		p.Show(30)
		// This update comes too soon after the last one to be shown.
		p.Show(40)
		p.Done(50)
	})
	want := regexp.MustCompile(`^\r30 tuples, 10/s, 2s\x1b\[K\r50 tuples, 20/s, 2s\x1b\[K\n$`)
	if !want.MatchString(out.String()) {
		t.Errorf("%q", out.String())
	}
	var none *Progress
	none.Show(1)
	none.Done(1)
}
