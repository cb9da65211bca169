package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

const migrationSchema = `use expiration

// Comments move, too.
caveat below(n int, limit int) { n < limit }
definition user {}
definition group { relation member: user }
definition doc {
  relation viewer: user | user:* | group#member | user with below | user with expiration
}
`

// A migrationPair holds the source and the target server of a migration. A second pemba plays the part of the
// source.
type migrationPair struct {
	t              *testing.T
	source, target string // addresses

	// onRead, if it is not nil, is called with the number of bytes that a connection to the source has read.
	onRead func(total int)
	// Incrementing cuts breaks the open connections to the source.
	cuts atomic.Int64
}

func newMigrationPair(t *testing.T, tuples int) *migrationPair {
	t.Parallel()
	m := &migrationPair{t: t}
	for _, addr := range []*string{&m.source, &m.target} {
		s, err := server.Open(t.Context(), server.Config{DataDir: filepath.Join(t.TempDir(), "data"), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		*addr = s.Addr()
	}
	m.run(m.source, migrationSchema, "schema", "write", "-")
	lines := []string{
		"doc:a#viewer@user:*", "doc:a#viewer@group:g#member", `doc:a#viewer@user:ida[below:{"limit":10}]`, "doc:a#viewer@user:kim[below]",
		"doc:a#viewer@user:zoe[expiration:9999-12-31T23:59:59Z]", "doc:a#viewer@user:old[expiration:2001-01-01T00:00:00Z]",
	}
	for i := range tuples {
		lines = append(lines, fmt.Sprintf("doc:%0200d#viewer@user:ann", i))
	}
	m.run(m.source, strings.Join(lines, "\n")+"\n", "import", "-")
	return m
}

// run runs a command that must succeed, and returns its output.
func (m *migrationPair) run(addr, stdin string, args ...string) string {
	m.t.Helper()
	status, out, stderr := pemba(stdin, append(args, "--addr", addr, "--timeout", "1m")...)
	if status != cli.ExitOK {
		m.t.Errorf("%v: status %d, %s", args, status, stderr)
	}
	return out
}

func (m *migrationPair) checkEqual() {
	m.t.Helper()
	content := func(addr string) []string {
		lines := strings.Split(m.run(addr, "", "tuple", "read", "--latest"), "\n")
		return append(slices.Sorted(slices.Values(lines)), m.run(addr, "", "schema", "read", "--latest"))
	}
	if diff := cmp.Diff(content(m.source), content(m.target)); diff != "" {
		m.t.Errorf("-source +target: %.2000s", diff)
	}
}

// A sourceConn is a connection to the source that a test can break.
type sourceConn struct {
	net.Conn
	pair  *migrationPair
	cuts  int64
	total int
}

func (c *sourceConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.total += n
	if c.pair.onRead != nil {
		c.pair.onRead(c.total)
	}
	if c.pair.cuts.Load() != c.cuts {
		return 0, syscall.ECONNRESET
	}
	return n, err
}

// A migrationRun is a running "pemba migrate spicedb".
type migrationRun struct {
	// following is closed when the command begins to follow changes, or when it ends.
	following chan struct{}
	begin     sync.Once
	status    chan int

	mu     sync.Mutex
	stderr bytes.Buffer // guarded by mu
}

func (r *migrationRun) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if bytes.HasPrefix(b, []byte("following")) {
		r.begin.Do(func() { close(r.following) })
	}
	return r.stderr.Write(b)
}

// interruptible returns a context, and a function that ends it as SIGINT does.
func interruptible(t *testing.T) (ctx context.Context, interrupt func()) {
	ctx, cancel := context.WithCancelCause(t.Context())
	return ctx, func() { cancel(signalError{syscall.SIGINT}) }
}

func (m *migrationPair) start(ctx context.Context, args ...string) *migrationRun {
	r := &migrationRun{following: make(chan struct{}), status: make(chan int, 1)}
	env := &cli.Env{IO: &cli.IO{Out: &bytes.Buffer{}, Err: r}, Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil || addr != m.source {
			return conn, err
		}
		return &sourceConn{Conn: conn, pair: m, cuts: m.cuts.Load()}, nil
	}}
	go func() {
		r.status <- execute(ctx, env, append([]string{"migrate", "spicedb", m.source, "--addr", m.target}, args...))
		r.begin.Do(func() { close(r.following) })
	}()
	return r
}

// expect waits for the command to end, and checks its exit status and its messages.
func (r *migrationRun) expect(t *testing.T, status int, said ...string) {
	t.Helper()
	got := <-r.status
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, text := range said {
		if got != status || !strings.Contains(r.stderr.String(), text) {
			t.Fatalf("status %d, want %d and %q: %s", got, status, text, &r.stderr)
		}
	}
}

