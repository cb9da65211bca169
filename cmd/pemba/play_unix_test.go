//go:build unix

package main

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/pemba-authz/pemba/test/process"
)

// The command prints its link, opens the browser, and leaves nothing behind.
func TestPlay_EndsWithCtrlC(t *testing.T) {
	temp, bin := t.TempDir(), t.TempDir()
	opened := filepath.Join(bin, "opened")
	for _, name := range []string{"xdg-open", "open"} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\necho \"$1\" >"+opened+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("pemba", "play", "../../examples/docs.yaml")
	cmd.Env = append(os.Environ(), "TMPDIR="+temp, "PATH="+bin+":"+os.Getenv("PATH"), "DISPLAY=:0")
	play := process.Start(t, cmd)
	link := play.Await(`(?m)^playground: (.*)\n`)
	play.Eventually("the browser shows "+link, func() bool {
		shown, _ := os.ReadFile(opened) // The file is missing until the browser has started.
		return string(shown) == link+"\n"
	})
	reply, err := http.Get(link)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		t.Errorf("got the status %d, want 200", reply.StatusCode)
	}
	play.Stop(syscall.SIGINT, 0)
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
