package guard

import (
	"context"
	"testing"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestSpan_UnknownOutcomeIsAnErrorUnlessTheCallerCanceled(t *testing.T) {
	for cancels, want := range map[bool]string{true: "", false: string(apierr.UnknownOutcome)} {
		tracer, spans := recorded.New(1)
		ctx, cancel := context.WithCancel(deadline(t))
		s := New(Config{Tracer: tracer})
		s.Register(serviceWith("a.Service", func(ctx context.Context) error {
			if cancels {
				cancel()
				<-ctx.Done()
			}
			return &authz.Error{Reason: apierr.UnknownOutcome}
		}))
		_ = client(t, s).Invoke(ctx, "/a.Service/Do", &emptypb.Empty{}, &emptypb.Empty{})
		cancel()
		harness.Eventually(t, "the span has ended", func() bool { return len(spans.Below(recorded.Root)) > 0 })
		if got := spans.Attribute("a.Service/Do", "error.type"); got != want || spans.Failure("a.Service/Do") != want {
			t.Errorf("canceled %v: got the error %q, want %q", cancels, got, want)
		}
	}
}
