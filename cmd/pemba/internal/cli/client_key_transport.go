package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/internal/clienttls"
)

// dialOptions returns gRPC options that attach the current key to each call.
func (f *keyFile) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(f.interceptUnary), grpc.WithChainStreamInterceptor(f.interceptStream)}
}

// verdictOf infers from the result of a gRPC call whether the server accepted the key.
func verdictOf(method string, err error) keyVerdict {
	switch code := CodeOf(err); {
	case err == nil, errors.Is(err, io.EOF):
		return keyAccepted
	case code == codes.Unauthenticated && !strings.Contains(method, ".iam."):
		// IAM methods are excluded because they also return Unauthenticated for a bad credential in the
		// request body, even when the key is valid.
		return keyRejected
	case code == codes.PermissionDenied && failover.Reason(err) == "":
		// SpiceDB returns this code for a wrong key.
		return keyRejected
	}
	return keyUnverified
}

func (f *keyFile) interceptUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) (err error) {
	f.use(ctx, func(key string) keyVerdict {
		err = invoke(ctx, method, request, reply, conn, append([]grpc.CallOption{grpc.PerRPCCredentials(Bearer(key))}, options...)...)
		return verdictOf(method, err)
	})
	return err
}

func (f *keyFile) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	key := f.current()
	stream, err := open(ctx, desc, conn, method, append([]grpc.CallOption{grpc.PerRPCCredentials(Bearer(key))}, options...)...)
	if err != nil {
		return nil, err
	}
	return &keyStream{ClientStream: stream, file: f, method: method, key: key}, nil
}

// A keyStream is a gRPC stream that authenticates with a keyFile. If the key is rejected, the keyStream
// cannot retry, because only the caller knows how to resume the stream. Instead, as long as a retry may
// succeed, it reports the rejection as UNAVAILABLE. That code makes the caller reopen the stream.
type keyStream struct {
	grpc.ClientStream
	file        *keyFile
	method, key string
	isAccepted  bool
}

func (s *keyStream) RecvMsg(into any) error {
	err := s.ClientStream.RecvMsg(into)
	switch verdict := verdictOf(s.method, err); {
	case verdict == keyAccepted && !s.isAccepted:
		s.isAccepted = true
		s.file.accept(s.key)
	case verdict == keyRejected && s.file.reject(s.key):
		temporary := failover.Status(err).Proto()
		temporary.Code = int32(codes.Unavailable)
		return status.ErrorProto(temporary)
	}
	return err
}

// A keyTransport sends HTTP requests with the current key of a keyFile. It may retry a request, so requests
// with a body must set GetBody.
type keyTransport struct {
	clienttls.Transport
	file *keyFile
}

func (t keyTransport) RoundTrip(r *http.Request) (reply *http.Response, err error) {
	t.file.use(r.Context(), func(key string) keyVerdict {
		attempt := r.Clone(r.Context())
		attempt.Header.Set("Authorization", "Bearer "+key)
		if reply != nil {
			reply.Body.Close()
			reply = nil
			if r.GetBody != nil {
				attempt.Body, err = r.GetBody()
			}
		}
		if err == nil {
			reply, err = t.Transport.RoundTrip(attempt)
		}
		switch {
		case err != nil:
			return keyUnverified
		case reply.StatusCode == http.StatusOK:
			return keyAccepted
		case reply.StatusCode == http.StatusUnauthorized, reply.StatusCode == http.StatusForbidden:
			return keyRejected
		}
		return keyUnverified
	})
	return reply, err
}

// A bearerTransport sends HTTP requests with a key that never changes.
type bearerTransport struct {
	clienttls.Transport
	key string
}

func (t bearerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+t.key)
	return t.Transport.RoundTrip(r)
}
