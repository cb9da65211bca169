package main

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestKeyCreate_OnlyTheOwnerReadsTheKey(t *testing.T) {
	dir := t.TempDir()
	key, keys, public := filepath.Join(dir, "app.key"), filepath.Join(dir, "keys"), filepath.Join(dir, "public")
	if status, _, stderr := pemba("", "key", "create", "app", "--out", key, "--keys-file", keys); status != cli.ExitOK {
		t.Fatal(stderr)
	}
	if err := os.WriteFile(public, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	mode := func(name string) os.FileMode { return harness.Must(os.Stat(name)).Mode() }
	if mode(key) != 0o600 || mode(keys) != mode(public) {
		t.Errorf("the key has mode %v, the keys file %v, want 0600 and %v", mode(key), mode(keys), mode(public))
	}
	unknown := filepath.Join(dir, "unknown.key")
	if status, _, _ := pemba("", "key", "create", "app", "--out", unknown, "--keys-file", dir); status != cli.ExitError {
		t.Errorf("a directory as keys file: status %d", status)
	}
	if _, err := os.Stat(unknown); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a key that no server knows is kept: %v", err)
	}
}
