package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

// restartAt kills all nodes and restarts each at the address that f returns.
func (l *lab) restartAt(t *testing.T, ids []string, f func(i int) string) {
	t.Helper()
	var cfgs []Config
	for i, id := range ids {
		cfg := l.nodes[id].cfg
		cfg.AdvertiseAddr = f(i)
		cfgs = append(cfgs, cfg)
	}
	for _, id := range ids {
		l.kill(id)
	}
	for _, cfg := range cfgs {
		l.start(t, cfg)
	}
}

// configuredAt waits until the configuration contains the nodes' new addresses.
func (l *lab) configuredAt(t *testing.T, ids []string) {
	t.Helper()
	eventually(t, "the configuration has the new addresses", func() bool {
		for _, id := range ids {
			if m, _ := l.nodes[ids[0]].member(id); string(m.Address) != l.nodes[id].addr() {
				return false
			}
		}
		return true
	})
}

// skipKnownRace skips a test in which the address of a member changes.
func skipKnownRace(t *testing.T) {
	if harness.UnderRace {
		t.Skip("raft reads a member's id without a lock while the address changes; the id stays the same (hashicorp/raft v1.7.3, replication.go:660)")
	}
}

func TestAddressBook_AllAddressesChange(t *testing.T) {
	skipKnownRace(t)
	for name, where := range map[string]func(round, i int) string{
		"others":           func(round, i int) string { return fmt.Sprintf("m%d-%d:7", round, i) },
		"each other's":     func(round, i int) string { return fmt.Sprintf("n%d:7", (i+round)%3+1) },
		"one is the other": func(round, i int) string { return fmt.Sprintf("n%d:7", i+round) },
	} {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, nil)
				for round := 1; round <= 3; round++ {
					if round == 3 {
						// From now on, the nodes learn the disk IDs from a snapshot instead of the log.
						for _, id := range ids {
							if err := l.nodes[id].Snapshot(); err != nil {
								t.Fatal(err)
							}
						}
					}
					l.restartAt(t, ids, func(i int) string { return where(round, i) })
					began := time.Now()
					l.awaitReady(t, ids...)
					if took := time.Since(began); took > 15*time.Second {
						t.Errorf("ready after %v, want at most 15s", took)
					}
					propose(t, l.nodes["n1"].Node, write(round))
					l.configuredAt(t, ids)
				}
			})
		})
	}
}

// A node votes for one candidate per term, even if another candidate has taken
// over the address.
func TestAddressBook_VoteIsForTheNodeNotTheAddress(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		l.leaderOf(t, ids...)
		addr := raft.ServerAddress(l.nodes["n3"].addr())
		_, wire := raft.NewInmemTransport("same:7")
		wire.Connect(addr, l.transports[string(addr)])
		term := l.nodes["n3"].raft.CurrentTerm() + 5
		for i, want := range []bool{true, true, false} {
			var resp raft.RequestVoteResponse
			err := wire.RequestVote("n3", addr, &raft.RequestVoteRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte([]string{"n1", "n1", "n2"}[i]), Addr: []byte("same:7")},
				Term:      term, LastLogTerm: term, LastLogIndex: 1 << 40, LeadershipTransfer: true,
			}, &resp)
			if err != nil || resp.Granted != want {
				t.Errorf("request %d: %v, %v", i, resp.Granted, err)
			}
		}
	})
}

// A node that responds at two addresses must not be counted as two members.
func TestAddressBook_IgnoresResponsesFromOtherNodes(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		n, others := l.nodes[leader], followers(leader, ids)
		id, wrongAddr := raft.ServerID(others[0]), raft.ServerAddress(l.nodes[others[1]].addr())
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader), Addr: []byte(n.addr())}
		if err := n.transport.RequestVote(id, wrongAddr, &raft.RequestVoteRequest{RPCHeader: header}, new(raft.RequestVoteResponse)); err == nil {
			t.Error("one follower votes for the other")
		}
		if err := n.transport.RequestPreVote(id, wrongAddr, &raft.RequestPreVoteRequest{RPCHeader: header}, new(raft.RequestPreVoteResponse)); err == nil {
			t.Error("one follower votes for the other before the election")
		}
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: header, Term: n.raft.CurrentTerm()}
		if err := n.transport.AppendEntries(id, wrongAddr, heartbeat, new(raft.AppendEntriesResponse)); err == nil {
			t.Error("one follower takes entries for the other")
		}
	})
}
