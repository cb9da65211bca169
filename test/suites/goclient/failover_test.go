package goclient

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// dialObserved returns a client of addrs, and a function that sends checks until the given server gets one.
func dialObserved(t *testing.T, addrs ...string) (c *client.Client, awaitCallTo func(addr string)) {
	var called sync.Map
	observe := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		var server peer.Peer
		err := invoke(ctx, method, in, out, conn, append(slices.Clip(options), grpc.Peer(&server))...)
		if err == nil && method == pb.PermissionService_Check_FullMethodName {
			called.Store(server.Addr.String(), true)
		}
		return err
	}
	c = dial(t, client.Config{Addrs: addrs, Merge: client.MergeAlways, DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(observe)}})
	return c, func(addr string) {
		t.Helper()
		called.Delete(addr)
		request := checkOf(t, "doc:a#view@user:ann")
		// A check with a contextual tuple is never merged.
		request.ContextualTuples = harness.Tuples(t, "doc:b#viewer@user:ann")
		harness.Eventually(t, addr+" answers a check", func() bool {
			_, err := c.Decide(t.Context(), request)
			_, isCalled := called.Load(addr)
			return err == nil && isCalled
		})
	}
}

// Readers and writers keep running while the servers are killed and restarted one after another. No
// read fails, and no acknowledged write is lost.
func TestClient_FailsOverUnderLoad(t *testing.T) {
	node := testserver.Open(t)
	node.WriteSchema(schema)
	var servers []*testserver.Server
	var addrs []string
	for range 3 {
		s := node.ServeOn(freeport.Addr(), testserver.Config{})
		servers, addrs = append(servers, s), append(addrs, s.Addr)
	}
	c, awaitCallTo := dialObserved(t, addrs...)
	touch(t, c, "doc:a#viewer@user:ann")

	stop := make(chan struct{})
	var reads, writes atomic.Int64
	var workers sync.WaitGroup
	request := checkOf(t, "doc:a#view@user:ann")
	for range 8 {
		workers.Go(func() {
			for running(stop) {
				if a, err := c.Decide(context.Background(), request); err != nil || !a.Allowed() {
					t.Errorf("check: %+v, %v", a, err)
				}
				reads.Add(1)
			}
		})
	}

	for w := range 2 {
		workers.Go(func() {
			for i := 0; running(stop); i++ {
				text := fmt.Sprintf("doc:w%d-%d#viewer@user:ann", w, i)
				if _, err := c.Write(context.Background(), client.WriteRequest{Create: []tuple.Tuple{parse(t, text)}}); err != nil {
					t.Errorf("write %s: %v", text, err)
				}
				writes.Add(1)
			}
		})
	}

	for i := range 6 {
		before, beforeWrites := reads.Load(), writes.Load()
		servers[i%3].Kill()
		harness.Eventually(t, "reads and writes continue", func() bool { return reads.Load() > before+100 && writes.Load() > beforeWrites+10 })
		servers[i%3] = node.ServeOn(addrs[i%3], testserver.Config{})
		prefer(c, addrs[i%3])
		awaitCallTo(addrs[i%3])
	}
	close(stop)
	workers.Wait()

	n := int64(0)
	for _, err := range c.ReadTuples(t.Context(), client.ReadTuplesRequest{Filter: filter(t, "doc#viewer@user:ann"), Consistency: client.Latest()}) {
		if err != nil {
			t.Fatal(err)
		}
		n++
	}
	if n != writes.Load()+1 {
		t.Errorf("%d tuples are there after %d acknowledged writes", n, writes.Load())
	}
}

func running(stop chan struct{}) bool {
	select {
	case <-stop:
		return false
	default:
		return true
	}
}
