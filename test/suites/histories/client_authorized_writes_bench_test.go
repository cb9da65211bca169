//go:build linux && external

package histories

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const sharingCallers = 16

// BenchmarkAuthorizedWrites compares authorized writes with a check at "latest" followed by a plain write. 16
// callers concurrently share the same document of examples/saas.yaml, through random nodes of a three-node
// cluster. Callers never retry, so a single conflict fails the benchmark.
//
// If PEMBA_FROM names an earlier pemba binary, the benchmark also compares the plain writes of both binaries.
// Use -benchtime 21x.
func BenchmarkAuthorizedWrites(b *testing.B) {
	b.Run("versus-check-then-write", func(b *testing.B) {
		s := newSharingSide(b, buildProgram(b, false))
		compareTurns(b, "authorized/s", "check-then-write/s", sharingTurn(b, s, shareIfAllowed), sharingTurn(b, s, checkThenShare))
	})
	b.Run("plain-versus-earlier", func(b *testing.B) {
		path := os.Getenv("PEMBA_FROM")
		if path == "" {
			b.Skip("set PEMBA_FROM to an earlier build of pemba")
		}
		current, earlier := newSharingSide(b, buildProgram(b, false)), newSharingSide(b, program{path: path})
		compareTurns(b, "current/s", "earlier/s", sharingTurn(b, current, shareUnchecked), sharingTurn(b, earlier, shareUnchecked))
	})
}

// newSharingSide starts three Raft nodes with examples/saas.yaml.
func newSharingSide(b *testing.B, p program) *benchSide {
	s := &benchSide{databaseSite: newDatabaseSite(b, setup{program: p, nodes: 3, flags: []string{"--election-timeout", "3s"}})}
	load := exec.CommandContext(b.Context(), p.path, "import", "../../../examples/saas.yaml", "--addr", s.nodes[0].grpc, "--timeout", "2m")
	if output, err := load.CombinedOutput(); err != nil {
		b.Fatalf("import the example: %v: %s", err, output)
	}
	for node := range s.nodes {
		s.retry(func(ctx context.Context) error { return checkThenShare(ctx, s, node) })
	}
	return s
}

// sharingTurn returns a function that calls share for one measurement period, and returns the calls per
// second.
func sharingTurn(b *testing.B, s *benchSide, share func(ctx context.Context, s *benchSide, node int) error) func() float64 {
	send := func(ctx context.Context, s *benchSide) error { return share(ctx, s, rand.IntN(len(s.nodes))) }
	return func() float64 { return s.rate(b, benchLoad{callers: sharingCallers, send: send}) }
}

// newShare returns a write that gives the roadmap a new viewer.
func newShare() *pb.WriteRequest {
	return newWrite("", touch(harness.Must(tuple.ParseTuple(fmt.Sprint("document:roadmap#viewer@user:u", rand.Uint32())))))
}

// newShareCheck returns the check for the roadmap's author, the project's manager, or the organization's admin or owner.
func newShareCheck() *pb.Precondition_Allowed {
	sharers := []string{"emma", "mona", "adam", "olga"}
	return &pb.Precondition_Allowed{
		Object: &pb.Object{Type: "document", Id: "roadmap"}, Permission: "share", Subject: &pb.Subject{Type: "user", Id: sharers[rand.IntN(len(sharers))]},
	}
}

func shareUnchecked(ctx context.Context, s *benchSide, node int) error {
	_, err := s.tryWrite(ctx, node, newShare())
	return err
}

func shareIfAllowed(ctx context.Context, s *benchSide, node int) error {
	request := newShare()
	request.Preconditions = []*pb.Precondition{{Condition: &pb.Precondition_Allowed_{Allowed: newShareCheck()}}}
	_, err := s.tryWrite(ctx, node, request)
	return err
}

func checkThenShare(ctx context.Context, s *benchSide, node int) error {
	check := newShareCheck()
	reply, err := pb.NewPermissionServiceClient(s.conns[node]).Check(ctx, &pb.CheckRequest{
		Object: check.GetObject(), Permission: check.GetPermission(), Subject: check.GetSubject(), Consistency: consistency(latest, ""),
	})
	if err != nil {
		return err
	}
	if reply.GetDecision() != pb.Decision_DECISION_ALLOWED {
		return fmt.Errorf("got %v, want allowed", reply.GetDecision())
	}
	return shareUnchecked(ctx, s, node)
}
