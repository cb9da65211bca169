package transport

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
)

func TestProbeTCP_TellsAClosedPortFromABusyProcess(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0") // nothing accepts
	if err != nil {
		t.Fatal(err)
	}
	if err := probeTCP(t.Context(), lis.Addr().String()); err != nil {
		t.Errorf("busy: %v", err)
	}
	lis.Close()
	if err := probeTCP(t.Context(), lis.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("closed: %v, want syscall.ECONNREFUSED", err)
	}
}

// On a slow disk, a candidate needs longer to store its vote than the others' timers need to start a second election.
func TestRequestPreVote_YieldsToABetterCandidate(t *testing.T) {
	tr := open(t, func(*Options) {})
	_ = tr.admitCandidate(raft.RPC{Command: &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("a")}, Term: 2}})
	for term, want := range map[uint64]bool{2: true, 3: false} {
		err := tr.RequestPreVote("a", "a", &raft.RequestPreVoteRequest{Term: term}, new(raft.RequestPreVoteResponse))
		if got := errors.Is(err, ErrIneligible); got != want {
			t.Errorf("term %d: got the error %v, want yielding = %t", term, err, want)
		}
	}
}
