package guard

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	"github.com/pemba-authz/pemba/internal/testing/allocations"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// right admits one key, whose name is "app".
func right(key string) (string, bool) { return "app", key == "right" }

func withKey(ctx context.Context, value string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", value)
}

func TestAdmission_ThoseWhoWriteAreCalledByTheirKey(t *testing.T) {
	var callers []authz.Caller
	desc := pembav1.TupleService_ServiceDesc
	desc.Methods = []grpc.MethodDesc{{MethodName: "Write", Handler: func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		callers = append(callers, Caller(ctx))
		return nil, nil
	}}}
	for _, g := range []guard{{}, {clients: Keys(right)}} {
		ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs("authorization", "Bearer right"))
		if _, err := g.around(Service{Desc: &desc}).Methods[0].Handler(nil, ctx, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	if len(callers) != 2 || callers[0].Name != "anonymous" || callers[1].Name != "app" {
		t.Errorf("got %v", callers)
	}
}

func TestGuard_AllocatesNothingWithoutKeys(t *testing.T) {
	desc := pembav1.PermissionService_ServiceDesc
	desc.Methods = []grpc.MethodDesc{{MethodName: "Check", Handler: func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
		return nil, nil
	}}}
	tracer, _ := recorded.New(0.000001)
	for name, c := range map[string]struct {
		guard guard
		most  float64
	}{
		"bare":      {guard{}, 0},
		"watched":   {guard{meter: &telemetry.Meter{}, tracer: tracer}, 0},
		"with keys": {guard{clients: Keys(right)}, 1}, // gRPC copies the header's values
	} {
		handler := c.guard.around(Service{Desc: &desc, Question: true}).Methods[0].Handler
		ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs("authorization", "Bearer right"))
		if n := allocations.PerRun(1000, c.most, func() { _, _ = handler(nil, ctx, nil, nil) }); n > c.most {
			t.Errorf("%s: a call allocates %v times, want %v", name, n, c.most)
		}
	}
}

func TestCertificateName_IsThatOfAVerifiedCertificate(t *testing.T) {
	spiffe, err := url.Parse("spiffe://example/billing")
	if err != nil {
		t.Fatal(err)
	}
	for want, c := range map[string]*x509.Certificate{
		"cn":                       {Subject: pkix.Name{CommonName: "cn"}},
		"dns":                      {Subject: pkix.Name{CommonName: "cn"}, DNSNames: []string{"dns", "second"}},
		"spiffe://example/billing": {DNSNames: []string{"dns"}, URIs: []*url.URL{spiffe}},
	} {
		shown := tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}}
		if got, _ := certificateName(credentials.TLSInfo{State: shown}); got != "" {
			t.Errorf("%s: %q is the name of one that is not verified", want, got)
		}
		shown.VerifiedChains = [][]*x509.Certificate{{c}}
		if got, _ := certificateName(credentials.TLSInfo{State: shown}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
