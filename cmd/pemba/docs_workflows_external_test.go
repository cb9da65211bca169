//go:build unix && external

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestWorkflows_PassActionlint(t *testing.T) {
	actionlint := os.Getenv("ACTIONLINT_BINARY")
	if actionlint == "" {
		t.Skip("set ACTIONLINT_BINARY, or run: make integration ONLY=node")
	}
	pullRequest, deployment := guideWorkflows(t)
	dir := t.TempDir()
	runToEnd(t, actionlint, harness.WriteFile(t, filepath.Join(dir, "check.yml"), pullRequest), harness.WriteFile(t, filepath.Join(dir, "deploy.yml"), deployment))
	runToEnd(t, actionlint, harness.WriteFile(t, filepath.Join(dir, "test.yml"), blocks(t, "../../docs/guides/testing.md", "yaml")[0]))
}
