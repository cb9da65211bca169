//go:build unix && external

package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// expect runs a command, and fails unless it has the exit status and prints the text. It returns the standard output.
func expect(t *testing.T, wantStatus int, wantText string, args ...string) string {
	t.Helper()
	status, out, stderr := pemba("", args...)
	if status != wantStatus || !strings.Contains(out+stderr, wantText) || strings.Contains(out+stderr, pgtest.Password) {
		t.Fatalf("%v: got the status %d and\n%s%s\nwant %d and %q, without the password", args, status, out, stderr, wantStatus, wantText)
	}
	return strings.TrimSpace(out)
}

func (n testNode) expect(t *testing.T, wantStatus int, wantText string, args ...string) string {
	t.Helper()
	return expect(t, wantStatus, wantText, append(args, "--addr", n.addr, "--timeout", "1m")...)
}

func TestDatabaseExternal_StatusMetricsAndRejections(t *testing.T) {
	url := pgtest.Shared(t).NewDatabase(t).OwnerURL
	a, b := startServeWith(t, "--database", url), startServeWith(t, "--database", url, "--preload-tenants", "shop-*")
	a.expect(t, cli.ExitOK, "clients at "+b.addr, "cluster", "status", "--wait", "--voters", "2")
	a.expect(t, cli.ExitOK, "healthy (nodes: 2)", "cluster", "upgrade-check")
	a.expect(t, cli.ExitOK, "", "debug", "bundle", "--cpu-profile-duration", "0", "--out", filepath.Join(t.TempDir(), "bundle"))
	for _, command := range [][]string{{"remove", "n2"}, {"promote", "n2"}, {"status", "--hash"}} {
		a.expect(t, cli.ExitError, "nodes that use a database", append([]string{"cluster"}, command...)...)
	}
	a.expect(t, cli.ExitError, "cannot back up all tenants", "backup", "--out", t.TempDir())
	a.expect(t, cli.ExitError, "reserved", "backup", "--tenant", "_iam", "--out", t.TempDir())

	_, metrics := a.get(t, "/metrics")
	for _, misleading := range []string{"pemba_raft_", "pemba_disk_", "_revision "} {
		if strings.Contains(metrics, misleading) {
			t.Errorf("the node has a metric with %q in its name", misleading)
		}
	}
	for _, file := range append(clusterPages(), runbook, alerts, "../../deploy/grafana/pemba.json") {
		text := harness.ReadFile(t, file)
		for _, name := range metricWord.FindAllString(text, -1) {
			if strings.HasPrefix(name, "pemba_database_") && !strings.Contains(metrics, "# TYPE "+name+" ") {
				t.Errorf("%s: there is no %s", file, name)
			}
		}
	}
}

func TestDatabaseExternal_TenantMovesBetweenTheModesWithItsTokens(t *testing.T) {
	url := pgtest.Shared(t).NewDatabase(t).OwnerURL
	raft, database := startServe(t), startServeWith(t, "--database", url)
	raft.expect(t, cli.ExitOK, "", "tenant", "create", "shop")
	raft.expect(t, cli.ExitOK, "", "import", "../../examples/docs.yaml", "--tenant", "shop")
	var tokens []string
	check := func(s testNode, wantStatus int, wantText, token string) {
		t.Helper()
		s.expect(t, wantStatus, wantText, "check", "document:readme", "view", "user:ann", "--tenant", "shop", "--at-least", token)
	}
	move := func(from, to testNode, user string) {
		t.Helper()
		tokens = append(tokens, from.expect(t, cli.ExitOK, "", "tuple", "write", "document:readme#viewer@user:"+user, "--tenant", "shop"))
		archive := from.expect(t, cli.ExitOK, "pemba-tenant-shop-", "backup", "--tenant", "shop", "--out", t.TempDir())
		tooNew := from.expect(t, cli.ExitOK, "", "tuple", "write", "document:readme#viewer@user:late"+user, "--tenant", "shop")
		from.expect(t, cli.ExitOK, "", "tenant", "delete", "shop", "--yes")
		to.expect(t, cli.ExitOK, "restored", "tenant", "restore", archive, "--tenant", "shop")
		for _, token := range tokens {
			check(to, cli.ExitOK, "allowed", token)
		}
		check(to, cli.ExitError, "its write may be lost", tooNew)
	}
	move(raft, database, "ann")
	move(database, raft, "bob")
	move(raft, database, "cat")

	own := database.expect(t, cli.ExitOK, "", "tuple", "write", "document:readme#viewer@user:dan", "--tenant", "shop")
	expect(t, cli.ExitOK, "No node has noticed a loss", "database", "recover", "--database", url, "--dry-run")
	expect(t, cli.ExitError, "nothing was changed", "database", "recover", "--database", url)
	expect(t, cli.ExitOK, "recovered;", "database", "recover", "--database", url, "--yes")
	check(database, cli.ExitOK, "allowed", own)

	// Tokens from earlier terms must stay valid when the tenant is migrated. Giving the table a new file ends
	// the current terms, as a restore would.
	tokens = append(tokens, own)
	pgtest.Query(t, url, "VACUUM FULL pemba_log.entries")
	move(database, raft, "eve")
	move(raft, database, "fay")
	check(database, cli.ExitOK, "allowed", tokens[0])
}
