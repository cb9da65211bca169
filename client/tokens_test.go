package client

import (
	"cmp"
	"math/rand/v2"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/proto/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestTokens_OfAnUnknownFormTheLastCounts(t *testing.T) {
	var memory tokens
	for _, token := range []string{"x", "pt2_abc", "pt1_%%%", "pt1_AAAA", "y"} {
		memory.record("t", token)
		if memory.newest("t") != token {
			t.Errorf("%s is not the newest", token)
		}
	}
}

// Tuples that were deleted before an error stay deleted.
func TestClient_ReadsItsDeletionsBeforeAnError(t *testing.T) {
	f := &fake{delete: func(s grpc.ServerStreamingServer[pb.DeleteMatchingResponse]) error {
		return cmp.Or(s.Send(&pb.DeleteMatchingResponse{Deleted: 1, Token: "t"}), status.Error(codes.FailedPrecondition, "the rest"))
	}}
	c := dial(t, Config{Addrs: []string{f.serve(t)}, ReadYourWrites: true})
	_, err := c.DeleteMatching(t.Context(), DeleteRequest{Filter: filter(t, "doc"), All: true})
	if at := c.consistency("", Consistency{}); err == nil || at != AtLeast("t") {
		t.Errorf("%v, then it reads at %v", err, at)
	}
}

func TestTokens_TheNewestWriteCountsHoweverWritesFinish(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		var memory tokens
		newest := 0
		// Count far enough that the encoded revision grows by a byte.
		for _, revision := range random.Perm(300)[:50] {
			memory.record("t", tokenOf(1, revision))
			newest = max(newest, revision)
		}
		if got, want := memory.newest("t"), tokenOf(1, newest); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}

// tokenOf returns the token of a revision in an incarnation of the cluster.
func tokenOf(incarnation, revision int) string {
	return consistencytoken.Position{Incarnation: uint64(incarnation), Tenant: 1, Revision: uint64(revision)}.String()
}
