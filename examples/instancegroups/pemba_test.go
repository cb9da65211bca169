package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// pemba is the binary that the tests start.
var pemba string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "instancegroups-*")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }()
	pemba = os.Getenv("PEMBA_BINARY")
	if pemba == "" {
		pemba = filepath.Join(dir, "pemba")
		build := exec.Command("go", "build", "-o", pemba, "./cmd/pemba")
		build.Dir, build.Stdout, build.Stderr = "../..", os.Stderr, os.Stderr
		if err := build.Run(); err != nil {
			fmt.Fprintln(os.Stderr, "build pemba:", err)
			return 1
		}
	}
	return m.Run()
}

// node is a running pemba server. Its methods run commands as the owner of the first organization.
type node struct {
	t    *testing.T
	dir  string
	addr string

	CloudID  string `json:"cloud_id"`
	FolderID string `json:"folder_id"`
}

// startNode starts a pemba server that is stopped when the test ends.
func startNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir()}
	master := n.file("master.key")
	if err := os.WriteFile(master, []byte(n.command("master-key")), 0o600); err != nil {
		t.Fatal(err)
	}
	server := exec.Command(pemba, "serve", "--data-dir", n.file("data"), "--listen", "127.0.0.1:0", "--admin-addr", "off",
		"--addr-file", n.file("addr"), "--iam-master-key-file", master)
	var log bytes.Buffer
	server.Stdout, server.Stderr = &log, &log
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Wait() }()
	t.Cleanup(func() {
		_ = server.Process.Signal(os.Interrupt)
		<-ended //nolint:errcheck // The exit status of an interrupted server does not matter.
		if t.Failed() {
			t.Logf("the server's log:\n%s", log.String())
		}
	})
	tick, late := time.NewTicker(10*time.Millisecond), time.After(2*time.Minute)
	defer tick.Stop()
	for n.addr == "" {
		select {
		case err := <-ended:
			ended <- err
			t.Fatalf("the server ended: %v", err)
		case <-late:
			t.Fatal("the server is not ready after 2 minutes")
		case <-tick.C:
			text, _ := os.ReadFile(n.file("addr"))
			n.addr = strings.TrimSpace(string(text))
		}
	}
	if err := json.Unmarshal([]byte(n.command("init", "--addr", n.addr, "--key-file", n.file("owner.json"), "--json")), n); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *node) file(name string) string { return filepath.Join(n.dir, name) }

// try runs "pemba iam ...".
func (n *node) try(args ...string) (string, error) {
	cmd := exec.Command(pemba, append([]string{"iam"}, args...)...)
	cmd.Env = append(os.Environ(), "PEMBA_ADDR="+n.addr, "PEMBA_IAM_KEY_FILE="+n.file("owner.json"))
	var message bytes.Buffer
	cmd.Stderr = &message
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("pemba iam %s: %w: %s", strings.Join(args, " "), err, message.String())
	}
	return strings.TrimSpace(string(out)), nil
}

func (n *node) command(args ...string) string {
	n.t.Helper()
	out, err := n.try(args...)
	if err != nil {
		n.t.Fatal(err)
	}
	return out
}

// account creates a service account in a folder.
func (n *node) account(name, folder string) string {
	n.t.Helper()
	return n.command("account", "create", name, "--folder", folder)
}

// keyFile creates a key of an account.
func (n *node) keyFile(account string) string {
	n.t.Helper()
	file := n.file(account + ".json")
	n.command("key", "create", "--account", account, "--out", file)
	return file
}

func (n *node) grant(on, role, account string) {
	n.t.Helper()
	n.command("binding", "add", on, role, "serviceAccount:"+account)
}

func (n *node) revoke(on, role, account string) {
	n.t.Helper()
	n.command("binding", "remove", on, role, "serviceAccount:"+account)
}
