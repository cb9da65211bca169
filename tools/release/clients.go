package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// addClients adds the npm package and the wheel. The tests of the clients build them with the same script.
func (r *release) addClients() error {
	dir, err := os.MkdirTemp("", "pemba-clients-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	cmd := exec.Command("python3", "sdk/pack.py", r.version, dir)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("pack the clients, which needs Python 3.11 and npm: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if r.files[e.Name()], err = os.ReadFile(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}
