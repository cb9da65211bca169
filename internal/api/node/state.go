package node

import (
	"context"
	"io"
	"slices"

	"google.golang.org/grpc"

	nodev1 "github.com/pemba-authz/pemba/proto/pemba/node/v1"
)

// statePartBytes is the size of one message of a node's state.
const statePartBytes = 64 << 10

func (s *server) ReadState(_ *nodev1.ReadStateRequest, stream grpc.ServerStreamingServer[nodev1.ReadStateResponse]) error {
	if err := s.service.WriteState(stateWriter{stream}); err != nil {
		return statusOf(err)
	}
	return nil
}

// A stateWriter sends the bytes of a node's state.
type stateWriter struct {
	stream grpc.ServerStreamingServer[nodev1.ReadStateResponse]
}

func (w stateWriter) Write(b []byte) (int, error) {
	sent := 0
	for part := range slices.Chunk(b, statePartBytes) {
		// gRPC may still read the message after Send has returned, and the caller reuses b.
		if err := w.stream.Send(&nodev1.ReadStateResponse{Data: slices.Clone(part)}); err != nil {
			return sent, err
		}
		sent += len(part)
	}
	return sent, nil
}

func (p *peer) ReadState(ctx context.Context) (io.Reader, error) {
	c, err := p.peers.conn(p.addr, p.name)
	if err != nil {
		return nil, err
	}
	stream, err := nodev1.NewNodeServiceClient(c).ReadState(ctx, &nodev1.ReadStateRequest{})
	if err != nil {
		return nil, err
	}
	return &stateReader{stream: stream}, nil
}

// A stateReader receives the bytes of a node's state.
type stateReader struct {
	stream grpc.ServerStreamingClient[nodev1.ReadStateResponse]
	// unread is the rest of the last message.
	unread []byte
}

func (r *stateReader) Read(b []byte) (int, error) {
	for len(r.unread) == 0 {
		reply, err := r.stream.Recv()
		if err != nil {
			return 0, err
		}
		r.unread = reply.GetData()
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}
