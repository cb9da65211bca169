package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/test/harness"
)

// An anyOrderServer puts all updates into the same step.
type anyOrderServer struct {
	pb.UnimplementedTupleServiceServer
}

func (anyOrderServer) OrderUpdates(_ context.Context, r *pb.OrderUpdatesRequest) (*pb.OrderUpdatesResponse, error) {
	reply := &pb.OrderUpdatesResponse{}
	for range r.GetUpdates() {
		reply.Updates = append(reply.Updates, &pb.OrderedUpdate{})
	}
	return reply, nil
}

// An importer is a server that stores imported tuples in a map, and fails when the test tells it to.
type importer struct {
	anyOrderServer
	pb.UnimplementedSchemaServiceServer
	mu sync.Mutex

	// stored maps the key of each tuple to the tuple.
	stored map[string]string

	// progress maps the ID of each unfinished import to the sequence number of its last stored tuple.
	progress map[string]uint64

	// breakAt is the number of the batch whose stream breaks. If it is 0, no stream breaks.
	breakAt int

	// written makes the server store that batch before the stream breaks.
	written bool

	// dead makes the server reject all streams after the break.
	dead bool

	// forgets makes the server lose its record of the progress at the break.
	forgets bool

	// recreated makes the server act as if the tenant had been deleted and created again.
	recreated bool

	// losing is the number of imports that complete without the client being told.
	losing int

	// starts and batches record the messages that have arrived.
	starts  []*pb.ImportStart
	batches []*pb.ImportBatch
}

func newImporter() *importer {
	return &importer{stored: map[string]string{}, progress: map[string]uint64{}}
}

var errGone = status.Error(codes.Unavailable, "gone")

func (im *importer) Import(stream grpc.BidiStreamingServer[pb.ImportRequest, pb.ImportResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	id, durable, err := im.begin(first.GetStart())
	if err != nil {
		return err
	}
	for {
		if err := stream.Send(&pb.ImportResponse{DurableSequence: durable, ConsistencyToken: fmt.Sprint("t", durable)}); err != nil {
			return err
		}
		request, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := im.take(id, durable, request.GetBatch()); err != nil {
			return err
		}
		durable = request.GetBatch().GetSequence()
	}
	im.mu.Lock()
	defer im.mu.Unlock()
	delete(im.progress, id)
	if im.losing > 0 {
		im.losing--
		return errGone
	}
	return stream.Send(&pb.ImportResponse{DurableSequence: durable, ConsistencyToken: fmt.Sprint("t", durable), Complete: true})
}

func (im *importer) ReadSchema(context.Context, *pb.ReadSchemaRequest) (*pb.ReadSchemaResponse, error) {
	if im.recreated {
		return nil, status.Error(codes.InvalidArgument, "the token is of another tenant")
	}
	return &pb.ReadSchemaResponse{}, nil
}

func (im *importer) begin(start *pb.ImportStart) (id string, durable uint64, err error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.starts = append(im.starts, start)
	if im.dead && im.breakAt < 0 {
		return "", 0, errGone
	}
	if !start.GetResume() {
		delete(im.progress, start.GetImportId())
	}
	return start.GetImportId(), im.progress[start.GetImportId()], nil
}

// take stores a batch. The batch must follow the last durable one, and must not change a tuple twice.
func (im *importer) take(id string, durable uint64, b *pb.ImportBatch) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.batches = append(im.batches, b)
	broken := len(im.batches) == im.breakAt
	if broken {
		im.breakAt = -1
		if im.forgets {
			defer clear(im.progress)
		}
		if !im.written {
			return errGone
		}
	}
	if durable > 0 && b.GetSequence() != durable+uint64(len(b.GetTuples())) {
		return status.Errorf(codes.InvalidArgument, "batch of %d up to %d behind %d", len(b.GetTuples()), b.GetSequence(), durable)
	}
	keys := map[string]bool{}
	for i, m := range b.GetTuples() {
		t := tuplepb.From(m)
		if keys[t.Key().String()] {
			return status.Errorf(codes.InvalidArgument, "batch.tuples[%d] comes twice", i)
		}
		keys[t.Key().String()] = true
		im.stored[t.Key().String()] = t.String()
	}
	im.progress[id] = b.GetSequence()
	if broken {
		return errGone
	}
	return nil
}

