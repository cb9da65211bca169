//go:build unix

package main

import (
	"bufio"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The command prints its link, opens the browser, and leaves nothing behind.
func TestPlay_EndsWithCtrlC(t *testing.T) {
	temp, bin := t.TempDir(), t.TempDir()
	opened := filepath.Join(bin, "opened")
	if err := syscall.Mkfifo(opened, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"xdg-open", "open"} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\necho \"$1\" >"+opened+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("pemba", "play", "../../examples/docs.yaml")
	cmd.Env = append(os.Environ(), "TMPDIR="+temp, "PATH="+bin+":"+os.Getenv("PATH"), "DISPLAY=:0")
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	watchdog := time.AfterFunc(time.Minute, func() {
		_ = cmd.Process.Kill()
		// Creating the file ends the wait for the browser.
		_ = os.WriteFile(opened, nil, 0o600)
	})
	defer watchdog.Stop()
	line, err := bufio.NewReader(out).ReadString('\n')
	link, ok := strings.CutPrefix(strings.TrimSpace(line), "playground: ")
	if err != nil || !ok {
		t.Fatalf("%q, %v", line, err)
	}
	if shown, err := os.ReadFile(opened); err != nil || strings.TrimSpace(string(shown)) != link {
		t.Errorf("the browser shows %q, %v; want %q", shown, err, link)
	}
	reply, err := http.Get(link)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil || reply.StatusCode != http.StatusOK {
		t.Errorf("%v, status %d", err, reply.StatusCode)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
