package guard

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
)

func TestRejections_NameTheSenderAtABoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		r := newRejectionLog(slog.New(slog.NewTextHandler(&out, nil)), "refused")
		for i := range 1000 { // takes 100 s on the fake clock
			r.add(fmt.Sprint("10.0.0.", i%3), "a/B", ErrWrongKey)
			<-time.After(100 * time.Millisecond)
		}
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		first, second := "requests=1 from=[10.0.0.0]", `requests=100 from="[10.0.0.1 10.0.0.2 10.0.0.0]"`
		if len(lines) != 10 || !strings.Contains(lines[0], first) || !strings.Contains(lines[1], second) {
			t.Errorf("got %d lines, want 10, the first with %s and the second with %s:\n%s", len(lines), first, second, &out)
		}
		// A line stays short even if there are many different callers.
		for i := range 1000 {
			r.add(fmt.Sprint("10.0.1.", i), "a/B", ErrNoKey)
		}
		<-time.After(rejectionInterval)
		r.add("10.0.0.1", "a/B", ErrNoKey)
		if out.Len() > 10_000 {
			t.Errorf("%d bytes are logged, want at most 10,000", out.Len())
		}
	})
}

func TestRejections_AreLogged(t *testing.T) {
	var out bytes.Buffer
	s := New(Config{Authenticator: Keys(findKey), Log: slog.New(slog.NewTextHandler(&out, nil))})
	s.Register(echo("a.Plain"))
	if err := client(t, s).Invoke(withKey(deadline(t), "Bearer wrong"), "/a.Plain/Do", &emptypb.Empty{}, &emptypb.Empty{}); err == nil {
		t.Fatal("a call with a wrong key succeeded")
	}
	if s := out.String(); !strings.Contains(s, "from=[127.0.0.1]") || !strings.Contains(s, "the key is not valid") || strings.Contains(s, "wrong") {
		t.Errorf("logged %q, want the address and the error, but not the key", s)
	}
}
