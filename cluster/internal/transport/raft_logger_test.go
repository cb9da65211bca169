package transport

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRaftLogger_LogsDuplicatesOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := NewLogger(slog.New(slog.NewTextHandler(&out, nil)))
		fail := func(peer string, want int) {
			t.Helper()
			out.Reset()
			for range 3 {
				log.Error("failed to heartbeat to", "peer", peer, "error", errors.New("refused"))
			}
			if got := strings.Count(out.String(), "peer="+peer); got != want {
				t.Errorf("%s: %d lines, want %d", peer, got, want)
			}
		}
		fail("n2", 1)
		fail("n3", 1)
		fail("n2", 0)
		<-time.After(time.Minute)
		fail("n2", 1)
	})
}
