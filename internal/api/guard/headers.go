package guard

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

// maxHeaderBytes limits the headers of one request. Config.MaxTokenBytes adds to it. The limit is low
// because HTTP/2 makes large headers cheap to send, and every open request keeps its headers in memory.
const maxHeaderBytes = 16 << 10

// limitAnonymousHeaders denies the extra room of Config.MaxTokenBytes to gRPC methods that the guard does
// not authenticate, because anybody can keep such calls open. Calls of other methods end at once unless
// their token is valid.
func (s *Server) limitAnonymousHeaders(ctx context.Context, call *tap.Info) (context.Context, error) {
	if m := s.methodAt(call.FullMethodName); m != nil && m.Auth == AuthKey {
		return ctx, nil
	}
	// HTTP/2 counts this many bytes for each field, besides its name and value (RFC 9113, 6.5.2).
	const fieldOverhead = 32
	size := 0
	for name, values := range call.Header {
		for _, value := range values {
			size += len(name) + len(value) + fieldOverhead
		}
	}
	if size > maxHeaderBytes {
		return nil, status.Errorf(codes.InvalidArgument,
			"the headers have %d bytes, and the limit of this method is %d; it needs no ID token", size, maxHeaderBytes)
	}
	return ctx, nil
}
