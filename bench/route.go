package bench

import (
	"context"

	"google.golang.org/grpc"
)

// A route sends one caller's requests over one of several connections. The caller increments index
// to switch to the next connection after a failure.
type route struct {
	conns []*grpc.ClientConn
	index int
}

func (r *route) conn() *grpc.ClientConn { return r.conns[r.index%len(r.conns)] }

func (r *route) Invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	return r.conn().Invoke(ctx, method, request, reply, options...)
}

func (r *route) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return r.conn().NewStream(ctx, desc, method, options...)
}
