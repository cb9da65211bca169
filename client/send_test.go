package client

import (
	"context"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestFailFast_TriesEachServerOnceInOrder(t *testing.T) {
	var tried []int
	var mu sync.Mutex
	var addrs []string
	for i := range 3 {
		f := &fake{write: func(context.Context, *pb.WriteRequest) (*pb.WriteResponse, error) {
			mu.Lock()
			defer mu.Unlock()
			tried = append(tried, i)
			return nil, refuse(codes.Unavailable, "NO_LEADER", "wait")
		}}
		addrs = append(addrs, f.serve(t))
	}
	write := WriteRequest{Updates: []Update{{Touch, parse(t, "doc:a#viewer@user:ann")}}}
	_, err := dial(t, Config{Addrs: addrs, InOrder: true, FailFast: true}).Write(t.Context(), write)
	mu.Lock()
	defer mu.Unlock()
	if want := []int{0, 1, 2}; !slices.Equal(tried, want) || !IsTemporary(err) {
		t.Errorf("tried the servers %v and got %v; want %v and a temporary error", tried, err, want)
	}
}

func TestRetryingConn_SaysWhetherAnEarlierAttemptMayHaveApplied(t *testing.T) {
	refusing := func(err error) string {
		return (&fake{write: func(context.Context, *pb.WriteRequest) (*pb.WriteResponse, error) { return nil, err }}).serve(t)
	}
	last := refusing(status.Error(codes.PermissionDenied, "no"))
	for first, want := range map[string]bool{
		refusing(status.Error(codes.Unavailable, "the connection is lost")): true,
		refusing(refuse(codes.Unavailable, ReasonNoLeader, "wait")):         false,
	} {
		c := dial(t, Config{Addrs: []string{first, last}, InOrder: true})
		_, err := pb.NewTupleServiceClient(c.WithFailFast(true).RetryingConn()).Write(t.Context(), &pb.WriteRequest{})
		if e := errorOf("", err); e.Code != codes.PermissionDenied || e.MayHaveApplied != want {
			t.Errorf("got %v with MayHaveApplied %t, want a refusal with %t", err, e.MayHaveApplied, want)
		}
		if got := c.PreferredAddr(); got != last {
			t.Errorf("the original client prefers %s, want %s, which has answered the derived one", got, last)
		}
	}
}
