package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/graph"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// reviewTimeout is how long a server may need for a message about a review or an offboarding. If there are other
// servers to try, it has half of that for the first message, which still exceeds its own time limits.
const reviewTimeout = 2 * time.Minute

// StreamReview calls a method of the ReviewService and passes its messages to handle. It does not repeat the call
// once a message has arrived.
func StreamReview[Q, R any](ctx context.Context, s *Servers,
	method func(pb.ReviewServiceClient, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error), request *Q, handle func(*R),
) error {
	stream := &client.Stream[pb.ReviewServiceClient, Q, R]{
		Stub: pb.NewReviewServiceClient, Method: method, NextRequest: func() *Q { return request },
		Handle: func(part *R) error {
			handle(part)
			return nil
		},
		Kind: client.Unrepeatable,
	}
	return Receive(ctx, s.WithTimeout(max(s.Timeout, reviewTimeout)), stream)
}

// maxIndirectLines limits the lines about groups and other objects that PrintSummary prints for each permission.
const maxIndirectLines = 10

// PrintSummary prints the summary of a review. It marks direct grants with "*", and wildcards, their exceptions and
// failures with "!". The caller must check w for errors.
func PrintSummary(w io.Writer, r *pb.ReviewResponse) {
	lines := r.GetSummary()
	for len(lines) > 0 {
		heading := lines[0].GetPermission()
		if r.GetIsSubject() {
			heading = lines[0].GetType() + "#" + heading
		}
		fmt.Fprintln(w, heading)
		n, indirect := 0, 0
		for ; n < len(lines) && lines[n].GetPermission() == lines[0].GetPermission() && lines[n].GetType() == lines[0].GetType(); n++ {
			mark := "!"
			switch lines[n].GetKind() {
			case pb.ReviewLine_KIND_DIRECT:
				mark = "*"
			case pb.ReviewLine_KIND_INDIRECT:
				mark = " "
				indirect++
			}
			if notes := notesOf(lines[n]); indirect <= maxIndirectLines || notes != "" {
				fmt.Fprintf(w, "  %s %s%s\n", mark, lines[n].GetText(), notes)
			}
		}
		if indirect > maxIndirectLines {
			fmt.Fprintf(w, "    ... of %s groups and objects in all\n", graph.Thousands(indirect))
		}
		lines = lines[n:]
	}
}

// notesOf returns a text such as " (2 conditional, 1 expiring)", or "" if the line has neither.
func notesOf(line *pb.ReviewLine) string {
	var notes []string
	for i, n := range []uint32{line.GetConditionalCount(), line.GetExpiringCount()} {
		switch word := []string{"conditional", "expiring"}[i]; n {
		case 0:
			// There is nothing to note.
		case line.GetRowCount():
			notes = append(notes, word)
		default:
			notes = append(notes, graph.Thousands(int(n))+" "+word)
		}
	}
	if len(notes) == 0 {
		return ""
	}
	return " (" + strings.Join(notes, ", ") + ")"
}
