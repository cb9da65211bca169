//go:build unix

package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestIAMApply_GroupMapping(t *testing.T) {
	issuer := oidctest.New(t)
	s, dir := startIAM(t, "--iam-private-issuers", "localhost")
	owner, file := filepath.Join(dir, "owner.json"), filepath.Join(dir, "iam.yaml")
	organization := strings.Fields(iamOutput(t, s, "init", "--out", owner, "--key", s.key))[1]
	t.Setenv("PEMBA_IAM_KEY_FILE", owner)
	apply := func(mapping string, want ...string) {
		t.Helper()
		text := `organizations: {default: {groups: {developers: {members: []}}, federations: {staff: {issuer: "` + issuer.URL +
			`", client_ids: [pemba], create_users: true, max_login_age: 1h, trust_email: true, groups_claim: teams, ` + mapping + `}}}}`
		harness.WriteFile(t, file, text)
		first, again := iamOutput(t, s, "apply", file, "--prune", "--yes"), iamOutput(t, s, "apply", file, "--prune", "--yes")
		for _, line := range want {
			if !strings.Contains(first, line) {
				t.Errorf("%q is missing in: %s", line, first)
			}
		}
		if strings.Contains(again, "default/") {
			t.Errorf("the second run: %s", again)
		}
	}
	apply(`group_mapping: {developers: [eng, sre]}`, `map "eng" of federation default/staff to group default/developers`)
	idIn := func(list string) string {
		return strings.Fields(strings.Split(iamOutput(t, s, list, "list", organization), "\n")[1])[0]
	}
	staff, developers := idIn("federation"), idIn("group")
	issuer.SignIn(map[string]any{"sub": "ann", "teams": []string{"eng"}, "exp": time.Now().Add(time.Hour).Unix()})
	if status, output := signIn(t, s, filepath.Join(dir, "login.json"), "--federation", staff); status != 0 {
		t.Fatal(output)
	}

	apply(`group_mapping: {developers: [eng]}`, `unmap "sre"`)
	if iamOutput(t, s, "group", "members", developers) == "" {
		t.Error("--prune has removed a mapped member")
	}
	exported := strings.Join(strings.Fields(iamOutput(t, s, "export")), " ")
	if !strings.Contains(exported, "max_login_age: 1h0m0s group_mapping: developers: - eng") || strings.Contains(exported, "members") {
		t.Error(exported)
	}
	apply(`group_mapping_disabled: true`, "disable the group mapping")
	members := iamOutput(t, s, "group", "members", developers)
	items := iamOutput(t, s, "group-mapping", "list", staff)
	if members != "" || !strings.Contains(items, "eng") {
		t.Errorf("got members %q and mapped groups %q, want no members and a mapping of eng", members, items)
	}
	apply(`group_mapping_disabled: false`, "enable the group mapping")
}
