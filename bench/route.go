package bench

import (
	"context"

	"google.golang.org/grpc"
)

// route is the connection of one caller. It moves to the next one after a failure.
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
