//go:build linux && external

package histories

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

// A syncSite is a cluster, a database and the followers between them, all as real processes.
type syncSite struct {
	t        testing.TB
	cluster  *cluster
	postgres *pgtest.Server
	db       *pgtest.Database
	// file is the path of the sync file.
	file      string
	followers []*syncFollower
	// client uses all nodes, and nodeClients[i] only node i.
	client      *pemba.Client
	nodeClients []*pemba.Client
	// beginning is the token of the schema's write.
	beginning string
}

// A syncSetup describes a syncSite.
type syncSetup struct {
	setup
	postgres *pgtest.Server
	// tables is the SQL that creates the tables, schema is the pemba schema, and file is the content of the
	// sync file. The sync is named "test".
	tables, schema, file string
}

// A syncFollower is a process of "pemba sync follow".
type syncFollower struct {
	node
	adminAddr string
	args      []string
}

// newSyncSite starts a site without followers, and installs the triggers. All of it ends with the test.
func newSyncSite(t testing.TB, config syncSetup) *syncSite {
	t.Helper()
	s := &syncSite{t: t, postgres: config.postgres, file: filepath.Join(t.TempDir(), "sync.yaml")}
	var err error
	s.cluster, err = launch(t.Context(), t.TempDir(), config.setup)
	harness.NoError(t, err)
	t.Cleanup(s.cluster.close)
	s.client = s.dial(pemba.Config{Addrs: strings.Split(s.cluster.addresses(), ","), Timeout: nodeTimeout})
	for _, n := range s.cluster.nodes {
		s.nodeClients = append(s.nodeClients, s.dial(pemba.Config{Addrs: []string{n.grpc}, Timeout: time.Second, FailFast: true}))
	}
	harness.NoError(t, retryUntil(harness.Within(t, nodeTimeout), func() error {
		written, err := s.client.WriteSchema(t.Context(), pemba.WriteSchemaRequest{Schema: config.schema})
		s.beginning = written.ConsistencyToken
		return err
	}))
	s.db = s.postgres.NewDatabase(t)
	s.db.Exec(t, config.tables)
	s.db.Exec(t, s.installSQL(config.file))
	return s
}

// installSQL replaces the sync file, and returns the statement that installs it.
func (s *syncSite) installSQL(text string) string {
	harness.NoError(s.t, os.WriteFile(s.file, []byte(text), 0o600))
	sql, err := exec.Command(s.cluster.program.path, "sync", "sql", s.file, "--role", s.db.FollowerRole).Output()
	harness.NoError(s.t, err)
	return string(sql)
}

func (s *syncSite) dial(config pemba.Config) *pemba.Client {
	c, err := pemba.Dial(config)
	harness.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// command returns a command of pemba that uses the site's cluster and database.
func (s *syncSite) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), s.cluster.program.path, args...)
	cmd.Env = append(os.Environ(), "PEMBA_ADDR="+s.cluster.addresses(), "PEMBA_SOURCE_DATABASE_URL="+s.db.FollowerURL)
	return cmd
}

// addFollower starts a follower that reaches the cluster at addresses. A test that fails shows its log.
func (s *syncSite) addFollower(addresses, databaseURL string, flags ...string) *syncFollower {
	f := &syncFollower{adminAddr: freeport.Addr()}
	f.id = fmt.Sprint("follower", len(s.followers)+1)
	f.dir = s.t.TempDir()
	f.sandbox = s.cluster.net.sandboxes[0]
	f.env = append([]string{"PEMBA_SOURCE_DATABASE_URL=" + databaseURL}, s.cluster.env...)
	f.args = append([]string{"sync", "follow", "test", "--addr", addresses, "--admin-addr", f.adminAddr}, flags...)
	s.followers = append(s.followers, f)
	s.start(f)
	s.t.Cleanup(func() {
		if why := f.unexpectedExit(); why != "" {
			s.t.Error(why)
		}
		s.kill(&f.node)
		if s.t.Failed() {
			s.t.Logf("--- %s\n%s", f.name(), f.tail(40))
		}
	})
	return f
}

func (s *syncSite) start(f *syncFollower) {
	harness.NoError(s.t, f.start(s.cluster.program.path, f.args, f.env))
}

// kill ends a process if it runs.
func (s *syncSite) kill(n *node) {
	if n.current() != nil {
		harness.NoError(s.t, n.kill())
	}
}

