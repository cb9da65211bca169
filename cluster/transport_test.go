package cluster

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A node gets the vote of a member that has restarted, although it has kept a connection from before.
func TestTransport_GetsTheVoteOfARestartedMember(t *testing.T) {
	stop := make(chan struct{})
	defer close(stop)
	open := func() (*transport, *port) {
		tr, p, err := newTransport(&Config{RaftAddr: "127.0.0.1:0", ElectionTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler)}, stop, func() lineage { return lineage{} })
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = tr.Close() })
		return tr, p
	}
	candidate, _ := open()
	voter, voterPort := open()
	go func() {
		for {
			select {
			case rpc := <-voter.Transport.Consumer():
				header := raft.RPCHeader{ID: []byte("voter")}
				if _, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok {
					rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Granted: true}, nil)
				} else {
					rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Granted: true}, nil)
				}
			case <-stop:
				return
			}
		}
	}()

	// The candidate reaches the voter through a relay. Closing its connection from the candidate is like a
	// restart. Closing the one to the voter is like a power loss: the next message is answered with a reset.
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
			out, err := net.Dial("tcp", voterPort.Listener.Addr().String())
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
			go io.Copy(in, out)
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
	for i, ask := range []func() (bool, error){vote, preVote, vote} {
		if granted, err := ask(); err != nil || !granted {
			t.Fatalf("request %d: %v, %v", i, granted, err)
		}
		(<-accepted)[i%2].Close()
	}
}
