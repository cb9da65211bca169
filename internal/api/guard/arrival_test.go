package guard

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// A request that never ends must not hold memory. Strangers can send as many as they like.
func TestArrival_UnfinishedRequestsOfStrangersEnd(t *testing.T) {
	own := does("a.Own", func(context.Context) error { return nil })
	own.SelfAuthenticating = true
	s := New(Config{Clients: Keys(right), Log: discard, MaxStall: 50 * time.Millisecond})
	s.Register(own)
	addr := serve(t, s)
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	for _, method := range []string{"/a.Own/Do", healthpb.Health_Check_FullMethodName, healthpb.Health_Watch_FullMethodName} {
		body, rest := io.Pipe()
		t.Cleanup(func() { rest.Close() })
		r, err := http.NewRequestWithContext(deadline(t), "POST", "http://"+addr+method, io.MultiReader(strings.NewReader("\x00\x00\x00\x00\x09begin"), body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/grpc")
		got, err := transport.RoundTrip(r)
		if err != nil {
			t.Errorf("%s: %v", method, err)
			continue
		}
		got.Body.Close()
		if got.Header.Get("Grpc-Status") != "4" {
			t.Errorf("%s: %v", method, got.Header)
		}
	}
}
