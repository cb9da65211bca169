//go:build linux

package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// followers is a separate process with many clients that replicate or watch a tenant, each over its
// own connection. In production such clients run on other machines. So the process runs at the lowest
// priority and discards the data that it receives.
type followers struct {
	cmd *exec.Cmd
	// The process ends when input is closed, which also happens if the benchmark is killed.
	input  io.Closer
	output *bufio.Reader
}

// followVariable names the environment variable that makes the test binary act as the followers. Its
// value is "copies ADDRESS NUMBER" or "watches ADDRESS NUMBER".
const followVariable = "PEMBA_BENCH_FOLLOW"

func TestMain(m *testing.M) {
	var what, addr string
	var clients int
	if n, _ := fmt.Sscan(os.Getenv(followVariable), &what, &addr, &clients); n == 3 {
		if err := follow(what, addr, clients); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// follow starts n followers. what is "copies" or "watches".
func (e *embedded) follow(b *testing.B, what string, n int) *followers {
	b.Helper()
	program, err := os.Executable()
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.Command("chrt", "-i", "0", program)
	cmd.Env = append(os.Environ(), fmt.Sprint(followVariable, "=", what, " ", e.addr, " ", n))
	input, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	return &followers{cmd, input, bufio.NewReader(output)}
}

// await waits until every follower has received the data that existed when it started.
func (f *followers) await(b *testing.B) {
	b.Helper()
	if line, err := f.output.ReadString('\n'); line != "complete\n" {
		b.Fatalf("followers: %q, %v", line, err)
	}
}

func (f *followers) end() {
	f.input.Close()
	_ = f.cmd.Wait()
}

// follow is the main function of the followers' process. It prints "complete" when all followers have
// caught up, and returns when its standard input is closed.
func follow(what, addr string, n int) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	var started sync.WaitGroup
	for range n {
		conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		started.Add(1)
		go func() { cancel(receive(ctx, pb.NewTupleServiceClient(conn), what, started.Done)) }()
	}
	go func() {
		started.Wait()
		fmt.Println("complete")
	}()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel(nil)
	}()
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// receive reads one stream until ctx ends. It calls complete after the first message that has a token.
func receive(ctx context.Context, tuples pb.TupleServiceClient, what string, complete func()) error {
	var next func() (interface{ GetToken() string }, error)
	if what == "copies" {
		s, err := tuples.Replicate(ctx)
		if err != nil {
			return err
		}
		_ = s.Send(&pb.ReplicateRequest{Start: &pb.ReplicateStart{}, Ping: 1}) // if this fails, Recv returns the error
		next = func() (interface{ GetToken() string }, error) { return s.Recv() }
	} else {
		s, err := tuples.Watch(ctx, &pb.WatchRequest{})
		if err != nil {
			return err
		}
		next = func() (interface{ GetToken() string }, error) { return s.Recv() }
	}
	for isComplete := false; ; {
		m, err := next()
		if err != nil {
			return err
		}
		if m.GetToken() != "" && !isComplete {
			isComplete = true
			complete()
		}
	}
}
