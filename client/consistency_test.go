package client

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/proto/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestTokens_LastTokenWinsIfTheFormatIsUnknown(t *testing.T) {
	var memory tokens
	for _, token := range []string{"x", "pt2_abc", "pt1_%%%", "pt1_AAAA", "y"} {
		memory.record("t", token)
		if got, isOnly := memory.at("t", 0); got != token || !isOnly {
			t.Errorf("%s is not the newest", token)
		}
	}
}

// Tuples that were deleted before an error stay deleted.
func TestClient_ReadsItsDeletionsBeforeAnError(t *testing.T) {
	f := &fake{delete: func(s grpc.ServerStreamingServer[pb.DeleteMatchingResponse]) error {
		return cmp.Or(s.Send(&pb.DeleteMatchingResponse{DeletedCount: 1, ConsistencyToken: "t"}), status.Error(codes.FailedPrecondition, "the rest"))
	}}
	c := dial(t, Config{Addrs: []string{f.serve(t)}, ReadYourWrites: true})
	_, err := c.DeleteMatching(t.Context(), DeleteMatchingRequest{Filter: filter(t, "doc"), AllowBroadFilter: true})
	if _, at := InternalOf(c).Effective("", Consistency{}); err == nil || at != AtLeast("t") {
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
		if got, isOnly := memory.at("t", 0); got != tokenOf(1, newest) || !isOnly {
			t.Fatalf("got %s, want only %s", got, tokenOf(1, newest))
		}
	}
}

// tokenOf returns the token of a revision in an incarnation of the cluster.
func tokenOf(incarnation, revision int) string {
	return consistencytoken.Position{Incarnation: uint64(incarnation), Tenant: 1, Revision: uint64(revision)}.String()
}

// Many concurrent reads are rejected because a write to the cluster's first incarnation was lost. Only one of
// them must report the loss.
func TestClient_ReportsALostWriteOnce(t *testing.T) {
	const readers = 8
	var arrived sync.WaitGroup
	arrived.Add(readers)
	f := &fake{check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
		switch token := r.GetConsistency().GetAtLeast(); token {
		case tokenOf(1, 9):
			arrived.Done()
			arrived.Wait()
			return nil, reject(codes.InvalidArgument, ReasonClusterRestored, "read again")
		case tokenOf(2, 5):
		default:
			t.Errorf("got a check at the token %q, want one of the writes", token)
		}
		return allow(ctx, r)
	}}
	c := dial(t, Config{Addrs: []string{f.serve(t)}, ReadYourWrites: true, Merge: MergeNever})
	// The reply to the older write arrives last.
	c.recordWrite("", tokenOf(2, 5))
	c.recordWrite("", tokenOf(1, 9))
	var reports atomic.Int32
	var running sync.WaitGroup
	for range readers {
		running.Go(func() {
			_, err := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann"))
			switch {
			case ReasonOf(err) == ReasonClusterRestored && strings.Contains(err.Error(), "reapply them"):
				reports.Add(1)
			case err != nil:
				t.Error(err)
			}
		})
	}
	running.Wait()
	if got := reports.Load(); got != 1 {
		t.Errorf("got %d reports of the lost write, want 1", got)
	}
}
