//go:build unix

package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestIAMOutput_IsEscapedForPeopleAndExactForPrograms(t *testing.T) {
	s, dir := startIAM(t)
	owner := filepath.Join(dir, "owner.json")
	iamOutput(t, s, "init", "--out", owner, "--organization", "acme", "--key", s.key)
	iam := func(command string, args ...string) string {
		t.Helper()
		return iamOutput(t, s, append(append(strings.Fields(command), args...), "--iam-key-file", owner)...)
	}
	const description = "a" + hostileText + "\nb"
	iam("service-account create ci --folder default --description", description)
	iam("key create --service-account ci --type api --description", description)
	iam("role create reader --organization acme --permissions compute.disks.get --description", description)

	for _, command := range []string{"get account/ci", "service-account list default", "key list ci", "get role/reader", "role list acme"} {
		if out := iam(command); strings.ContainsAny(out, "\x1b"+reversal) || !strings.Contains(out, `a\u001b[2K\u202e\u000ab`) {
			t.Errorf("pemba iam %s printed %q, want the description with escapes", command, out)
		}
		out := iam(command, "--json")
		// JSON must escape control characters, but not those that change the direction.
		if quoted, _ := json.Marshal(description); !strings.Contains(out, string(quoted)) || !strings.Contains(out, reversal) {
			t.Errorf("pemba iam %s --json printed %q, want the exact description", command, out)
		}
	}

	// An export restores the exact text, and the plan that shows the change escapes it.
	exported := harness.WriteFile(t, filepath.Join(dir, "acme.yaml"), iam("export")+"\n")
	iam("service-account update ci --description plain")
	if out := iam("apply --yes", exported); strings.ContainsAny(out, "\x1b"+reversal) {
		t.Errorf("pemba iam apply printed %q, want escapes", out)
	}
	var account struct{ Description string }
	harness.NoError(t, json.Unmarshal([]byte(iam("get account/ci --json")), &account))
	if account.Description != description {
		t.Errorf("after export and apply: got the description %q, want %q", account.Description, description)
	}
}
