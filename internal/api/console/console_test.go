package console

import (
	"context"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/api/guard"
)

// serve returns the address of a server that requires a key if isClosed is set.
func serve(t *testing.T, isClosed bool) string {
	t.Helper()
	c := guard.Config{Log: slog.New(slog.DiscardHandler)}
	if isClosed {
		c.Clients = guard.Keys(func(string) (string, bool) { return "", false })
	}
	s := guard.New(c)
	Register(s)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	t.Cleanup(func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return listener.Addr().String()
}

func get(t *testing.T, addr, host, path string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+addr+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Fatal(err)
	}
	return reply, string(body)
}

func TestConsole_IsServedWithoutAKeyAndWithItsPolicy(t *testing.T) {
	addr := serve(t, true)
	for path, media := range map[string]string{"/console": "text/html", "/console/main.js": "text/javascript", "/console/style.css": "text/css"} {
		reply, _ := get(t, addr, "", path)
		if reply.StatusCode != http.StatusOK || !strings.HasPrefix(reply.Header.Get("Content-Type"), media) {
			t.Errorf("%s: %s, %s", path, reply.Status, reply.Header.Get("Content-Type"))
		}
		if got := reply.Header.Get("Content-Security-Policy"); !strings.HasPrefix(got, "default-src 'none'") || strings.Contains(got, "unsafe") {
			t.Errorf("%s: policy %q", path, got)
		}
	}
}

// A web page whose name leads to loopback must not pass for the console of an open server.
func TestConsole_RefusesForeignHosts(t *testing.T) {
	if reply, _ := get(t, serve(t, false), "attacker.example", Path); reply.StatusCode != http.StatusForbidden {
		t.Errorf("got %s", reply.Status)
	}
}

func TestConsole_IsSmallAndLoadsNothingFromElsewhere(t *testing.T) {
	const maxBytes = 150 << 10
	elsewhere := regexp.MustCompile(`(?i)(?:src|href)="(?:https?:)?//|\bimport\b.*"(?:https?:)?//|@import|\burl\(|<style|style="|\son\w+="|innerHTML|insertAdjacentHTML`)
	size := 0
	err := fs.WalkDir(embedded, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(embedded, path)
		size += len(text)
		if found := elsewhere.Find(text); found != nil {
			t.Errorf("%s contains %s", path, found)
		}
		return err
	})
	if err != nil || size == 0 || size > maxBytes {
		t.Errorf("the files have %d bytes: %v", size, err)
	}
}
