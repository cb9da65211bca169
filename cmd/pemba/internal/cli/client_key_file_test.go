package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
)

// putKey writes a key file, or removes it if the key is "missing".
func putKey(t *testing.T, name, key string) {
	t.Helper()
	err := os.WriteFile(name, []byte(key), 0o600)
	if key == "missing" {
		err = errors.Join(err, os.Remove(name))
	}
	if err != nil {
		t.Error(err)
	}
}

func TestKeyFile_SurvivesARotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "key")
		putKey(t, name, "first")
		f, err := openKeyFile(name, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct{ name, file, valid, wantSent string }{
			{"a key that is wrong from the start", "first", "", "first"},
			{"the first acceptance", "first", "first", "first"},
			{"a missing file", "missing", "first", "first"},
			{"an empty file", "", "first", "first"},
			{"a half-written file", "sec", "first", "sec first"},
			{"the file is still half-written", "sec", "first", "first"},
			{"the file changes before the server", "second", "first", "second first"},
			{"the server follows", "second", "second", "first second"},
			{"both keys are valid", "third\n", "second third", "third"},
			{"a revoked key", "third", "", "third third third third third"},
		} {
			putKey(t, name, step.file)
			<-time.After(rereadInterval)
			var sent []string
			f.use(t.Context(), func(key string) keyVerdict {
				sent = append(sent, key)
				if slices.Contains(strings.Fields(step.valid), key) {
					return keyAccepted
				}
				return keyRejected
			})
			if got := strings.Join(sent, " "); got != step.wantSent {
				t.Errorf("%s: got requests with %q, want %q", step.name, got, step.wantSent)
			}
		}
	})
}

// A source may reject requests for one OpenFGA store and serve the others. The successful requests must not
// extend the retries of the rejected one.
func TestKeyFile_ReportsARejectionWhileOtherRequestsSucceed(t *testing.T) {
	for _, timeout := range []time.Duration{10 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			const retryTimeout = 10 * time.Second
			f := &keyFile{name: filepath.Join(t.TempDir(), "missing"), retryTimeout: retryTimeout, key: "key"}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			start := time.Now()
			f.use(ctx, func(key string) keyVerdict {
				f.accept(key)
				return keyRejected
			})
			if took := time.Since(start); took > retryTimeout || took >= timeout {
				t.Errorf("timeout %v: got the refusal after %v, want it within %v and before the timeout", timeout, took, retryTimeout)
			}
		})
	}
}

// A rotatingServer accepts each key once. It then replaces the key, in its file too.
type rotatingServer struct {
	health.UnimplementedHealthServer
	t    *testing.T
	file string
	// rejection is the code for a wrong key.
	rejection codes.Code
	accepted  atomic.Int64
}

func newRotatingServer(t *testing.T, rejection codes.Code) *rotatingServer {
	s := &rotatingServer{t: t, file: filepath.Join(t.TempDir(), "key"), rejection: rejection}
	putKey(t, s.file, s.key())
	return s
}

func (s *rotatingServer) key() string { return "key" + strings.Repeat("x", int(s.accepted.Load())) }

func (s *rotatingServer) admit(authorization ...string) error {
	if !slices.Equal(authorization, []string{"Bearer " + s.key()}) {
		return status.Error(s.rejection, "wrong key")
	}
	s.accepted.Add(1)
	putKey(s.t, s.file, s.key())
	return nil
}

func (s *rotatingServer) Check(ctx context.Context, _ *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
	return &health.HealthCheckResponse{}, s.admit(metadata.ValueFromIncomingContext(ctx, "authorization")...)
}

func (s *rotatingServer) Watch(_ *health.HealthCheckRequest, stream health.Health_WatchServer) error {
	if err := s.admit(metadata.ValueFromIncomingContext(stream.Context(), "authorization")...); err != nil {
		return err
	}
	if err := stream.Send(&health.HealthCheckResponse{}); err != nil {
		return err
	}
	return status.Error(s.rejection, "the key has been revoked")
}

func TestServers_ReadTheKeyFileAgain(t *testing.T) {
	for _, rejection := range []codes.Code{codes.Unauthenticated, codes.PermissionDenied} {
		source := newRotatingServer(t, rejection)
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		health.RegisterHealthServer(server, source)
		go func() { _ = server.Serve(listener) }() // returns when the server stops
		defer server.Stop()
		s, err := (&Env{Addrs: listener.Addr().String(), Timeout: time.Minute, CredentialFlags: CredentialFlags{KeyFile: source.file}}).Dial()
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		messages := 0
		watch := client.Stream[health.HealthClient, health.HealthCheckRequest, health.HealthCheckResponse]{
			Stub: health.NewHealthClient, Method: health.HealthClient.Watch, Kind: client.Endless,
			NextRequest: func() *health.HealthCheckRequest { return &health.HealthCheckRequest{} },
			Handle: func(*health.HealthCheckResponse) error {
				messages++
				if messages == 3 {
					return failover.ErrStop
				}
				return nil
			},
		}
		if err := Receive(t.Context(), s, &watch); err != nil {
			t.Errorf("%s: a watch got %v after %d keys, want 3", rejection, err, messages)
		}
		if _, err := health.NewHealthClient(s).Check(t.Context(), &health.HealthCheckRequest{}); err != nil {
			t.Errorf("%s: a unary call got %v, want no error", rejection, err)
		}
	}
}

func TestSourceFlags_ReadTheKeyFileAgain(t *testing.T) {
	source := newRotatingServer(t, codes.Unauthenticated)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || string(body) != "{}" || source.admit(r.Header.Values("Authorization")...) != nil {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	client, err := (&SourceFlags{credentials: CredentialFlags{KeyFile: source.file}}).HTTPClient(&Env{Timeout: time.Minute}, server.URL, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer client.CloseIdleConnections()
	for i := range 2 {
		reply, err := client.Post(server.URL, "application/json", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()
		if reply.StatusCode != http.StatusOK {
			t.Errorf("request %d: got %s, want 200", i, reply.Status)
		}
	}
}
