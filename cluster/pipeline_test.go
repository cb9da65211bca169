package cluster

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A follower that refuses some entries, for example because its disk is full,
// must get later ones. The sender must not block on unread answers. Entries
// accepted by another node than the follower do not count.
func TestPipeline_ContinuesAfterABadResponse(t *testing.T) {
	for name, bad := range map[string]raft.AppendEntriesResponse{
		"refusal":      {RPCHeader: raft.RPCHeader{ID: []byte("f")}},
		"another node": {RPCHeader: raft.RPCHeader{ID: []byte("g")}, Success: true},
	} {
		t.Run(name, func(t *testing.T) { testBadAnswers(t, bad) })
	}
}

func testBadAnswers(t *testing.T, bad raft.AppendEntriesResponse) {
	dial := func() *raft.NetworkTransport {
		tr, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { tr.Close() })
		return tr
	}
	leader, follower := dial(), dial()
	go func() {
		for rpc := range follower.Consumer() { // until the process exits
			rpc.Respond(&bad, nil)
		}
	}()
	tr := &transport{Transport: leader, isCommitted: func(_, _ uint64) bool { return false }, sendCommits: func(*pipeline) {}}
	p, err := tr.AppendEntriesPipeline("f", follower.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	sent := make(chan error)
	go func() {
		var err error
		for range 10 {
			if err == nil {
				_, err = p.AppendEntries(&raft.AppendEntriesRequest{Term: 1}, new(raft.AppendEntriesResponse))
			}
		}
		sent <- err
	}()
	if f := <-p.Consumer(); f.Response().Success {
		t.Error("the refusal is lost")
	}
	select {
	case err := <-sent:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Error("the sender is stuck")
	}
}

// Followers must learn of a commit at once, without waiting for the next write or a CommitTimeout.
func TestPipeline_SendsCommitsAtOnce(t *testing.T) {
	if underRace {
		t.Skip("without pipelines, see labWire")
	}
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.CommitTimeout = 200 * time.Millisecond })
		leader := l.leaderOf(t, ids...)
		<-time.After(time.Second) // until Raft uses pipelines
		for i := range 10 {
			rev := propose(t, l.nodes[leader].Node, write(i)).Revision
			begun := time.Now()
			for _, id := range followers(leader, ids) {
				if err := l.nodes[id].Wait(t.Context(), rev); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(begun); took > 0 {
				t.Errorf("write %d reaches the followers %v after its acknowledgment", i, took)
			}
		}
	})
}

// A slow disk must delay only the new entries, not those that are committed.
func TestTransport_PassesCommitsBeforeEntries(t *testing.T) {
	_, wire := raft.NewInmemTransport("f")
	_, leader := raft.NewInmemTransport("l")
	leader.Connect("f", wire)
	stop := make(chan struct{})
	defer close(stop)
	tr, _, err := newTransport(&Config{Transport: wire}, stop, nil)
	if err != nil {
		t.Fatal(err)
	}
	go tr.forwardRequests()
	request := &raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 1, Entries: []*raft.Log{{Index: 5, Term: 1}}, LeaderCommitIndex: 4}
	go func() { _ = leader.AppendEntries("f", "f", request, new(raft.AppendEntriesResponse)) }()
	for _, entries := range []int{0, 1} {
		r := (<-tr.Consumer()).Command.(*raft.AppendEntriesRequest)
		if len(r.Entries) != entries || r.LeaderCommitIndex != 4 || r.PrevLogEntry != 4 {
			t.Errorf("instead of a request with %d entries: %+v", entries, r)
		}
	}
}
