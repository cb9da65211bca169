package guard

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

// maxHeaderBytes limits the headers of one request, in addition to Config.MaxTokenBytes. HTTP/2
// compresses them, and all open requests of a connection keep theirs.
const maxHeaderBytes = 16 << 10

// limitAnonymousHeaders applies maxHeaderBytes to gRPC methods that the guard does not
// authenticate. Anybody can keep such calls open; all others end unless their token is valid.
func (s *Server) limitAnonymousHeaders(ctx context.Context, call *tap.Info) (context.Context, error) {
	if m := s.methodAt(call.FullMethodName); m != nil && m.Auth == AuthKey {
		return ctx, nil
	}
	size := 0
	for name, values := range call.Header {
		for _, value := range values {
			size += len(name) + len(value) + 32 // RFC 9113, 6.5.2
		}
	}
	if size > maxHeaderBytes {
		return nil, status.Errorf(codes.InvalidArgument, "the headers have %d bytes, and the limit of this method is %d; it needs no ID token", size, maxHeaderBytes)
	}
	return ctx, nil
}
