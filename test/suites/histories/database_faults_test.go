//go:build linux && external

package histories

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// A databaseCase is a test that injects one database fault step by step. It returns an error that describes
// the guarantees that the nodes have broken.
type databaseCase func(t *testing.T, s setup) error

func runCase(t *testing.T, run databaseCase) {
	t.Parallel()
	if err := run(t, setup{program: buildProgram(t, false), nodes: 2}); err != nil {
		t.Error(err)
	}
}

func TestDatabase_LostTail(t *testing.T) {
	t.Parallel()
	t.Run("restore", func(t *testing.T) { runCase(t, restoreWhilePaused((*pgtest.Backup).Restore)) })
	t.Run("new timeline", func(t *testing.T) { runCase(t, restoreWhilePaused((*pgtest.Backup).RestoreOnNewTimeline)) })
	t.Run("asynchronous standby", func(t *testing.T) { runCase(t, failOverAsynchronously) })
}

func TestDatabase_LossyFailover(t *testing.T) { runCase(t, loseRevocation) }
func TestDatabase_OldPrimary(t *testing.T)    { runCase(t, keepOldPrimary) }
func TestDatabase_CanceledWait(t *testing.T)  { runCase(t, cancelWaitAndFailOver) }
func TestDatabase_CutCommits(t *testing.T)    { runCase(t, cutCommits) }
func TestDatabase_LockedHead(t *testing.T)    { runCase(t, lockHead) }

// TestDatabaseHistory_CatchesBug turns on known bugs, and requires that the cases detect them.
func TestDatabaseHistory_CatchesBug(t *testing.T) {
	if _, length := simulation(t); length == 0 {
		t.Skip("builds the program with fault hooks; set PEMBA_SIM")
	}
	for _, b := range []struct {
		name    string
		run     databaseCase
		symptom string
	}{
		{"revisions-only", restoreWhilePaused((*pgtest.Backup).Restore), "about eve"},
		{"ignores-terms", loseRevocation, "token of a lost write"},
		{"early-ack", cancelWaitAndFailOver, "acknowledged"},
		{"ignores-warning", cancelWaitAndFailOver, "acknowledged"},
		{"stale-read", keepOldPrimary, "at latest"},
	} {
		t.Run(b.name, func(t *testing.T) {
			err := b.run(t, setup{program: buildProgram(t, true), nodes: 2, env: []string{"PEMBA_FAULT=" + b.name}})
			if err == nil || !strings.Contains(err.Error(), b.symptom) {
				t.Fatalf("got the findings %v, want one with %q", err, b.symptom)
			}
			t.Log("caught: ", err)
		})
	}
}

// lostTailTenants maps each tenant to the number of log entries that are written after the database has lost
// three. The new term adds one more entry. The database thus ends up behind the suspended node, at the same
// revision, or ahead of it.
var lostTailTenants = map[string]int{"behind": 1, "equal": 2, "ahead": 4}

func restoreWhilePaused(restore func(*pgtest.Backup, testing.TB)) databaseCase {
	return func(t *testing.T, s setup) error {
		server := pgtest.Start(t)
		newDatabaseRoute(t, server, &s)
		var backup *pgtest.Backup
		return loseTail(newDatabaseSite(t, s), func() { backup = server.Backup(t) }, func() { restore(backup, t) })
	}
}

func failOverAsynchronously(t *testing.T, s setup) error {
	group := pgtest.StartGroup(t, pgtest.GroupConfig{Standbys: 1, Asynchronous: true})
	route := newDatabaseRoute(t, group.Primary, &s)
	mark := func() {
		group.Attach(t)
		group.Detach(t)
	}
	return loseTail(newDatabaseSite(t, s), mark, func() {
		group.Failover(t).Kill(t)
		route.redirect(group.Primary)
	})
}

// loseTail tests a database that loses its newest log entries. It calls mark, writes some entries, suspends
// the first node, and calls lose, which must discard everything written since mark. It then starts the second
// node, which reuses the lost revision numbers.
func loseTail(s *databaseSite, mark, lose func()) (findings error) {
	for tenant := range lostTailTenants {
		harness.NoError(s.t, s.createTenant(0, tenant))
		s.write(0, newWrite(tenant, touch(viewer("eve")), touch(viewer("bob"))))
	}
	harness.NoError(s.t, s.nodes[1].kill())
	mark()
	lostTokens := map[string]string{}
	for tenant := range lostTailTenants {
		lostTokens[tenant] = s.write(0, newWrite(tenant, remove(viewer("bob"))))
		s.write(0, newWrite(tenant, touch(viewer("mallory"))))
		s.write(0, newWrite(tenant, touch(viewer("trent"))))
	}
	resume := s.suspend(0)
	lose()
	harness.NoError(s.t, s.start(s.nodes[1]))
	for tenant, entries := range lostTailTenants {
		s.write(1, newWrite(tenant, remove(viewer("eve"))))
		for i := range entries - 1 {
			s.write(1, newWrite(tenant, touch(viewer(fmt.Sprint("user", i)))))
		}
	}
	resume()

	for tenant, token := range lostTokens {
		findings = errors.Join(findings, s.requireViewer(tenant, "eve", false), s.requireViewer(tenant, "mallory", false))
		// The first node has noticed the loss. From now on, no node may treat the lost revocation as part of
		// the log.
		for node := range s.nodes {
			s.write(node, newWrite(tenant, touch(viewer(fmt.Sprint("later", node)))))
			allowed, err := s.tryCheck(harness.Context(s.t), node, tenant, "bob", consistency(atLeast, token))
			if err == nil {
				findings = errors.Join(findings, fmt.Errorf("node %d, token of a lost write in %s: got the answer %v, want an error", node+1, tenant, allowed))
			}
		}
	}
	return findings
}

