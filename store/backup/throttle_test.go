package backup

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"
)

// The clock of synctest advances only while everything sleeps.
func TestArchive_WritingAndVerifyingSleep(t *testing.T) {
	s, m := example(t)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var archive bytes.Buffer
		if err := NewSource(s.Capture(), m).Write(&archive); err != nil {
			t.Fatal(err)
		}
		written := time.Now()
		if written.Equal(start) {
			t.Error("writing an archive did not sleep")
		}
		r, err := NewReader(&archive)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Verify(); err != nil {
			t.Fatal(err)
		}
		if time.Now().Equal(written) {
			t.Error("verifying an archive did not sleep")
		}
	})
}
