package main

import (
	"os"
	"strings"
	"testing"
)

func TestReport_OmitsQuantilesOfTooFewRequests(t *testing.T) {
	if got := formatMicros(0) + formatCount(0); got != "" {
		t.Errorf("an absent figure is shown as %q", got)
	}
	if got := formatMicros(60e6); got != "a minute or more" {
		t.Errorf("the most that a histogram holds is shown as %q", got)
	}
}

func TestProgramOf_KnowsThisOne(t *testing.T) {
	p := programOf(os.Getpid())
	if p == (program{}) {
		t.Skip("no /proc")
	}
	if !strings.Contains(p.Version, "go1.") || !strings.Contains(p.Command, ".test") || strings.HasPrefix(p.Command, "/") {
		t.Errorf("%+v", p)
	}
	if none := programOf(0); none != (program{}) {
		t.Errorf("no process is %+v", none)
	}
}

func TestPublished_ShowsNoSecretAndNoPath(t *testing.T) {
	args := []string{"/opt/bin/server", "serve", "--grpc-preshared-key", "k1", "--token=k2", "--datastore-uri", "file:/x/y", "--addr", "127.0.0.1:1",
		"--data=/tmp/d", "--quiet", "two words", "/tmp/e"}
	want := "server serve --grpc-preshared-key ... --token=... --datastore-uri ... --addr 127.0.0.1:1 --data=d --quiet \"two words\" e"
	if got := redacted(args); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
