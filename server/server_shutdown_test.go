package server

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster"
)

// The wait for an idle connection does not grow with the shutdown timeout. It also applies on a loopback
// address, where the client may be a proxy.
func TestServer_WaitsBrieflyForIdleHTTPConnections(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), Config{DataDir: t.TempDir(), Log: discard, ShutdownTimeout: 24 * time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	client := &http.Client{Transport: &http.Transport{}}
	response, err := client.Head("http://" + s.Addr() + "/healthz")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()

	began := time.Now()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < keepAliveGrace || took > time.Minute {
		t.Errorf("Close took %v, want a little more than %v", took, keepAliveGrace)
	}
}

func TestServer_TakesASnapshotWhenItCloses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	// A node skips the snapshot if its disk counts as slow, and that limit is derived from the heartbeat timeout.
	tolerateSlowDisk := func(c *cluster.Config) { c.HeartbeatTimeout = time.Minute }
	s, err := Open(t.Context(), Config{DataDir: dir, Log: discard, ShutdownTimeout: time.Minute, changeCluster: tolerateSlowDisk})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	send := func(method, body string) {
		t.Helper()
		response, err := http.Post("http://"+s.Addr()+"/pemba.v1."+method, "application/json", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Fatalf("%s: got %s, want 200 OK", method, response.Status)
		}
	}
	// Each schema adds 128 KiB to the log.
	for i := range 10 {
		send("SchemaService/WriteSchema", fmt.Sprintf(`{"schema": "// %s %d\ndefinition user {}"}`, strings.Repeat("x", 128<<10), i))
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	got, err := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
	if err != nil || len(got) != 1 {
		t.Errorf("got the snapshots %v and %v, want one", got, err)
	}
}
