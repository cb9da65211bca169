package native

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func reason(err error) string {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// wide returns a server with so many tuples that Read blocks if the client does not receive them.
func wide(t *testing.T) *fixture {
	t.Helper()
	f, _ := openWithShortStall(t)
	f.widen(t)
	return f
}

// widen writes enough tuples to make Read block until the client receives them.
func (f *fixture) widen(t *testing.T) {
	t.Helper()
	for i := range 20 {
		var texts []string
		for j := range 1000 {
			texts = append(texts, fmt.Sprintf("doc:%d-%d#viewer@user:somebody-with-a-name-that-takes-room", i, j))
		}
		f.touch(t, texts...)
	}
}

func (f *fixture) startRead(t *testing.T) grpc.ServerStreamingClient[pembav1.ReadResponse] {
	t.Helper()
	stream, err := f.tuples.Read(deadline(t), &pembav1.ReadRequest{Filter: &pembav1.TupleFilter{Type: "doc"}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	return stream
}

func drain(stream grpc.ServerStreamingClient[pembav1.ReadResponse]) error {
	for {
		if _, err := stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func TestRead_StalledClientReleasesItsSlot(t *testing.T) {
	f := wide(t)
	stalled := f.startRead(t)
	// The stalled Read fills its flow control window, and the server cuts it off. The client sees the error
	// after it has read the messages that were already sent.
	<-awaitFreeSlot(f)
	if err := drain(stalled); reason(err) != "SLOW_READER" {
		t.Errorf("got %v, want SLOW_READER", err)
	}
}

// awaitFreeSlot returns a channel that is closed once a new Read gets the server's only slot for reads.
func awaitFreeSlot(f *fixture) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			stream, err := f.tuples.Read(context.Background(), &pembav1.ReadRequest{Filter: &pembav1.TupleFilter{Type: "doc", Id: "0-0"}})
			if err == nil && drain(stream) == nil {
				return
			}
		}
	}()
	return done
}
