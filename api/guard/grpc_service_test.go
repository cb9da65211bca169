package guard

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// serveFailing serves a unary method, Do, and a stream, Watch. Both return the result of fail.
func serveFailing(t *testing.T, c Config, fail func(context.Context) error) *grpc.ClientConn {
	service := serviceWith("a.Service", fail)
	service.Status = nil
	service.Rules["Watch"] = Rule{Kind: KindLongStream}
	watch := func(_ any, s grpc.ServerStream) error { return fail(s.Context()) }
	service.Desc.Streams = []grpc.StreamDesc{{StreamName: "Watch", ServerStreams: true, Handler: watch}}
	s := New(c)
	s.Register(service)
	return client(t, s)
}

func TestService_HidesAndLogsInternalErrors(t *testing.T) {
	for _, fail := range []func(context.Context) error{
		func(context.Context) error { panic("secret detail") },
		func(context.Context) error { return errors.New("secret detail") },
		func(context.Context) error {
			return &authz.Error{Reason: "INTERNAL", Message: "secret", Err: errors.New("secret detail")}
		},
	} {
		var log bytes.Buffer
		meter := &telemetry.Meter{}
		conn := serveFailing(t, Config{Meter: meter, Log: slog.New(slog.NewTextHandler(&log, nil))}, fail)
		for _, method := range []string{"/a.Service/Do", "/a.Service/Watch"} {
			log.Reset()
			err := conn.Invoke(deadline(t), method, &emptypb.Empty{}, &emptypb.Empty{})
			if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") || !strings.Contains(log.String(), "secret detail") {
				t.Errorf("%s: got %v and the log %q, want INTERNAL with its cause only in the log", method, err, &log)
			}
		}
		for _, m := range meter.Stats() {
			if m.Codes[codes.Internal] != 1 || m.InFlight != 0 {
				t.Errorf("counted %+v, want one internal error and no open request", m)
			}
		}
	}
	if e := PanicError("p"); !strings.Contains(e.Err.Error(), "grpc_service_test.go") {
		t.Errorf("the cause lacks the stack: %v", e.Err)
	}
}

func TestService_CallsWithoutDeadlineGetTheDefault(t *testing.T) {
	for name, wait := range map[string]func(context.Context){
		"waits": func(ctx context.Context) { <-ctx.Done() },
		"computes": func(ctx context.Context) {
			for ctx.Err() == nil {
				runtime.Gosched()
			}
		},
	} {
		conn := serveFailing(t, Config{MaxWait: 20 * time.Millisecond}, func(ctx context.Context) error {
			wait(ctx)
			return context.Cause(ctx)
		})
		if err := invoke(t.Context(), conn, "a.Service"); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("%s: got %v, want DEADLINE_EXCEEDED", name, err)
		}
	}
}

func TestService_StartsNoTimerUnlessTheHandlerWaits(t *testing.T) {
	conn := serveFailing(t, Config{}, func(ctx context.Context) error {
		if ctx.Err() != nil || callOf(ctx).timed.Load() != nil {
			t.Error("a timer has started")
		}
		return nil
	})
	if err := invoke(t.Context(), conn, "a.Service"); err != nil {
		t.Error(err)
	}
}

func TestErrorTable_CoversEveryCode(t *testing.T) {
	seen := map[codes.Code]bool{codes.OK: true}
	for code := apierr.CodeInvalidArgument; code <= apierr.CodeAborted; code++ {
		if seen[GRPCCode(code)] {
			t.Errorf("code %d has no gRPC code of its own", code)
		}
		seen[GRPCCode(code)] = true
	}
}