// loseRevocation tests a failover that loses a revocation, while the only node that had the tenant in memory
// is lost too. The other node is suspended during the failover, so it knows nothing about the loss when it
// serves the next check.
func loseRevocation(t *testing.T, config setup) (findings error) {
	group := pgtest.StartGroup(t, pgtest.GroupConfig{Standbys: 1, Asynchronous: true})
	route := newDatabaseRoute(t, group.Primary, &config)
	s := newDatabaseSite(t, config, "shop")
	kept := s.write(0, newWrite("shop", touch(viewer("eve"))))
	group.Attach(t)
	group.Detach(t)
	lost := s.write(0, newWrite("shop", remove(viewer("eve"))))
	harness.NoError(t, s.nodes[0].kill())
	resume := s.suspend(1)
	group.Failover(t).Kill(t)
	route.redirect(group.Primary)
	harness.NoError(t, s.start(s.nodes[0]))

	checkOn := func(node int, mode level, token string) (err error) {
		s.isViewer(node, "shop", "eve")
		_, err = s.tryCheck(harness.Context(t), node, "shop", "eve", consistency(mode, token))
		return err
	}
	verify := func(node int, when string) {
		for _, mode := range []level{atLeast, exactly} {
			if err := checkOn(node, mode, lost); status.Code(err) != codes.InvalidArgument {
				findings = errors.Join(findings, fmt.Errorf("token of a lost write, %s: got %v, want a refusal", when, status.Convert(err)))
			}
			if err := checkOn(node, mode, kept); err != nil {
				findings = errors.Join(findings, fmt.Errorf("token of a surviving write, %s: %w", when, err))
			}
		}
	}
	verify(0, "before any write")
	s.write(0, newWrite("shop", touch(viewer("ann"))))
	verify(0, "after a write")
	resume()
	verify(1, "on the other node")
	return findings
}

// keepOldPrimary replaces the primary while the first node still reaches it. Each node's URL lists all servers.
func keepOldPrimary(t *testing.T, config setup) (findings error) {
	group := pgtest.StartGroup(t, pgtest.GroupConfig{})
	db := group.Primary.NewDatabase(t)
	// Only the second node is cut off from the old primary.
	addrs := group.Addrs()
	proxy := pgtest.NewProxy(t, addrs[0])
	config.databases = []string{db.At(addrs...).OwnerURL, db.At(proxy.Addr(), addrs[1], addrs[2]).OwnerURL}
	config.flags = []string{"--max-staleness", "2s"}
	s := newDatabaseSite(t, config)

	for _, tenant := range []string{"loaded", "unloaded"} {
		harness.NoError(t, s.createTenant(1, tenant))
		s.write(1, newWrite(tenant, touch(viewer("eve"))))
	}
	harness.NoError(t, s.requireViewer("loaded", "eve", true))

	old := group.Failover(t)
	proxy.Redirect(group.Primary.Addr())
	proxy.Cut()
	for _, tenant := range []string{"loaded", "unloaded"} {
		s.write(1, newWrite(tenant, remove(viewer("eve"))))
	}

	// The old primary's commits wait forever, or seem to succeed if somebody cancels them.
	for _, tenant := range []string{"loaded", "unloaded"} {
		result := make(chan error, 1)
		ctx := harness.Within(t, rejectionTime)
		go func() {
			allowed, _ := s.tryCheck(ctx, 0, tenant, "eve", consistency(latest, "")) // An error is acceptable.
			if allowed {
				result <- fmt.Errorf("the node at the old primary allows a revoked user of the %s tenant at latest", tenant)
				return
			}
			result <- nil
		}()
		findings = errors.Join(findings, cancelWaits(t, old, result))
	}

	writeErr := cancelWaits(t, old, s.startWrite(harness.Within(t, rejectionTime), 0, newWrite("loaded", touch(viewer("ann")))))
	if findings != nil {
		return findings
	}

	for _, tenant := range []string{"loaded", "unloaded"} {
		harness.Eventually(t, "the node at the old primary stops allowing a revoked user at any", func() bool {
			old.CancelWaits(t)
			// An error is acceptable.
			allowed, _ := s.tryCheck(harness.Within(t, rejectionTime), 0, tenant, "eve", consistency(anyLevel, ""))
			return !allowed
		})
	}

	old.Kill(t)
	if writeErr == nil {
		findings = s.requireViewer("loaded", "ann", true)
	}
	return errors.Join(findings, s.requireViewer("loaded", "eve", false), s.requireViewer("unloaded", "eve", false))
}