func serveImporter(t *testing.T, s *importer) (addr string) {
	t.Helper()
	l := virtualnet.Listen(t)
	server := grpc.NewServer()
	pb.RegisterTupleServiceServer(server, s)
	pb.RegisterSchemaServiceServer(server, s)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

// importTestFile writes an export of n tuples to a file, and returns the tuples that importing it must store.
func importTestFile(t *testing.T, n int) (name string, want map[string]string) {
	t.Helper()
	var text strings.Builder
	want = map[string]string{}
	for i := range n {
		key := fmt.Sprintf("doc:%d#viewer@user:ann", i)
		fmt.Fprintln(&text, key)
		want[key] = key
	}
	name = filepath.Join(t.TempDir(), "some tuples.txt")
	commented := strings.ReplaceAll(wholeExport(text.String()), "ann\n", "ann\n// a comment\n\n")
	harness.WriteFile(t, name, commented)
	return name, want
}

func TestImport_ResumesAutomaticallyAfterAnyFailure(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		const tuples, batch = 23, 2
		name, want := importTestFile(t, tuples)
		for at := 1; at <= (tuples+batch-1)/batch; at++ {
			for _, written := range []bool{false, true} {
				s := newImporter()
				s.breakAt, s.written = at, written
				addr := serveImporter(t, s)
				status, out, stderr := pemba("", "import", name, "--batch-size", fmt.Sprint(batch), "--addr", addr)
				if status != cli.ExitOK || out != fmt.Sprintf("t%d\n", tuples) || strings.Contains(stderr, "pemba: ") {
					t.Errorf("broken at %d, written %v: status %d, %s%s", at, written, status, out, stderr)
				}
				if diff := cmp.Diff(want, s.stored); diff != "" {
					t.Errorf("broken at %d, written %v: %s", at, written, diff)
				}
				if len(s.starts) != 2 || s.starts[0].GetResume() {
					t.Errorf("broken at %d: it began with %v", at, s.starts)
				}
			}
		}
	})
}

var resumeLine = regexp.MustCompile(`(?m)^resume with: pemba import '(.*)' (.*)$`)

func TestImport_ResumesWhereverItEnded(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		const tuples, batch = 11, 2
		name, want := importTestFile(t, tuples)
		for at := 2; at <= (tuples+batch-1)/batch; at++ {
			s := newImporter()
			s.breakAt, s.written, s.dead = at, at%2 == 0, true
			addr := serveImporter(t, s)
			status, out, stderr := pemba("", "import", name, "--batch-size", fmt.Sprint(batch), "--addr", addr, "--timeout", "300ms")
			options := resumeLine.FindStringSubmatch(stderr)
			if status != cli.ExitError || out != "" || options == nil || options[1] != name {
				t.Fatalf("broken at %d: status %d, %s%s", at, status, out, stderr)
			}
			before := maps.Clone(s.progress)
			s.dead, s.starts = false, nil
			// Use another batch size, so that the import resumes in the middle of a batch.
			resumeFlags := strings.Fields(strings.NewReplacer("--batch-size 2", "--batch-size 3", "300ms", "10s").Replace(options[2]))
			status, out, stderr = pemba("", append([]string{"import", name}, resumeFlags...)...)
			if status != cli.ExitOK || out != fmt.Sprintf("t%d\n", tuples) {
				t.Errorf("broken at %d: resumed with status %d, %s%s", at, status, out, stderr)
			}
			if diff := cmp.Diff(want, s.stored); diff != "" {
				t.Errorf("broken at %d behind %v: %s", at, before, diff)
			}
			if !s.starts[0].GetResume() {
				t.Errorf("broken at %d: the import started again from the beginning", at)
			}
		}
	})
}

func TestImport_IsDoneWhenOnlyItsEndIsLost(t *testing.T) {
	name, want := importTestFile(t, 5)
	s := newImporter()
	s.losing = 1
	status, out, stderr := pemba("", "import", name, "--batch-size", "2", "--addr", serveImporter(t, s))
	if status != cli.ExitOK || out != "t5\n" {
		t.Errorf("status %d, %s%s", status, out, stderr)
	}
	if diff := cmp.Diff(want, s.stored); diff != "" {
		t.Error(diff)
	}
}

// The server stores the last batches and completes the import, but the client never receives the
// confirmation.
func TestImport_ChecksTheTenantIfTheFinalResponseIsLost(t *testing.T) {
	name, want := importTestFile(t, 7)
	for _, recreated := range []bool{false, true} {
		s := newImporter()
		s.breakAt, s.written, s.forgets, s.recreated = 4, true, true, recreated
		status, out, stderr := pemba("", "import", name, "--batch-size", "2", "--addr", serveImporter(t, s))
		if (recreated && (status != cli.ExitError || !strings.Contains(stderr, "another tenant"))) || (!recreated && (status != cli.ExitOK || out != "t7\n")) {
			t.Errorf("recreated %v: status %d, %s%s", recreated, status, out, stderr)
		}
		if diff := cmp.Diff(want, s.stored); !recreated && diff != "" {
			t.Error(diff)
		}
	}
}