// suspend suspends a process, and returns a function that resumes it.
func (s *syncSite) suspend(n *node) (resume func()) {
	harness.NoError(s.t, n.signal(syscall.SIGSTOP, false))
	return func() { harness.NoError(s.t, n.signal(syscall.SIGCONT, false)) }
}

// metrics returns the follower's metrics as text, or "" if it does not respond.
func (f *syncFollower) metrics() string {
	response, err := (&http.Client{Timeout: 5 * time.Second}).Get("http://" + f.adminAddr + "/metrics")
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

var isLeading = regexp.MustCompile(`(?m)^pemba_sync_follower_state\{.*state="leading".*\} 1$`)

// activeFollower waits until a follower reports that it is the active one, and returns it.
func (s *syncSite) activeFollower() (active *syncFollower) {
	harness.Eventually(s.t, "an active follower", func() bool {
		for _, f := range s.followers {
			if f.isRunning() && isLeading.MatchString(f.metrics()) {
				active = f
			}
		}
		return active != nil
	})
	return active
}

// leader waits until the cluster has a leader, and returns it.
func (s *syncSite) leader() (leader *node) {
	harness.Eventually(s.t, "a leader", func() bool {
		leader = s.cluster.leader(s.t.Context())
		return leader != nil
	})
	return leader
}

// commit commits statements as worker 0, while nothing else changes the database.
func (s *syncSite) commit(statements ...string) {
	s.t.Helper()
	w := &syncWorker{site: s}
	defer w.close()
	// A TRUNCATE fails if a follower holds its lock for too long.
	harness.NoError(s.t, retryUntil(harness.Within(s.t, nodeTimeout), func() error {
		_, err := w.commit(s.t.Context(), statements...)
		return err
	}))
}

// awaitToken waits until pemba has all committed changes, and returns their token.
func (s *syncSite) awaitToken() string {
	s.t.Helper()
	w := &syncWorker{site: s}
	defer w.close()
	token, err := w.token(harness.Within(s.t, nodeTimeout))
	harness.NoError(s.t, err)
	return token
}

// A syncFault injects a fault, and returns the function that ends it.
type syncFault struct {
	name   string
	inject func(*syncSite) (heal func())
}

// syncFaults lists the faults, grouped by the component that they affect. Faults from different groups can
// overlap, and are injected in the order of the groups.
var syncFaults = [][]syncFault{
	{
		{"kill the active follower", func(s *syncSite) func() {
			f := s.activeFollower()
			s.kill(&f.node)
			return func() { s.start(f) }
		}},
		{"suspend the active follower", func(s *syncSite) func() { return s.suspend(&s.activeFollower().node) }},
	},
	{
		{"kill the leader", func(s *syncSite) func() {
			n := s.leader()
			s.kill(n)
			return func() { harness.NoError(s.t, s.cluster.start(n)) }
		}},
		{"suspend the leader", func(s *syncSite) func() { return s.suspend(s.leader()) }},
	},
	{
		{"kill the database", func(s *syncSite) func() {
			s.postgres.Kill(s.t)
			return func() { s.postgres.Restart(s.t) }
		}},
		{"suspend the database", func(s *syncSite) func() {
			s.postgres.Pause(s.t)
			return func() { s.postgres.Resume(s.t) }
		}},
	},
}

// revisions stops the followers. It then calls visit with the complete set of tuples at each revision that
// changed a tuple, and returns the first error from visit.
func (s *syncSite) revisions(ctx context.Context, visit func(tupleSet) error) error {
	for _, f := range s.followers {
		if why := f.unexpectedExit(); why != "" {
			s.t.Error(why)
		}
		s.kill(&f.node)
	}
	end := harness.Tuple(s.t, "test:1#end@user:1")
	_, err := s.client.Write(ctx, pemba.WriteRequest{Touch: []tuple.Tuple{end}})
	harness.NoError(s.t, err)
	tuples := tupleSet{}
	for revision, err := range s.client.Watch(ctx, pemba.WatchRequest{StartToken: s.beginning}) {
		harness.NoError(s.t, err)
		for _, change := range revision.Changes {
			switch {
			case change.Tuple.Key() == end.Key():
				return nil
			case change.Deleted:
				delete(tuples, change.Tuple.Key())
			default:
				tuples[change.Tuple.Key()] = true
			}
		}
		if len(revision.Changes) == 0 {
			continue
		}
		if err := visit(tuples); err != nil {
			return fmt.Errorf("revision %s: %w", revision.ConsistencyToken, err)
		}
	}
	s.t.Fatalf("the watch has ended before the last revision: %v", ctx.Err())
	return nil
}
