package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// threeProcesses is a cluster of real processes.
type threeProcesses struct {
	t          *testing.T
	dir        string
	addr, raft [3]string
	nodes      [3]*process.Node
}

func (p *threeProcesses) start(i int) {
	id := fmt.Sprint("n", i)
	p.nodes[i] = process.StartNode(p.t, exec.Command("pemba", "serve", "--node-id", id, "--data-dir", filepath.Join(p.dir, id),
		"--listen", p.addr[i], "--raft-addr", p.raft[i], "--join", strings.Join(p.addr[:], ","), "--bootstrap-expect", "3"))
}

// Each node is killed once, which includes the leader. Several writers and a reader of changes use all nodes.
// Status 200 must mean that a write took effect. Any other status except 409 must mean that it did not.
func TestOpenFGAStore_ChangesSurviveKills(t *testing.T) {
	if testing.Short() {
		t.Skip("starts and kills real processes")
	}
	t.Parallel()
	seed, length := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)

	c := &threeProcesses{t: t, dir: t.TempDir()}
	for i := range 3 {
		c.addr[i], c.raft[i] = freeport.Addr(), freeport.Addr()
	}
	for i := range 3 {
		c.start(i)
	}
	for i := range 3 {
		c.nodes[i].AwaitReady()
	}

	s := fgaStore{t: t, addr: c.addr[0]}
	untilOK(t, func() error { return s.create("shop") })
	untilOK(t, func() error {
		_, err := s.at(c.addr[1]).try("POST", "/authorization-models", newerModel, nil)
		return err
	})

	var (
		workers sync.WaitGroup
		stop    atomic.Bool
		// outcomes maps "+OBJECT" and "-OBJECT" to the HTTP status of that write.
		outcomes     sync.Map
		acknowledged = make(chan struct{})
		seen         []string
		token        string
	)
	defer workers.Wait()
	defer stop.Store(true)

	for w := range 4 {
		workers.Go(func() {
			for n := 0; !stop.Load(); n++ {
				object := fmt.Sprintf("doc:%d-%d", w, n)
				for i, change := range [][2]string{{"writes", "+"}, {"deletes", "-"}}[:1+n%2] {
					status, _ := s.at(c.addr[(n+i)%3]).try("POST", "/write", writeJSON(change[0], "", object+" viewer user:ann"), nil)
					outcomes.Store(change[1]+object, status)
					if status != http.StatusOK {
						break
					}
					select {
					case acknowledged <- struct{}{}:
					case <-time.After(20 * time.Millisecond):
						// Nobody receives while a node starts, so this slows the writers down.
					}
				}
			}
		})
	}

	workers.Go(func() {
		for n := 0; !stop.Load(); n++ {
			var page []string
			page, token, _ = s.at(c.addr[n%3]).nextChanges(token)
			if len(page) == 0 {
				<-time.After(10 * time.Millisecond)
			}
			seen = append(seen, page...)
		}
	})

	random := rand.New(rand.NewPCG(seed, 0))
	awaitWrites := func() {
		for n, limit := 20+random.IntN(40), harness.Context(t); n > 0; n-- {
			select {
			case <-acknowledged:
			case <-limit.Done():
				t.Fatal("no write succeeds")
			}
		}
	}

	for round, end := 0, time.Now().Add(length); round < 3 || time.Now().Before(end); round++ {
		awaitWrites()
		c.nodes[round%3].Kill()
		awaitWrites()
		c.start(round % 3)
		c.nodes[round%3].AwaitReady()
	}

	stop.Store(true)
	workers.Wait()
	for more := true; more; {
		untilOK(t, func() (err error) {
			var page []string
			page, token, err = s.nextChanges(token)
			seen, more = append(seen, page...), len(page) > 0
			return err
		})
	}

	index := map[string]int{}
	for i, change := range seen {
		if index[change] != 0 || (change[0] == '-' && index["+"+change[1:]] == 0) {
			t.Errorf("%s is repeated or too early", change)
		}
		index[change] = i + 1
	}

	for change, status := range outcomes.Range {
		if isUnknown := status == 0 || status == http.StatusConflict; !isUnknown && (status == http.StatusOK) != (index[change.(string)] != 0) {
			t.Errorf("%s had the status %d, and is change number %d", change, status, index[change.(string)])
		}
	}

	for _, addr := range c.addr {
		var again []string
		untilOK(t, func() (err error) { again, err = s.at(addr).changes(); return err })
		if !slices.Equal(seen, again) {
			t.Errorf("%s has %d changes, the reader has seen %d or others", addr, len(again), len(seen))
		}
	}
}

// untilOK retries a step until it succeeds, because a busy machine can cause an election at any time.
func untilOK(t *testing.T, step func() error) {
	t.Helper()
	for limit := harness.Context(t); ; <-time.After(20 * time.Millisecond) {
		if err := step(); err == nil {
			return
		} else if limit.Err() != nil {
			t.Fatal(err)
		}
	}
}