func TestImport_StartsAgainWithoutResumeEvenWhenTheStartBreaks(t *testing.T) {
	name, want := importTestFile(t, 6)
	s := newImporter()
	status, _, stderr := pemba("", "import", name, "--id", "x", "--batch-size", "2", "--addr", serveImporter(t, s))
	if status != cli.ExitOK {
		t.Fatalf("status %d, %s", status, stderr)
	}
	clear(s.stored)
	// An earlier run was interrupted after four tuples.
	s.progress["x"] = 4
	s.breakAt, s.batches = 1, nil
	status, _, stderr = pemba("", "import", name, "--id", "x", "--batch-size", "2", "--addr", serveImporter(t, s))
	if status != cli.ExitOK {
		t.Fatalf("status %d, %s", status, stderr)
	}
	if diff := cmp.Diff(want, s.stored); diff != "" {
		t.Error(diff)
	}
}

func TestImport_DoesNotResumeInATenantThatHasForgottenIt(t *testing.T) {
	name, _ := importTestFile(t, 9*client.MaxBatchesInFlight)
	s := newImporter()
	s.breakAt, s.forgets = 3, true
	status, out, stderr := pemba("", "import", name, "--batch-size", "2", "--addr", serveImporter(t, s))
	if status != cli.ExitError || out != "" || !strings.Contains(stderr, "4 tuples were written before this error: the cluster does not know import") {
		t.Errorf("status %d, %s%s", status, out, stderr)
	}
}

func TestImport_OfStandardInputResumes(t *testing.T) {
	s := newImporter()
	s.breakAt, s.written = 2, true
	status, out, stderr := pemba("a:1#b@c:d\na:2#b@c:d\na:3#b@c:d\n", "import", "-", "--batch-size", "1", "--addr", serveImporter(t, s))
	if status != cli.ExitOK || out != "t3\n" || len(s.starts) != 2 {
		t.Errorf("status %d, %d starts, %s%s", status, len(s.starts), out, stderr)
	}
}

func TestImport_TheLaterOfTwoLinesWins(t *testing.T) {
	s := newImporter()
	in := "a:1#b@c:d\na:2#b@c:d\na:1#b@c:d[x]\n" + `{"object":"a:2","relation":"b","subject":"c:d","expire_time":"2030-01-02T03:04:05Z"}` + "\n"
	status, _, stderr := pemba(in, "import", "-", "--addr", serveImporter(t, s))
	want := map[string]string{"a:1#b@c:d": "a:1#b@c:d[x]", "a:2#b@c:d": "a:2#b@c:d[expiration:2030-01-02T03:04:05Z]"}
	if diff := cmp.Diff(want, s.stored); status != cli.ExitOK || diff != "" || len(s.batches) != 2 {
		t.Errorf("status %d, %d batches, %s%s", status, len(s.batches), stderr, diff)
	}
}

func TestImport_PipelinesBatches(t *testing.T) {
	s := &lateImporter{}
	l := virtualnet.Listen(t)
	server := grpc.NewServer()
	pb.RegisterTupleServiceServer(server, s)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	name, _ := importTestFile(t, 3*client.MaxBatchesInFlight)
	status, out, stderr := pemba("", "import", name, "--batch-size", "1", "--addr", l.Addr().String(), "--timeout", "1m")
	if status != cli.ExitOK {
		t.Errorf("status %d, %s%s", status, out, stderr)
	}
}

// A lateImporter acknowledges a batch only once MaxBatchesInFlight batches have arrived.
type lateImporter struct {
	anyOrderServer
}

func (*lateImporter) Import(stream grpc.BidiStreamingServer[pb.ImportRequest, pb.ImportResponse]) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	if err := stream.Send(&pb.ImportResponse{}); err != nil {
		return err
	}
	var waiting []uint64
	for {
		request, err := stream.Recv()
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if err == nil {
			waiting = append(waiting, request.GetBatch().GetSequence())
		}
		if err == nil && len(waiting) < client.MaxBatchesInFlight {
			continue
		}
		reply := &pb.ImportResponse{Complete: len(waiting) == 0}
		if len(waiting) > 0 {
			reply.DurableSequence, waiting = waiting[0], waiting[1:]
		}
		if err := stream.Send(reply); err != nil || reply.Complete {
			return err
		}
	}
}
