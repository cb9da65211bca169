package guard

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// failing returns a method and a stream that fail as fail does, with the guard around them.
func failing(fail func() error) (*grpc.ServiceDesc, *telemetry.Meter) {
	meter := &telemetry.Meter{}
	return guard{meter: meter}.around(Service{Status: written, Desc: &grpc.ServiceDesc{
		ServiceName: "a.Service",
		Methods: []grpc.MethodDesc{{MethodName: "Do", Handler: func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
			return &emptypb.Empty{}, fail()
		}}},
		Streams: []grpc.StreamDesc{{StreamName: "Watch", Handler: func(any, grpc.ServerStream) error { return fail() }}},
	}}), meter
}

// idleStream is a stream without a client.
type idleStream struct{ grpc.ServerStream }

func (idleStream) Context() context.Context { return context.Background() }

func TestGuard_PanicIsInternalAndNeverAllowed(t *testing.T) {
	service, meter := failing(func() error { panic("secret detail") })
	reply, methodErr := service.Methods[0].Handler(nil, context.Background(), nil, nil)
	if reply != nil {
		t.Errorf("got reply %v after a panic", reply)
	}
	for _, err := range []error{methodErr, service.Streams[0].Handler(nil, idleStream{})} {
		if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want INTERNAL without the panic's text", err)
		}
	}
	for _, m := range meter.Stats() {
		if m.Codes[codes.Internal] != 1 || m.InFlight != 0 {
			t.Errorf("counted %+v", m)
		}
	}
	if e := Panicked("secret detail"); !strings.Contains(e.Err.Error(), "secret detail") || !strings.Contains(e.Err.Error(), "service_test.go") {
		t.Errorf("the cause lacks the panic or its stack: %v", e.Err)
	}
}

func TestGuard_NoReplyWithAnError(t *testing.T) {
	service, _ := failing(func() error { return &authz.Error{Code: authz.NotFound, Reason: "WHY", Message: "m"} })
	if reply, err := service.Methods[0].Handler(nil, context.Background(), nil, nil); reply != nil || status.Code(err) != codes.NotFound {
		t.Errorf("got %v, %v", reply, err)
	}
}
