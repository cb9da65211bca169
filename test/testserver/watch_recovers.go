package testserver

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// DialFunc is the type of the function that grpc.WithContextDialer takes.
type DialFunc func(context.Context, string) (net.Conn, error)

// WatchRecovers tests that a client recovers when a load balancer silently drops its connection. The callback
// must connect using the given dialer, and watch for changes until ctx ends. The client must notice the dead
// connection and start a new watch within 15 seconds.
func WatchRecovers(t *testing.T, watch func(ctx context.Context, dial DialFunc)) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeWatchServer{begun: make(chan time.Time)}
		n := &droppingNetwork{Listener: bufconn.Listen(64 << 10), silent: make(chan struct{})}
		server := grpc.NewServer()
		pb.RegisterTupleServiceServer(server, s)
		go func() { _ = server.Serve(n) }()
		defer server.Stop()

		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			watch(ctx, n.dial)
		}()
		defer func() {
			stop()
			<-done
		}()

		<-s.begun
		synctest.Wait()
		n.forget()
		silent := time.Now()

		select {
		case restartedAt := <-s.begun:
			// Allow a little time for the new connection.
			if took := restartedAt.Sub(silent); took > 15*time.Second+100*time.Millisecond {
				t.Errorf("got a new watch after %v, want one within 15s", took)
			}
		case <-time.After(10 * time.Minute):
			t.Error("got no new watch after 10 minutes, want one within 15s")
		}
	})
}

// fakeWatchServer is a fake TupleService. It signals the start of each watch on its begun channel. Like a
// real server, it then sends a token every five seconds.
type fakeWatchServer struct {
	pb.UnimplementedTupleServiceServer
	begun chan time.Time
}

func (w *fakeWatchServer) Watch(_ *pb.WatchRequest, stream grpc.ServerStreamingServer[pb.WatchResponse]) error {
	w.begun <- time.Now()
	for {
		if err := stream.Send(&pb.WatchResponse{ConsistencyToken: "t"}); err != nil {
			return err
		}
		select {
		case <-time.After(5 * time.Second):
		case <-stream.Context().Done():
			return nil
		}
	}
}

// droppingNetwork connects clients to one server in memory, and can drop their connections silently.
type droppingNetwork struct {
	*bufconn.Listener

	mu     sync.Mutex // guards the fields below
	silent chan struct{}
}

func (n *droppingNetwork) dial(ctx context.Context, _ string) (net.Conn, error) {
	conn, err := n.DialContext(ctx)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return &connection{Conn: conn, silent: n.silent, closed: make(chan struct{})}, nil
}

// forget makes all open connections silent: they stay open but deliver nothing. New
// connections work.
func (n *droppingNetwork) forget() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.silent)
	n.silent = make(chan struct{})
}

// A connection discards all data in both directions once it has become silent.
type connection struct {
	net.Conn
	silent <-chan struct{} // closed when the connection becomes silent
	close  sync.Once
	closed chan struct{}
}

func (c *connection) isSilent() bool {
	select {
	case <-c.silent:
		return true
	default:
		return false
	}
}

func (c *connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.isSilent() {
		<-c.closed
		return 0, io.EOF
	}
	return n, err
}

func (c *connection) Write(p []byte) (int, error) {
	if c.isSilent() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c *connection) Close() error {
	c.close.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
