package main

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/replica"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// Values at the limits reach watches, replicas and the audit trail, and survive a backup and the
// restore of their tenant.
func TestLimits_MaximalValuesReachEveryConsumer(t *testing.T) {
	if testing.Short() {
		t.Skip("copies 18 MiB of the largest tuples")
	}
	t.Parallel()

	ctx, dir := harness.Context(t), t.TempDir()
	s, err := server.Open(ctx, server.Config{DataDir: filepath.Join(dir, "data"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	run := func(stdin string, args ...string) string {
		t.Helper()
		status, out, stderr := pemba(stdin, append(args, "--addr", s.Addr(), "--timeout", "1m")...)
		if status != cli.ExitOK {
			t.Fatalf("%.80q: status %d, %.500s", args, status, stderr)
		}
		return out
	}

	long := func(letter string) string { return "a/" + strings.Repeat(letter, tuple.MaxTypeLen-2) }
	doc, user, caveat := long("d"), long("u"), long("c")
	source := fmt.Sprintf("use expiration\ncaveat %[3]s(text string) { text.endsWith(\"x\") }\ndefinition %[2]s {}\n"+
		"definition %[1]s { relation viewer: %[2]s with %[3]s and expiration }\n//", doc, user, caveat)
	source += strings.Repeat(".", schema.MaxSourceLen-len(source)-1) + "\n"
	run(source, "schema", "write", "-")

	c, err := client.Dial(client.Config{Addrs: []string{s.Addr()}, Timeout: 2 * cli.WatchIdleTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	open := func() *replica.Replica {
		r, err := replica.Open(ctx, c, replica.Config{MaxStaleness: 100 * cli.WatchIdleTimeout})
		if err != nil || r.Wait(ctx) != nil {
			t.Fatal("no replica: ", err)
		}
		t.Cleanup(func() { r.Close() })
		return r
	}
	early := open()

	// Each write has almost 2 MiB. Together they are larger than a message that a client accepts.
	const writes, perWrite = 9, 30
	var want []string
	var last tuple.Tuple
	var token string
	for range writes {
		var updates []tuple.Tuple
		for range perWrite {
			last = tuple.Tuple{
				Object: tuple.Object{Type: doc, ID: fmt.Sprintf("%0*d", tuple.MaxIDLen, len(want))}, Relation: "viewer", Subject: tuple.Subject{Type: user, ID: "ann"},
				Caveat: caveat, Context: `{"text":"` + strings.Repeat("x", tuple.MaxContextLen-11) + `"}`, ExpireTime: unixnano.Expiry(unixnano.Forever),
			}
			updates, want = append(updates, last), append(want, last.String())
		}
		result, err := c.Write(ctx, client.WriteRequest{Create: updates})
		if err != nil {
			t.Fatal(err)
		}
		token = result.ConsistencyToken
	}

	// The first replica receives the tuples as changes, and the second one in a snapshot.
	for _, r := range []*replica.Replica{early, open()} {
		for r.Status().Local == 0 {
			a, err := r.Decide(ctx, client.Check{Object: last.Object, Permission: "viewer", Subject: last.Subject, Consistency: client.AtLeast(token)})
			if err != nil || !a.Allowed() {
				t.Fatalf("replica: %+v, %v", a, err)
			}
		}
	}

	archive := filepath.Join(dir, "archive")
	run("", "backup", "--out", archive)

	const metadata = `{"why":"test"}`
	var deletions []tuple.Tuple
	for _, text := range want {
		old, _ := tuple.ParseTuple(text[:strings.Index(text, "[")])
		deletions = append(deletions, old)
	}
	if _, err := c.Write(ctx, client.WriteRequest{Delete: deletions, MetadataJSON: metadata}); err != nil {
		t.Fatal(err)
	}

	for r, err := range c.Watch(ctx, client.WatchRequest{StartToken: token}) {
		if err != nil || len(r.Changes) != len(want) || r.Changes[len(want)-1].Tuple != last || r.MetadataJSON != metadata {
			t.Errorf("watch: %d changes, %q, %v", len(r.Changes), r.MetadataJSON, err)
		}
		break
	}
	if n := strings.Count(run("", "audit", "--json"), "9999-12-31T23:59:59Z"); n != 2*len(want) {
		t.Errorf("the audit trail has %d tuples", n)
	}

	run("", "tenant", "restore", archive, "--as", "copy")
	if got := strings.Fields(run("", "tuple", "read", "--tenant", "copy", "--latest")); !slices.Equal(got, want) {
		t.Errorf("the restored tenant has %d other tuples", len(got))
	}
	if run("", "schema", "read", "--tenant", "copy") != source {
		t.Error("the restored tenant has another schema")
	}
}
