package guard

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestProbeGRPC_AcceptsTheLinkedVersion(t *testing.T) {
	if err := ProbeGRPC(); err != nil {
		t.Error(err)
	}
	if !strings.HasPrefix(grpc.Version, supportedGRPC+".") {
		t.Errorf("go.mod selects gRPC %s, but supportedGRPC is %s; update it if the flood tests of package server pass", grpc.Version, supportedGRPC)
	}
}

// withPublicStream replaces gRPC's stream by one that has only the documented methods, as another
// version of gRPC might.
func withPublicStream(ctx context.Context) context.Context {
	public := struct{ grpc.ServerTransportStream }{grpc.ServerTransportStreamFromContext(ctx)}
	return grpc.NewContextWithServerTransportStream(ctx, public)
}

func TestProbeGRPC_NamesBothVersionsIfMethodsAreMissing(t *testing.T) {
	err := probe(func(ctx context.Context) error {
		_, err := transportOf(withPublicStream(ctx))
		return err
	})
	for _, want := range []string{"links google.golang.org/grpc v" + grpc.Version, "supports v" + supportedGRPC + ".x"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestService_FailsWithoutPanicIfMethodsAreMissing(t *testing.T) {
	service := serviceWith("a.Service", func(context.Context) error {
		t.Error("the handler was called")
		return nil
	})
	handler := New(Config{Log: discard}).wrapService(service).Methods[0].Handler
	if _, err := handler(nil, withPublicStream(t.Context()), nil, nil); status.Code(err) != codes.Internal {
		t.Errorf("got %v, want INTERNAL", err)
	}
}
