package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

// pipeStreams dials a listener in memory.
type pipeStreams struct {
	*virtualListener
	ctx    context.Context
	target *virtualListener
}

func (s pipeStreams) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	out, in := net.Pipe()
	s.target.deliver(in)
	return NewSnapshotConn(s.ctx, out), nil
}

// startTransfer sends a snapshot over a pipe. It returns the follower's request, and a channel for the leader's result.
func startTransfer(t *testing.T, size int64, data io.Reader) (raft.RPC, <-chan error) {
	t.Helper()
	listener := newVirtualListener(address("follower"))
	streams := &raftStreams{
		virtualListener:  listener,
		port:             &port{Listener: listener},
		heartbeatTimeout: time.Second,
		onClose:          func() {},
	}
	follower := raft.NewNetworkTransportWithLogger(streams, 0, rpcTimeout, hclog.NewNullLogger())
	t.Cleanup(func() { follower.Close() })

	pipes := pipeStreams{newVirtualListener(address("leader")), t.Context(), listener}
	leader := newSnapshotTransport(pipes, hclog.NewNullLogger())
	t.Cleanup(func() { leader.Close() })

	result := make(chan error, 1)
	go func() {
		result <- leader.InstallSnapshot("follower", "follower", &raft.InstallSnapshotRequest{Size: size}, new(raft.InstallSnapshotResponse), data)
	}()

	return <-follower.Consumer(), result
}

func TestSnapshotTransfer_FollowerAbortsIfTheLeaderIsSilent(t *testing.T) {
	for _, sent := range []int{0, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			silence, end := io.Pipe()
			defer end.Close()
			rpc, _ := startTransfer(t, 2<<20, io.MultiReader(bytes.NewReader(make([]byte, sent)), silence))

			// Raft reads a second time, to discard the rest of the snapshot.
			began := time.Now()
			for range 2 {
				_, err := io.Copy(io.Discard, rpc.Reader)
				if took := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || took != 5*time.Second {
					t.Errorf("after %d bytes: got %v after %v, want a timeout after 5s", sent, err, took)
				}
			}
		})
	}
}

func TestSnapshotTransfer_LeaderAbortsIfTheFollowerIsSilent(t *testing.T) {
	const size = 1 << 20
	for received, want := range map[int64]time.Duration{0: sendStallTimeout, size / 2: sendStallTimeout, size: restoreTimeout} {
		synctest.Test(t, func(t *testing.T) {
			rpc, result := startTransfer(t, size, bytes.NewReader(make([]byte, size)))
			harness.Must(io.CopyN(io.Discard, rpc.Reader, received))

			began := time.Now()
			err := <-result
			if took := time.Since(began); err == nil || (took-want).Abs() > sendPollInterval {
				t.Errorf("after %d bytes: got %v after %v, want an error after %v", received, err, took, want)
			}
		})
	}
}

// The follower's disk pauses again and again, and the restore takes minutes. The long transfer exceeds restoreTimeout.
func TestSnapshotTransfer_SlowFollowerFinishes(t *testing.T) {
	const chunk = 256 << 10
	for _, size := range []int64{chunk, 30 * chunk} {
		synctest.Test(t, func(t *testing.T) {
			rpc, result := startTransfer(t, size, bytes.NewReader(make([]byte, size)))
			for range size / chunk {
				<-time.After(sendStallTimeout - time.Second)
				harness.Must(io.CopyN(io.Discard, rpc.Reader, chunk))
			}

			<-time.After(9 * time.Minute)
			rpc.Respond(&raft.InstallSnapshotResponse{Success: true}, nil)

			if err := <-result; err != nil {
				t.Errorf("%d bytes: got %v, want no error", size, err)
			}
		})
	}
}

func TestSnapshotTransfer_EndsWhenTheLeaderStops(t *testing.T) {
	follower := open(t, func(o *Options) { o.RaftAddr = "127.0.0.1:0" })

	conf := *follower.conf
	conf.ElectionTimeout = time.Minute // This also limits the connection attempt.
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	leader := harness.Must(Open(ctx, Options{RaftAddr: "127.0.0.1:0", Raft: &conf, Disk: follower.disk, Logger: follower.log}))
	defer leader.Close()

	go func() {
		<-follower.Consumer()
		stop()
	}()

	request := &raft.InstallSnapshotRequest{Term: 1, LastLogIndex: 1}
	request.Peers = SnapshotSum(request)
	err := leader.Transport.InstallSnapshot("self", follower.LocalAddr(), request, new(raft.InstallSnapshotResponse), strings.NewReader(""))
	if err == nil || !strings.Contains(err.Error(), net.ErrClosed.Error()) {
		t.Errorf("got %v, want %v", err, net.ErrClosed)
	}
}

// A link that carries one byte every few seconds is slow, but not silent. Between requests, it may be idle.
func TestSnapshotTransfer_SlowLinkFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const request = "a request that takes minutes to arrive"
		leaderEnd, fromLeader := net.Pipe()
		toFollower, followerEnd := net.Pipe()
		leader := NewSnapshotConn(t.Context(), leaderEnd)
		follower := NewRequestConn(followerEnd, time.Millisecond)
		defer follower.Close()

		go func() { _, _ = io.Copy(io.Discard, toFollower) }()
		for range 2 {
			time.AfterFunc(time.Hour, func() {
				go func() { harness.Must(io.WriteString(leader, request)) }()
				for range len(request) {
					<-time.After(minReceiveStall - time.Millisecond)
					harness.Must(io.CopyN(toFollower, fromLeader, 1))
				}
			})

			got := make([]byte, len(request))
			if _, err := io.ReadFull(follower, got); err != nil || string(got) != request {
				t.Fatalf("got %q and error %v, want %q", got, err, request)
			}
			harness.Must(io.WriteString(follower, "a response"))
		}
	})
}