// cancelWaitAndFailOver makes a write visible on the primary alone, and then loses it in a failover.
func cancelWaitAndFailOver(t *testing.T, config setup) (findings error) {
	group := pgtest.StartGroup(t, pgtest.GroupConfig{})
	route := newDatabaseRoute(t, group.Primary, &config)
	s := newDatabaseSite(t, config, "shop")
	harness.NoError(t, s.requireViewer("shop", "eve", false))

	group.Detach(t)
	request := newWrite("shop", create(viewer("eve")))
	// The retries find the log entry of the first attempt, both on the same node and on another node.
	for _, node := range []int{0, 0, 1} {
		if cancelWaits(t, group.Primary, s.startWrite(harness.Within(t, rejectionTime), node, request)) == nil {
			return fmt.Errorf("node %d has acknowledged a write that no standby has", node+1)
		}
	}
	for node := range s.nodes {
		// An error is acceptable.
		allowed, _ := s.tryCheck(harness.Within(t, rejectionTime), node, "shop", "eve", consistency(anyLevel, ""))
		if allowed {
			findings = errors.Join(findings, fmt.Errorf("node %d shows a write that no standby has", node+1))
		}
	}

	group.Failover(t).Kill(t)
	route.redirect(group.Primary)
	// The request creates its tuple, so it would fail if it took effect twice.
	s.write(1, request)
	s.write(0, request)
	return errors.Join(findings, s.requireViewer("shop", "eve", true))
}

// cutCommits ends a connection at each point of a commit. The write must take effect exactly once.
func cutCommits(t *testing.T, config setup) (findings error) {
	route := newDatabaseRoute(t, pgtest.Shared(t), &config)
	s := newDatabaseSite(t, config, "shop")
	for _, c := range []struct {
		user string
		// cut runs when the commit has been sent. finish runs after the write has been retried and then
		// undone.
		cut, finish func(*pgtest.Request)
	}{
		{"lost-request", (*pgtest.Request).Disconnect, func(*pgtest.Request) {}},
		{"lost-answer", loseResponse, func(*pgtest.Request) {}},
		{"late-commit", (*pgtest.Request).Disconnect, (*pgtest.Request).Deliver},
		{"silent-connection", func(*pgtest.Request) {}, loseResponse},
	} {
		request := newWrite("shop", create(viewer(c.user)))
		caught := route.proxies[0].Intercept(t.Context(), c.user)
		ctx, cancel := context.WithCancel(t.Context())
		first := s.startWrite(ctx, 0, request)
		var held *pgtest.Request
		select {
		case held = <-caught:
		case err := <-first:
			t.Fatalf("%s: got the result %v, want the write to wait for its commit", c.user, err)
		}
		c.cut(held)
		s.write(1, request)
		s.write(1, newWrite("shop", remove(viewer(c.user))))
		c.finish(held)
		s.write(0, request)
		cancel()
		if why := unexpectedError(<-first); why != "" {
			findings = errors.Join(findings, fmt.Errorf("%s: got %s, want success or an unknown outcome", c.user, why))
		}
		findings = errors.Join(findings, s.requireViewer("shop", c.user, false))
	}
	return findings
}

func loseResponse(r *pgtest.Request) {
	r.Deliver()
	r.Disconnect()
}

// lockHead holds the database lock on one tenant's log head. Only that tenant's writes may be blocked by it.
func lockHead(t *testing.T, config setup) (findings error) {
	route := newDatabaseRoute(t, pgtest.Shared(t), &config)
	s := newDatabaseSite(t, config, "a", "locked", "z")
	tx, err := pgtest.Connect(t, route.db.OwnerURL).Begin(t.Context())
	harness.NoError(t, err)
	locked, err := tx.Exec(t.Context(), "SELECT FROM pemba_log.heads WHERE tenant = 'locked' FOR UPDATE")
	if err != nil || locked.RowsAffected() != 1 {
		t.Fatalf("lock the head: got %v, %v, want one row", locked, err)
	}
	request := newWrite("locked", create(viewer("ann")))
	waiting := []<-chan error{s.startWrite(t.Context(), 0, request), s.startWrite(t.Context(), 1, request)}
	for i := range 20 {
		for _, tenant := range []string{"a", "z"} {
			user := fmt.Sprint("user", i)
			s.write(i%2, newWrite(tenant, touch(viewer(user))))
			findings = errors.Join(findings, s.requireViewer(tenant, user, true))
		}
	}
	harness.NoError(t, s.createTenant(0, "new"))
	findings = errors.Join(findings, s.requireViewer("locked", "ann", false))

	harness.NoError(t, tx.Rollback(t.Context()))
	for _, result := range waiting {
		if why := unexpectedError(<-result); why != "" {
			findings = errors.Join(findings, fmt.Errorf("the waiting write: got %s, want success or a temporary error", why))
		}
	}
	s.write(0, request)
	return errors.Join(findings, s.requireViewer("locked", "ann", true))
}
