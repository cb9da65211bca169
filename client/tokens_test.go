package client

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/testserver"
)

func TestTokens_TheNewestWriteCountsHoweverWritesFinish(t *testing.T) {
	c := open(t, Config{})
	var inOrder []string
	// Count far enough that the encoded revision grows by a byte.
	for i := range 300 {
		inOrder = append(inOrder, touch(t, c, fmt.Sprintf("doc:%d#viewer@user:ann", i)))
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		var memory tokens
		newest := 0
		for _, i := range random.Perm(len(inOrder))[:50] {
			memory.record("t", inOrder[i])
			newest = max(newest, i)
		}
		if got := memory.newest("t"); got != inOrder[newest] {
			t.Fatalf("got %s, want %s", got, inOrder[newest])
		}
	}
}

func TestTokens_OfAnUnknownFormTheLastCounts(t *testing.T) {
	var memory tokens
	for _, token := range []string{"x", "pt2_abc", "pt1_%%%", "pt1_AAAA", "y"} {
		memory.record("t", token)
		if memory.newest("t") != token {
			t.Errorf("%s is not the newest", token)
		}
	}
}

func TestClient_ReadsItsOwnWrites(t *testing.T) {
	c := open(t, Config{ReadYourWrites: true})
	for i := range 50 {
		text := fmt.Sprintf("doc:%d#view@user:ann", i)
		token := touch(t, c, fmt.Sprintf("doc:%d#viewer@user:ann", i))
		a, err := c.Check(t.Context(), ask(t, text))
		if err != nil || !a.Allowed() || a.Token != token {
			t.Fatalf("%s: %+v, %v", text, a, err)
		}
	}
	result, err := c.Write(t.Context(), WriteRequest{Tenant: "default", Updates: []Update{{Delete, parse(t, "doc:0#viewer@user:ann")}}})
	if at := c.consistency("", Consistency{}); err != nil || at != AtLeast(result.Token) {
		t.Errorf("after a write that names the default tenant (%v), it is read at %v", err, at)
	}
	if at := c.consistency("other", Consistency{}); at != (Consistency{}) {
		t.Errorf("another tenant is read at %v", at)
	}
	if at := c.consistency("", Any()); at != Any() {
		t.Errorf("any is read at %v", at)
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

func TestClient_ForgetsItsWritesWithTheCluster(t *testing.T) {
	c := open(t, Config{ReadYourWrites: true})
	touch(t, c, "doc:a#viewer@user:ann")
	other := testserver.Open(t)
	other.WriteSchema(schema)
	moved := dial(t, Config{Addrs: []string{other.Serve(testserver.Config{}).Addr}, ReadYourWrites: true})
	for i := range 2 {
		moved.tokens.record("", c.tokens.newest(""))
		if i == 0 {
			if a, err := moved.Check(t.Context(), ask(t, "doc:a#view@user:ann")); err != nil || a.Decision != Denied {
				t.Errorf("check: %+v, %v", a, err)
			}
		} else {
			for _, err := range moved.ReadTuples(t.Context(), ReadRequest{Filter: filter(t, "doc")}) {
				t.Errorf("read: %v", err)
			}
		}
		if moved.tokens.newest("") != "" {
			t.Error("the token is still remembered")
		}
	}
}
