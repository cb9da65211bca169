package client

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// A scriptedReply describes how a fake server responds to one request. The zero value succeeds immediately.
type scriptedReply struct {
	after time.Duration
	err   error
}

var (
	slowReply = scriptedReply{after: 3 * time.Second}
	noReply   = scriptedReply{after: time.Hour}
)

// scriptedServers starts n servers that together respond with the replies in script, in order. The last reply
// is reused for all remaining requests.
func scriptedServers(t *testing.T, n int, script ...scriptedReply) (addrs []string, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	react := func(ctx context.Context) error {
		reply := script[min(int(requests.Add(1)), len(script))-1]
		select {
		case <-time.After(reply.after):
			return reply.err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	f := &fake{
		check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
			return &pb.CheckResponse{Decision: pb.Decision_DECISION_ALLOWED, ConsistencyToken: "t"}, react(ctx)
		},
		write: func(ctx context.Context, _ *pb.WriteRequest) (*pb.WriteResponse, error) {
			return &pb.WriteResponse{ConsistencyToken: "t"}, react(ctx)
		},
		list: func(_ *pb.ListObjectsRequest, s grpc.ServerStreamingServer[pb.ListObjectsResponse]) error {
			if err := react(s.Context()); err != nil {
				return err
			}
			return s.Send(&pb.ListObjectsResponse{ConsistencyToken: "t"})
		},
	}
	for range n {
		addrs = append(addrs, f.serve(t))
	}
	return addrs, requests
}

// inBothModes runs a test with a service's settings and with the CLI's settings. The timeout is 5 seconds.
func inBothModes(t *testing.T, name string, test func(t *testing.T, connect func([]string) *Client)) {
	for _, isCLI := range []bool{false, true} {
		t.Run(fmt.Sprintf("%s/CLI=%t", name, isCLI), func(t *testing.T) {
			virtualnet.InVirtualTime(t, func(t *testing.T) {
				test(t, func(addrs []string) *Client {
					return dial(t, Config{Addrs: addrs, Timeout: 5 * time.Second, InOrder: isCLI, FailFast: isCLI}).startAt(0)
				})
			})
		})
	}
}

// hedgedCalls has one call for each way to send a request. Each returns the consistency token from its
// response.
var hedgedCalls = map[string]func(*testing.T, *Client) (string, error){
	"check": func(t *testing.T, c *Client) (string, error) {
		result, err := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann"))
		return result.ConsistencyToken, err
	},
	"write": func(t *testing.T, c *Client) (string, error) {
		result, err := c.Write(t.Context(), one)
		return result.ConsistencyToken, err
	},
	"stub": func(t *testing.T, c *Client) (string, error) {
		reply, err := pb.NewPermissionServiceClient(c.RetryingConn()).Check(t.Context(), &pb.CheckRequest{})
		return reply.GetConsistencyToken(), err
	},
	"list": func(t *testing.T, c *Client) (_ string, err error) {
		page, err := c.ListObjectsPage(t.Context(), ObjectQuery{Type: "doc", Permission: "view", Subject: ann})
		return page.ConsistencyToken, err
	},
	"stream": func(t *testing.T, c *Client) (token string, err error) {
		stream := Stream[pb.PermissionServiceClient, pb.ListObjectsRequest, pb.ListObjectsResponse]{
			Stub: pb.NewPermissionServiceClient, Method: pb.PermissionServiceClient.ListObjects,
			NextRequest: func() *pb.ListObjectsRequest { return &pb.ListObjectsRequest{} },
			Handle:      func(m *pb.ListObjectsResponse) error { token += m.GetConsistencyToken(); return nil },
		}
		err = stream.Run(t.Context(), c)
		return token, err
	},
}

func TestTimeout_MeansTheSameWithSeveralAddresses(t *testing.T) {
	for situation, script := range map[string][]scriptedReply{
		"slow":                {slowReply, slowReply},
		"very slow":           {{after: 4900 * time.Millisecond}, noReply},
		"the first hangs":     {noReply, {after: 2 * time.Second}},
		"both finish at once": {slowReply, {after: 500 * time.Millisecond}},
		"the first fails":     {{3 * time.Second, reject(codes.Unavailable, ReasonNodeShuttingDown, "")}, {after: 2 * time.Second}},
		"the hedge fails too": {noReply, {0, reject(codes.Unavailable, ReasonNodeShuttingDown, "")}, {}},
	} {
		for name, call := range hedgedCalls {
			inBothModes(t, situation+"/"+name, func(t *testing.T, connect func([]string) *Client) {
				addrs, requests := scriptedServers(t, 3, script...)
				start := time.Now()
				token, err := call(t, connect(addrs))
				if took := time.Since(start); token != "t" || err != nil || int(requests.Load()) != len(script) || took >= 5*time.Second {
					t.Errorf("got %q and %v after %d requests and %v, want the answer in time after %d", token, err, requests.Load(), took, len(script))
				}
			})
		}
	}
}

func TestTimeout_AChangeWithoutARequestIDNeverOverlaps(t *testing.T) {
	inBothModes(t, "write", func(t *testing.T, connect func([]string) *Client) {
		for reply, wantSuccess := range map[scriptedReply]bool{slowReply: true, noReply: false} {
			addrs, requests := scriptedServers(t, 3, reply)
			_, err := pb.NewTupleServiceClient(connect(addrs).RetryingConn()).Write(t.Context(), &pb.WriteRequest{})
			if (err == nil) != wantSuccess || (err != nil && !errorOf("", err).MayHaveApplied) || requests.Load() != 1 {
				t.Errorf("with a reply after %v: got %v after %d requests, want one request", reply.after, err, requests.Load())
			}
		}
		// Frozen servers never complete the handshake, so they get no request.
		addrs, _ := scriptedServers(t, 1, scriptedReply{})
		c := connect([]string{virtualnet.Listen(t).Addr().String(), virtualnet.Listen(t).Addr().String(), addrs[0]})
		if _, err := pb.NewTupleServiceClient(c.RetryingConn()).Write(t.Context(), &pb.WriteRequest{}); err != nil {
			t.Errorf("got %v, want the answer of the third server", err)
		}
	})
}

func TestWrite_ARejectionBesideAnOpenAttemptIsAnUnknownOutcome(t *testing.T) {
	denied := reject(codes.FailedPrecondition, ReasonNotAllowed, "")
	for name, script := range map[string][]scriptedReply{"first": {{3 * time.Second, denied}, noReply}, "hedge": {noReply, {0, denied}}} {
		inBothModes(t, name, func(t *testing.T, connect func([]string) *Client) {
			addrs, _ := scriptedServers(t, 3, script...)
			if _, err := connect(addrs).Write(t.Context(), one); ReasonOf(err) != ReasonUnknownOutcome {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		})
	}
}

func TestTimeout_AHedgeDoesNotLoseTheSecretOfANewKey(t *testing.T) {
	st, _ := status.New(codes.AlreadyExists, "the key exists").WithDetails(&errdetails.ErrorInfo{
		Reason: string(ReasonRequestAlreadyCompleted), Metadata: map[string]string{"detail": "key_already_created"},
	})
	duplicate := st.Err()
	for name, test := range map[string]struct {
		script []scriptedReply
		want   Reason
	}{
		"the first attempt has it": {script: []scriptedReply{slowReply, {0, duplicate}}},
		"the hedge has it":         {script: []scriptedReply{{3 * time.Second, duplicate}, {after: time.Second}}},
		"it never arrives":         {script: []scriptedReply{noReply, {0, duplicate}}, want: ReasonRequestAlreadyCompleted},
	} {
		inBothModes(t, name, func(t *testing.T, connect func([]string) *Client) {
			addrs, requests := scriptedServers(t, 3, test.script...)
			_, err := hedgedCalls["stub"](t, connect(addrs))
			if (err == nil) != (test.want == "") || ReasonOf(err) != test.want || requests.Load() != 2 {
				t.Errorf("got %v after %d requests, want the reason %q after two", err, requests.Load(), test.want)
			}
		})
	}
}