func TestMigration_IsInterruptedWhileTuplesChange(t *testing.T) {
	// cutAt is about half of the size of the export.
	const tuples, cutAt = 6000, 700 << 10
	m := newMigrationPair(t, tuples)
	first, interrupt := interruptible(t)
	var cut sync.Once
	m.onRead = func(total int) {
		if total > cutAt && first.Err() == nil {
			interrupt()
			m.cuts.Add(1)
		}
	}
	m.start(first, "--timeout", "1m").expect(t, cli.ExitSignals+int(syscall.SIGINT), "rerun the command")
	status, _, stderr := pemba("", "check", "doc:a", "viewer", "user:ann", "--addr", m.target)
	if status != cli.ExitError || !strings.Contains(stderr, "no schema") {
		t.Errorf("half a copy answers: status %d, %s", status, stderr)
	}

	m = &migrationPair{t: t, source: m.source, target: m.target}
	round := 0
	change := func() {
		round++
		m.run(m.source, "", "tuple", "delete", fmt.Sprintf("doc:%0200d#viewer@user:ann", tuples-round), fmt.Sprintf("group:g#member@user:%d", round-1))
		m.run(m.source, "", "tuple", "write", fmt.Sprintf("group:g#member@user:%d", round), fmt.Sprintf(`doc:a#viewer@user:ida[below:{"limit":%d}]`, round))
	}
	m.onRead = func(total int) {
		if total > cutAt {
			cut.Do(func() { change(); m.cuts.Add(1) })
		}
	}
	second, interrupt := interruptible(t)
	r := m.start(second, "--follow", "--timeout", "1m")
	<-r.following
	cut.Do(func() { t.Error("the export was not cut") })
	for i := range 12 {
		change()
		if i%4 == 0 {
			m.cuts.Add(1)
		}
	}
	m.run(m.source, migrationSchema+"// Not a change.\n", "schema", "write", "-")
	m.run(m.source, migrationSchema, "schema", "write", "-")
	// This change is too large for the command to copy in one write.
	m.run(m.source, "", "tuple", "delete", "--filter", "doc@user:ann", "--allow-broad-filter", "--limit", "4000")
	interrupt()
	r.expect(t, cli.ExitOK, "copied the schema and 6005 tuples", "equals the source")
	m.checkEqual()
	m.start(t.Context(), "--timeout", "1m").expect(t, cli.ExitOK, "equals the source")
}

func TestMigration_ResumesAfterASchemaChange(t *testing.T) {
	m := newMigrationPair(t, 0)
	r := m.start(t.Context(), "--follow", "--timeout", "1m")
	<-r.following
	m.run(m.source, migrationSchema+"definition other {}\n", "schema", "write", "-")
	r.expect(t, cli.ExitError, "the schema of the source has changed", "rerun the command")
	// The old schema rejects one of the tuples, and the new schema another.
	m.run(m.source, "", "tuple", "delete", "doc:a#viewer@user:*")
	m.run(m.source, strings.Replace(migrationSchema, "user:*", "group", 1), "schema", "write", "-",
		"--allow", "wider=doc#viewer,narrower=doc#viewer,removed=other")
	m.run(m.source, "", "tuple", "write", "doc:a#viewer@group:g", `doc:a#viewer@user:ida[below:{"limit":11}]`)
	m.start(t.Context(), "--timeout", "1m").expect(t, cli.ExitOK, "3 tuples differed", "equals the source: 5 tuples")
	m.checkEqual()
}

func TestMigration_StopsForALaterRunAndForOtherWriters(t *testing.T) {
	m := newMigrationPair(t, 0)
	first := m.start(t.Context(), "--follow", "--timeout", "1m")
	<-first.following
	second := m.start(t.Context(), "--follow", "--timeout", "1m")
	first.expect(t, cli.ExitError, "taken over by another run")
	<-second.following
	m.run(m.target, "", "tuple", "delete", "doc:a#viewer@user:ida")
	m.run(m.source, "", "tuple", "write", `doc:a#viewer@user:ida[below:{"limit":11}]`)
	second.expect(t, cli.ExitError, "could undo revocations")
	m.start(t.Context(), "--timeout", "1m").expect(t, cli.ExitError, "could undo revocations")
	if got := m.run(m.target, "", "tuple", "read", "--latest"); strings.Contains(got, "ida") {
		t.Errorf("got %s, want ida to stay revoked", got)
	}
}

func TestMigration_ListsWildcardsThatAlsoMatchUsersetsInSpiceDB(t *testing.T) {
	m := newMigrationPair(t, 0)
	m.run(m.source, migrationSchema+`definition bot { relation owner: user }
		definition page {
			relation viewer: bot:* | group | group:*
			relation banned: bot:* | user:*
			permission view = viewer - banned
		}`, "schema", "write", "-")
	m.run(m.source, "", "tuple", "write", "page:a#viewer@bot:*", "page:a#viewer@group:g", "page:a#banned@user:*")
	m.start(t.Context(), "--timeout", "1m").expect(t, cli.ExitOK, "equals the source")
	m.run(m.source, "", "tuple", "write", "page:a#viewer@group:*", "page:a#banned@bot:*")
	m.start(t.Context(), "--timeout", "1m").expect(t, cli.ExitNo, "page:a#viewer@group:*", "may lose access", "page:a#banned@bot:*", "may escape this ban")
	m.checkEqual()
}
