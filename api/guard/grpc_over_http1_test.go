package guard

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func TestPort_RejectsRequestsOnTheWrongProtocol(t *testing.T) {
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey)}, nil, func(t *testing.T, s *fixture) {
		for _, c := range []struct {
			isHTTP2         bool
			contentType, te string
			// want is part of the body or of gRPC's status message.
			want string
		}{
			{false, "application/grpc", "trailers", "grpc_pass"},
			{false, "application/grpc+proto", "", "grpc_pass"},
			{false, "application/grpc-web", "", "PATH_NOT_FOUND"},
			{true, "application/json", "", "invalid gRPC request content-type"},
			{true, "", "", "invalid gRPC request content-type"},
			{true, "application/grpc", "trailers", "unknown service"},
		} {
			transport := &http.Transport{TLSClientConfig: s.tls.Clone(), Protocols: new(http.Protocols)}
			if s.tls != nil {
				transport.TLSClientConfig.NextProtos = nil
			}
			transport.Protocols.SetHTTP1(!c.isHTTP2)
			transport.Protocols.SetHTTP2(c.isHTTP2)
			transport.Protocols.SetUnencryptedHTTP2(c.isHTTP2)
			defer transport.CloseIdleConnections()
			r, err := http.NewRequestWithContext(deadline(t), "POST", s.url+"/service/Method", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Content-Type", c.contentType)
			r.Header.Set("Te", c.te)
			got, err := transport.RoundTrip(r)
			if err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
			body, err := io.ReadAll(got.Body)
			if text := string(body) + got.Header.Get("Grpc-Message"); err != nil || !strings.Contains(text, c.want) {
				t.Errorf("%+v: got %s, %q, %v", c, got.Status, text, err)
			}
		}
	})
}

func TestPort_ServesGRPCClientsThatSendSettings(t *testing.T) {
	conn, err := grpc.NewClient(serve(t, New(Config{Log: discard})),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithInitialWindowSize(1<<20))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for range 2 {
		if _, err := healthpb.NewHealthClient(conn).Check(deadline(t), &healthpb.HealthCheckRequest{}); err != nil {
			t.Error(err)
		}
	}
}
