package guard

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/allocations"
)

// findKey knows one key, "right", which belongs to the caller "app".
func findKey(key string) (string, bool) { return "app", key == "right" }

func withKey(ctx context.Context, value string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", value)
}

// idleTransport is a fake gRPC stream without a network connection. It implements only the methods that the
// guard calls for a handler that reads nothing.
type idleTransport struct {
	grpc.ServerTransportStream
	transportStream
}

func (idleTransport) Context() context.Context { return context.Background() }
func (idleTransport) RecvCompress() string     { return "" }

// directCheck returns a function that makes a gRPC call of KindCheck through the guard, without a network.
func directCheck(t testing.TB, c Config) func() {
	response := &emptypb.Empty{}
	service := Service{Rules: Rules{"Do": {Kind: KindCheck}}, Desc: &grpc.ServiceDesc{ServiceName: "a.Service", Methods: []grpc.MethodDesc{
		{MethodName: "Do", Handler: func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
			return response, nil
		}},
	}}}
	handler, from := New(c).wrapService(service).Methods[0].Handler, &conn{}
	from.owner.Store(&otherCaller)
	ctx := peer.NewContext(context.Background(), &peer.Peer{AuthInfo: from})
	ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", "Bearer right"))
	ctx = grpc.NewContextWithServerTransportStream(ctx, idleTransport{})
	return func() {
		encoded, err := handler(nil, ctx, nil, nil)
		if err != nil {
			t.Error(err)
			return
		}
		// gRPC frees a response when it has sent it.
		encoded.(*outgoing).Free()
	}
}

// A check allocates its call, the function that receives its request, and two values for the encoded response.
func TestAdmission_AllocatesLittleForChecks(t *testing.T) {
	tracer, _ := recorded.New(0)
	for name, c := range map[string]struct {
		config Config
		limit  float64
	}{
		"measured":  {Config{Meter: &telemetry.Meter{}}, 4},
		"unsampled": {Config{Tracer: tracer}, 6}, // the SDK allocates a span and its context
		"slow log":  {Config{SlowRequestThreshold: 1 << 60}, 5},
		"with keys": {Config{Authenticator: Keys(findKey)}, 5}, // gRPC copies the header's values
	} {
		if n := allocations.PerRun(1000, c.limit, directCheck(t, c.config)); n > c.limit {
			t.Errorf("%s: a call allocates %v times, want %v", name, n, c.limit)
		}
	}
}

func TestAdmission_FindsTheShare(t *testing.T) {
	subject := func(ctx context.Context) (subject, group string) {
		return strings.Join(metadata.ValueFromIncomingContext(ctx, "subject"), ""), "acme"
	}
	for _, c := range []struct {
		clients       Authenticator
		auth          Auth
		header, value string
		want          string
	}{
		{Keys(findKey), AuthKey, "authorization", "Bearer right", "clients: key app: key app"},
		{limitedTo("shop"), AuthKey, "a", "b", "clients: caller app of tenant shop: tenant shop"},
		{limitedTo("shop-*", "bank"), AuthKey, "a", "b", "clients: caller app of tenants shop-*,bank: tenants shop-*,bank"},
		{nil, AuthKey, "a", "b", "clients: address 127.0.0.1: address 127.0.0.1"},
		{Keys(findKey), AuthByAdapter, "subject", "ann", "clients: caller ann of organization acme: organization acme"},
		{Keys(findKey), AuthByAdapter, "a", "b", "anonymous: address 127.0.0.1: pool anonymous"},
		{Keys(findKey), AuthNone, "subject", "ann", "anonymous: address 127.0.0.1: pool anonymous"},
		{Keys(findKey), AuthLogin, "a", "b", "logins: address 127.0.0.1: pool logins"},
		{Keys(findKey), AuthProbe, "a", "b", "health: pool health: pool health"},
	} {
		service := withAuth(c.auth, serviceWith("a.Service", func(ctx context.Context) error {
			if got := fmt.Sprintf("%s: %s: %s", callOf(ctx).pool.name, callOf(ctx).owner, work.Of(ctx).Owner()); got != c.want {
				t.Errorf("pool, caller and owner of the work are %q, want %q", got, c.want)
			}
			return nil
		}))
		service.Subject = subject
		s := New(Config{Authenticator: c.clients})
		s.Register(service)
		if err := invoke(metadata.AppendToOutgoingContext(deadline(t), c.header, c.value), client(t, s), "a.Service"); err != nil {
			t.Error(err)
		}
	}
}

func TestCertificateClient_RequiresAVerifiedCertificate(t *testing.T) {
	spiffe, err := url.Parse("spiffe://example/billing")
	if err != nil {
		t.Fatal(err)
	}
	for want, c := range map[string]*x509.Certificate{
		"cn":                       {Subject: pkix.Name{CommonName: "cn"}},
		"dns":                      {Subject: pkix.Name{CommonName: "cn"}, DNSNames: []string{"dns", "second"}},
		"spiffe://example/billing": {DNSNames: []string{"dns"}, URIs: []*url.URL{spiffe}},
	} {
		chain := tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}}
		if got := certificateCaller(&chain).Name; got != "" {
			t.Errorf("%s: %q is the name of one that is not verified", want, got)
		}
		chain.VerifiedChains = [][]*x509.Certificate{{c}}
		if got := certificateCaller(&chain).Name; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// limitedTo returns an Authenticator whose only caller may use these tenants.
func limitedTo(tenants ...string) Authenticator {
	caller := authz.Caller{Name: "app", Credential: CredentialKey, Privileges: &authz.Privileges{Scopes: authz.AllScopes, Tenants: tenants}}
	return func(context.Context, string, string) (authz.Caller, error) { return caller, nil }
}
