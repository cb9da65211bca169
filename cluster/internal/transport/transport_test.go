package transport

import (
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/hashicorp/raft"
)

// A node gets the vote of a member that has restarted, even though it still has a stale connection to that
// member.
func TestTransport_GetsTheVoteOfARestartedMember(t *testing.T) {
	onLoopback := func(o *Options) { o.RaftAddr = "127.0.0.1:0" }
	candidate, voter := open(t, onLoopback), open(t, onLoopback)
	go func() {
		for {
			select {
			case rpc := <-voter.Consumer():
				header := raft.RPCHeader{ID: []byte("voter")}
				if _, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok {
					rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Granted: true}, nil)
				} else {
					rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Granted: true}, nil)
				}
			case <-t.Context().Done():
				return
			}
		}
	}()

	// The candidate reaches the voter through a relay. Closing the relay's connection from the candidate
	// simulates a restart. Closing its connection to the voter simulates a power loss: the next message
	// causes a TCP reset.
	relay, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()

	accepted := make(chan [2]net.Conn, 9)
	go func() {
		for {
			in, err := relay.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", voter.port.Listener.Addr().String())
			if err != nil {
				in.Close()
				return
			}

			accepted <- [2]net.Conn{in, out}
			go func() {
				_, _ = io.Copy(out, in)
				_ = in.(*net.TCPConn).SetLinger(0)
				in.Close()
			}()
			go func() { _, _ = io.Copy(in, out) }()
		}
	}()

	addr := raft.ServerAddress(relay.Addr().String())
	vote := func() (bool, error) {
		var resp raft.RequestVoteResponse
		err := candidate.RequestVote("voter", addr, &raft.RequestVoteRequest{Term: 2}, &resp)
		return resp.Granted, err
	}
	preVote := func() (bool, error) {
		var resp raft.RequestPreVoteResponse
		err := candidate.RequestPreVote("voter", addr, &raft.RequestPreVoteRequest{Term: 2}, &resp)
		return resp.Granted, err
	}

	for i, sendRequest := range []func() (bool, error){vote, preVote, vote} {
		if granted, err := sendRequest(); err != nil || !granted {
			t.Fatalf("request %d: got %v, %v; want the vote", i, granted, err)
		}
		(<-accepted)[i%2].Close()
	}
}

// appendRecorder is a follower that accepts requests up to an index.
type appendRecorder struct {
	raft.Transport
	until    uint64
	requests []string
}

func (a *appendRecorder) AppendEntries(id raft.ServerID, _ raft.ServerAddress, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	a.requests = append(a.requests, fmt.Sprintf("%d after %d/%d commit %d", len(r.Entries), r.PrevLogEntry, r.PrevLogTerm, r.LeaderCommitIndex))
	resp.ID, resp.Success = []byte(id), r.PrevLogEntry < a.until
	resp.LastLog = r.PrevLogEntry + uint64(len(r.Entries))
	return nil
}

func TestTransport_SplitsLargeRequests(t *testing.T) {
	r := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 10, PrevLogTerm: 1, LeaderCommitIndex: 15}
	data := make([]byte, maxAppendBytes/2)
	for i := range uint64(7) {
		r.Entries = append(r.Entries, &raft.Log{Index: 11 + i, Term: 2, Data: data})
	}
	for until, want := range map[uint64]string{
		20: "[3 after 10/1 commit 13 3 after 13/2 commit 15 1 after 16/2 commit 15] true",
		13: "[3 after 10/1 commit 13 3 after 13/2 commit 15] false",
	} {
		_, wire := raft.NewInmemTransport("a")
		follower, resp := &appendRecorder{Transport: wire, until: until}, new(raft.AppendEntriesResponse)
		err := open(t, over(follower)).AppendEntries("b", "b", r, resp)
		if got := fmt.Sprint(follower.requests, resp.Success); err != nil || got != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

// A follower in term 7 that stored data of term 8 would find its log corrupt at the next start.
func TestTransport_SendsNothingForAnEarlierTerm(t *testing.T) {
	_, wire := raft.NewInmemTransport("a")
	_, follower := raft.NewInmemTransport("b")
	wire.Connect("b", follower)
	tr := open(t, func(o *Options) {
		o.Inner = wire
		if err := o.Disk.Stable.SetUint64([]byte("CurrentTerm"), 8); err != nil {
			t.Fatal(err)
		}
	})
	request := &raft.AppendEntriesRequest{Term: 7, Entries: []*raft.Log{{Index: 1, Term: 8}}}
	var appended raft.AppendEntriesResponse
	if err := tr.AppendEntries("b", "b", request, &appended); err != nil || appended.Success || appended.Term != 8 {
		t.Errorf("entries: got %+v and %v, want a rejection with term 8", appended, err)
	}
	var installed raft.InstallSnapshotResponse
	err := tr.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{Term: 7, LastLogTerm: 8}, &installed, nil)
	if err != nil || installed.Success || installed.Term != 8 {
		t.Errorf("snapshot: got %+v and %v, want a rejection with term 8", installed, err)
	}
	p, err := tr.AppendEntriesPipeline("b", "b")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if _, err := p.AppendEntries(request, new(raft.AppendEntriesResponse)); err == nil {
		t.Error("pipeline: got no error, want one")
	}
	if n := len(follower.Consumer()); n > 0 {
		t.Errorf("the follower got %d requests, want none", n)
	}
}
