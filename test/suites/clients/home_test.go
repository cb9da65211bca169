//go:build external

package clients

import (
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
)

// Each client picks a random home node. It must return to that node after a failover, so that the load is
// balanced again after a rolling restart.
func TestFailover_ReturnsToTheHomeNode(t *testing.T) {
	t.Parallel()
	c := startSingle(t, "", "--data-dir", filepath.Join(t.TempDir(), "data"))
	forEachClient(t, func(t *testing.T, name string) {
		if name == "Go" {
			return // This client uses health checks instead; see TestClient_ReturnsToAServerThatIsHealthyAgain.
		}
		s := startSession(t, c, name)
		s.reset(t)
		s.store("document:plan#viewer@user:ann")
		for command, want := range map[string]string{"check plan view ann": "allowed true", "objects ann": "plan"} {
			s.wantReturnHome(command, want)
		}
	})
}

// wantReturnHome makes a new client's node fail, hang and recover, while the client repeats a command.
func (s *session) wantReturnHome(command, want string) {
	const timeout = 120 * time.Second
	var (
		// home is the address that gets the first request.
		home                 atomic.Value
		isDown, isHanging    atomic.Bool
		toHome, toOtherNodes atomic.Int32
	)

	hangEnded, node, ctx := make(chan struct{}), s.cluster.addrs[0], s.t.Context()
	s.proxy = faultproxy.Start(s.t, node, node, node)
	s.proxy.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, "/pemba.") {
			return false
		}
		home.CompareAndSwap(nil, r.Host)
		if r.Host != home.Load() {
			toOtherNodes.Add(1)
			return false
		}

		fails := isDown.Load()
		toHome.Add(1)
		if isHanging.Load() {
			select {
			case <-hangEnded:
			case <-ctx.Done():
			}
		}
		return fails && maintenancePage(nil, w)
	})

	s.connectWith(int(timeout.Seconds()), "-")
	s.want(command, want)
	isDown.Store(true)
	s.want(command, want)

	isHanging.Store(true)
	toHome.Store(0)
	s.want("elapse 61", "ok")
	start := time.Now()
	for range 3 {
		s.want(command, want)
	}
	if took := time.Since(start); took >= timeout/2 {
		s.t.Errorf("%s: the calls took %v, want them not to wait for the node that hangs", command, took)
	}

	// The event loop of AsyncPython runs only during a command.
	harness.Eventually(s.t, "the client probes its home node", func() bool { return s.roundTrip(command) == want && toHome.Load() > 0 })
	close(hangEnded)
	for range 3 {
		s.want(command, want)
	}
	if got := toHome.Load(); got != 1 {
		s.t.Errorf("%s: the failed node got %d requests within a minute, want 1", command, got)
	}

	isDown.Store(false)
	s.want("elapse 61", "ok")
	harness.Eventually(s.t, "the client returns to its home node", func() bool {
		before := toOtherNodes.Load()
		s.want(command, want)
		return toOtherNodes.Load() == before
	})
}
