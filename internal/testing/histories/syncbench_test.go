//go:build linux && external

package histories

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/testing/harness"
	"github.com/pemba-authz/pemba/internal/testing/pgtest"
)

const membersQuery = "SELECT m.team_id AS object, m.user_id AS subject FROM memberships m JOIN users u ON u.id = m.user_id WHERE NOT u.disabled"

// newMembersSite returns a site with one node, 10,000 users, and teams of 100 members. Commits wait for the disk.
func newMembersSite(b *testing.B, memberships int) *syncSite {
	program, err := builds.build(false)
	harness.NoError(b, err)
	return newSyncSite(b, syncSetup{
		setup:    setup{program: program, nodes: 1},
		postgres: pgtest.Start(b, "fsync=on", "shared_buffers=128MB"),
		schema:   "definition user {}\ndefinition team { relation member: user }",
		file: `{name: bench, relations: {"team#member@user": {query: "` + membersQuery + `",
  tables: {memberships: {object: team_id}, users: {subject: id}}}}}`,
		tables: fmt.Sprintf(`
			CREATE TABLE users AS SELECT generate_series(0, 9999) AS id, false AS disabled;
			CREATE TABLE memberships AS SELECT i / 100 AS team_id, i * 97 %% 10000 AS user_id FROM generate_series(0, %d) i;
			ALTER TABLE users ADD PRIMARY KEY (id);
			ALTER TABLE memberships ADD PRIMARY KEY (team_id, user_id);
			CREATE INDEX ON memberships (user_id);
			ANALYZE users, memberships`, memberships-1),
	})
}

// visibilityTimer starts a follower. It returns a function that commits a statement, and measures the time
// from the end of the commit until a watch has delivered the given number of changes.
func (s *syncSite) visibilityTimer() func(statement string, changes int) time.Duration {
	s.addFollower(s.cluster.addresses(), s.db.FollowerURL)
	s.awaitToken()
	_, now, err := s.client.ListSyncs(s.t.Context(), "")
	harness.NoError(s.t, err)
	next, stop := iter.Pull2(s.client.Watch(harness.Context(s.t), pemba.WatchRequest{From: now}))
	s.t.Cleanup(stop)
	conn := pgtest.Connect(s.t, s.db.AppURL)
	return func(statement string, changes int) time.Duration {
		_, err := conn.Exec(s.t.Context(), statement)
		harness.NoError(s.t, err)
		committed := time.Now()
		for changes > 0 {
			revision, err, ok := next()
			if err != nil || !ok {
				s.t.Fatalf("the watch has ended: %v", err)
			}
			changes -= len(revision.Changes)
		}
		return time.Since(committed)
	}
}

func reportQuantile(b *testing.B, times []time.Duration, quantile float64, unit string) {
	slices.Sort(times)
	b.ReportMetric(times[int(quantile*float64(len(times)))].Seconds()*1000, unit)
	b.ReportMetric(0, "ns/op")
}

// BenchmarkSync_CommitToVisible inserts single rows, while the follower is idle. Use -benchtime 500x.
func BenchmarkSync_CommitToVisible(b *testing.B) {
	measure := newMembersSite(b, 100_000).visibilityTimer()
	var times []time.Duration
	for b.Loop() {
		// A random pause keeps the commits independent of the follower's polling.
		pause(b.Context(), 10*time.Millisecond+rand.N(20*time.Millisecond))
		times = append(times, measure(fmt.Sprintf("INSERT INTO memberships VALUES (%d, 1)", 1_000_000+len(times)), 1))
	}
	reportQuantile(b, times, 0.5, "p50-ms")
	reportQuantile(b, times, 0.99, "p99-ms")
}

// BenchmarkSync_9000Rows inserts rows with 9,000 different keys in one transaction. Use -benchtime 5x.
func BenchmarkSync_9000Rows(b *testing.B) {
	measure := newMembersSite(b, 100_000).visibilityTimer()
	var times []time.Duration
	for b.Loop() {
		first := 1_000_000 + 9000*len(times)
		times = append(times, measure(fmt.Sprintf("INSERT INTO memberships SELECT %d + i, i FROM generate_series(0, 8999) i", first), 9000))
	}
	reportQuantile(b, times, 0.5, "p50-ms")
}

// BenchmarkSync_Diff compares 1,000,000 equal tuples. The baseline is to read both sides without comparing
// them: the query, and then "pemba tuple export". Use -benchtime 3x.
func BenchmarkSync_Diff(b *testing.B) {
	s := newMembersSite(b, 1_000_000)
	timeOf := func(cmd *exec.Cmd) time.Duration {
		var stderr strings.Builder
		cmd.Stderr = &stderr
		began := time.Now()
		if err := cmd.Run(); err != nil {
			b.Fatalf("%v: %v\n%s", cmd, err, &stderr)
		}
		return time.Since(began)
	}
	timeOf(s.command("sync", "run", s.file, "--yes"))
	conn := pgtest.Connect(b, s.db.FollowerURL)
	var baseline, diff time.Duration
	var peakKiB int64
	for b.Loop() {
		began := time.Now()
		_, err := conn.Exec(b.Context(), membersQuery)
		harness.NoError(b, err)
		baseline += time.Since(began)
		baseline += timeOf(s.command("tuple", "export"))
		cmd := s.command("sync", "diff", s.file)
		diff += timeOf(cmd)
		// On Linux, the usage always has this type.
		peakKiB = max(peakKiB, int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(diff.Seconds()/float64(b.N), "diff-s")
	b.ReportMetric(diff.Seconds()/baseline.Seconds(), "diff/baseline")
	b.ReportMetric(float64(peakKiB)/1024, "peak-MiB")
}
