package guard

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/version"
	"io"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/harness"
)

var writeRule = Rule{Kind: KindWrite, Scopes: authz.ScopeCheck}

// serviceWith returns a service whose only method, Do, calls do.
func serviceWith(name string, do func(context.Context) error) Service {
	handler := func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		if err := decode(&emptypb.Empty{}); err != nil {
			return nil, err
		}
		return &emptypb.Empty{}, do(ctx)
	}
	return Service{Status: reasonStatus, Rules: Rules{"Do": writeRule}, Desc: &grpc.ServiceDesc{
		ServiceName: name, HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{{MethodName: "Do", Handler: handler}},
	}}
}

// A request describes a call that can be sent in any protocol.
type request struct {
	headers map[string]string
	// bytes is the size of the payload.
	bytes int
}

// protocols maps each protocol to a function that sends a request in it. The function returns the reason for
// the rejection, or "" if the request succeeded.
var protocols = map[string]func(*testing.T, *fixture, request) string{
	"gRPC": func(t *testing.T, s *fixture, r request) string {
		ctx := deadline(t)
		for name, value := range r.headers {
			ctx = metadata.AppendToOutgoingContext(ctx, name, value)
		}
		err := s.grpc.Invoke(ctx, "/a.Service/Do", wrapperspb.Bytes(make([]byte, r.bytes)), &emptypb.Empty{})
		if err != nil {
			return status.Convert(err).Message()
		}
		return ""
	},
	"HTTP": func(t *testing.T, s *fixture, r request) string {
		return post(t, s, "/do", make([]byte, r.bytes), r.headers)
	},
	"HTTP to gRPC": func(t *testing.T, s *fixture, r request) string {
		return post(t, s, "/json/do", append(bytes.Repeat([]byte(" "), r.bytes), "{}"...), r.headers)
	},
}

// post sends an HTTP request. It returns the reason or the message of the error, or "" if there is none.
func post(t *testing.T, f *fixture, path string, body []byte, headers map[string]string) string {
	t.Helper()
	sent, err := http.NewRequest("POST", f.url+path, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range headers {
		sent.Header.Set(name, value)
	}
	got, err := f.http.Do(sent)
	if err != nil {
		return err.Error()
	}
	defer got.Body.Close()
	var rejection struct {
		Reason, Message string
		Metadata        map[string]string
	}
	if err := json.NewDecoder(got.Body).Decode(&rejection); err != nil && !errors.Is(err, io.EOF) {
		t.Errorf("%d: %v", got.StatusCode, err)
	}
	reason := cmp.Or(harness.DetailedReason(rejection.Reason, rejection.Metadata), rejection.Message)
	if (got.StatusCode == http.StatusOK) != (reason == "") {
		t.Errorf("status %d with reason %q", got.StatusCode, reason)
	}
	return reason
}

// withAllProtocols runs a test in every protocol, both in plaintext and with TLS. Each handler calls do.
func withAllProtocols(t *testing.T, c Config, do func(context.Context), test func(t *testing.T, s *fixture, send func(request) string)) {
	t.Helper()
	withAndWithoutTLS(t, c, func(s *Server) {
		s.Register(serviceWith("a.Service", func(ctx context.Context) error { do(ctx); return nil }))
		s.Handle(Handler{Pattern: "POST /do", Rule: writeRule, Body: BodyOther, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			do(r.Context())
		})})
		s.Transcode(testTranscoding)
	}, func(t *testing.T, s *fixture) {
		for name, send := range protocols {
			t.Run(name, func(t *testing.T) { test(t, s, func(r request) string { return send(t, s, r) }) })
		}
	})
}

func noop(context.Context) {}

func TestRules_Keys(t *testing.T) {
	var caller authz.Caller
	noteCaller := func(ctx context.Context) { caller = CallerOf(ctx) }
	withAllProtocols(t, Config{Authenticator: Keys(findKey)}, noteCaller, func(t *testing.T, _ *fixture, send func(request) string) {
		for key, want := range map[string]string{"": "MISSING_KEY", "Basic right": "MISSING_KEY", "Bearer wrong": "INVALID_KEY", "Bearer right": ""} {
			r := request{headers: map[string]string{"authorization": key}}
			if got := send(r); got != want {
				t.Errorf("%q: got %q, want %q", key, got, want)
			}
		}
		if want := (authz.Caller{Name: "app", Credential: CredentialKey, Address: "127.0.0.1"}); caller != want {
			t.Errorf("the caller is %+v, want %+v", caller, want)
		}
	})
}

func TestRules_CertificatesNameTheCaller(t *testing.T) {
	var caller authz.Caller
	withAllProtocols(t, Config{}, func(ctx context.Context) { caller = CallerOf(ctx) }, func(t *testing.T, s *fixture, send func(request) string) {
		want := "anonymous"
		if s.tls != nil {
			want = "billing"
		}
		if got := send(request{}); got != "" || caller.Name != want {
			t.Errorf("got %q, the caller is %+v, want %s", got, caller, want)
		}
	})
}

// otherCaller is a caller that differs from every client in the tests.
var otherCaller = work.Tenant("other")

// fill makes two other owners take their full shares of b, which leaves one sixteenth of b free.
func fill(b *budget) (release func()) {
	third := work.Tenant("third")
	b.Force(otherCaller, b.Size*3/4)
	b.Force(third, b.Size*3/16)
	return func() {
		b.Release(otherCaller, b.Size*3/4)
		b.Release(third, b.Size*3/16)
	}
}

func TestRules_Bytes(t *testing.T) {
	const limit = 64 << 10
	withAllProtocols(t, Config{MaxBytes: limit, MaxRequestBytes: 100 << 10}, noop, func(t *testing.T, s *fixture, send func(request) string) {
		if got := send(request{bytes: 200 << 10}); got == "" {
			t.Error("a request above the limit is served")
		}
		release := fill(s.pools.clients.writeBytes)
		if got := send(request{bytes: 10 << 10}); got != "OVERLOADED" {
			t.Errorf("beside other large requests: got %q, want OVERLOADED", got)
		}
		if got := send(request{bytes: 100}); got != "" {
			t.Errorf("a small request: got %q, want success", got)
		}
		release()
		if got := send(request{bytes: 30 << 10}); got != "" {
			t.Errorf("a large request, alone: got %q, want success", got)
		}
		if got := send(request{bytes: 90 << 10}); !strings.HasPrefix(got, "REQUEST_TOO_LARGE") {
			t.Errorf("a request above every share: got %q, want REQUEST_TOO_LARGE", got)
		}
	})
}

// A body counts before it arrives. Anonymous callers who announce large bodies and send nothing must not
// use up the byte budget of callers with a key.
func TestHTTP_AnonymousCallersDoNotBlockOthers(t *testing.T) {
	const limit = 64 << 10
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey), MaxBytes: limit}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(context.Context) error { return nil }))
		s.Handle(Handler{Pattern: "POST /open", Rule: PublicRoute, Body: BodyOther, Handler: http.NotFoundHandler()})
	}, func(t *testing.T, s *fixture) {
		write(t, s.connect(t, "http/1.1"), fmt.Sprintf("POST /open HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", limit))
		harness.Eventually(t, "the announced body counts", func() bool { return s.pools.anonymous.queryBytes.usage().Used > 0 })
		if got := protocols["gRPC"](t, s, request{headers: map[string]string{"authorization": "Bearer right"}, bytes: 10 << 10}); got != "" {
			t.Errorf("a call with a key: got %q, want success", got)
		}
	})
}

// A caller with a key who announces large bodies and sends nothing must leave bytes for other callers.
func TestHTTP_OneCallerLeavesBytesForOthers(t *testing.T) {
	const limit = 1 << 20 // net/http reads up to 256 KiB of a body before it writes a rejection
	greedy := &authz.Privileges{Scopes: authz.AllScopes}
	find := func(_ context.Context, key, _ string) (authz.Caller, error) {
		if key == "greedy" {
			return authz.Caller{Name: key, Privileges: greedy}, nil
		}
		return authz.Caller{Name: key}, nil
	}
	withAndWithoutTLS(t, Config{Authenticator: find, MaxBytes: limit}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(context.Context) error { return nil }))
		s.Transcode(testTranscoding)
	}, func(t *testing.T, s *fixture) {
		announce := func() net.Conn {
			c := s.connect(t, "http/1.1")
			write(t, c, fmt.Sprintf("POST /json/do HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer greedy\r\nContent-Length: %d\r\n\r\n", limit*3/8))
			return c
		}
		var conns []net.Conn
		for i := range uint64(3) {
			conns = append(conns, announce())
			harness.Eventually(t, "the request is unfinished", func() bool {
				table := &s.pools.clients.unfinished
				table.mu.Lock()
				defer table.mu.Unlock()
				return table.added == i+1
			})
		}
		if got := s.pools.clients.writeBytes.usage().Used; got != limit*3/4 {
			t.Errorf("got %d bytes in use, want the caller's share of %d", got, limit*3/4)
		}
		got, err := http.ReadResponse(bufio.NewReader(conns[0]), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer got.Body.Close()
		if got.StatusCode != http.StatusTooManyRequests {
			t.Errorf("the oldest request, which has had to make way: got status %d, want 429", got.StatusCode)
		}
		if got := protocols["gRPC"](t, s, request{headers: map[string]string{"authorization": "Bearer other"}, bytes: 150 << 10}); got != "" {
			t.Errorf("another caller: got %q, want success", got)
		}
	})
}

func TestRules_PanicsMetricsAndTraces(t *testing.T) {
	tracer, spans := recorded.New(0)
	panics := func(context.Context) { panic("secret detail") }
	withAllProtocols(t, Config{Meter: &telemetry.Meter{}, Tracer: tracer}, panics, func(t *testing.T, s *fixture, send func(request) string) {
		const parent = "00f067aa0ba902b7"
		if got := send(request{headers: map[string]string{"traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-" + parent + "-01"}}); got != "INTERNAL" {
			t.Errorf("got %q, want INTERNAL", got)
		}
		method, name := "Do", "a.Service/Do"
		if strings.HasSuffix(t.Name(), "/HTTP") {
			method, name = "POST /do", "POST /do"
		} else if strings.HasSuffix(t.Name(), "/HTTP_to_gRPC") {
			name = "POST /json/"
		}
		i := slices.IndexFunc(s.Meter.Stats(), func(m telemetry.MethodStats) bool { return m.Method == method })
		if i < 0 || s.Meter.Stats()[i].Codes[codes.Internal] == 0 {
			t.Errorf("got %+v, want an internal error counted for %s", s.Meter.Stats(), method)
		}
		if _, traced := spans.Below(parent)[name]; !traced || spans.Failure(name) != "INTERNAL" {
			t.Errorf("got the spans %v with the failure %q, want %s with INTERNAL", spans.Below(parent), spans.Failure(name), name)
		}
	})
}

// Cross-origin requests are rejected. Only HTTP is tested, because browsers cannot send gRPC.
func TestHTTP_RejectsCrossOriginRequests(t *testing.T) {
	for _, c := range []struct {
		clients      Authenticator
		host, origin string
		want         string
	}{
		{nil, "", "", ""},
		{nil, "localhost:1", "http://localhost:1", ""},
		{nil, "", "https://evil.example", "ORIGIN_NOT_ALLOWED"},
		{nil, "evil.example", "http://evil.example", "ORIGIN_NOT_ALLOWED/host_header"},
		{nil, "public.example", "https://public.example", ""},
		{nil, "", "https://public.example", ""},
		{nil, "", "http://public.example", "ORIGIN_NOT_ALLOWED"},
		{Keys(findKey), "pemba.example", "https://pemba.example", ""},
		{Keys(findKey), "pemba.example", "https://evil.example", "ORIGIN_NOT_ALLOWED"},
	} {
		withAndWithoutTLS(t, Config{Authenticator: c.clients, PublicURL: &url.URL{Scheme: "https", Host: "public.example"}}, func(s *Server) {
			s.Handle(Handler{Pattern: "/do", Rule: writeRule, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})})
		}, func(t *testing.T, s *fixture) {
			r, err := http.NewRequest("POST", s.url+"/do", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Host = c.host
			r.Header.Set("Authorization", "Bearer right")
			if c.origin != "" {
				r.Header.Set("Origin", c.origin)
			}
			got, err := s.http.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer got.Body.Close()
			var rejection struct {
				Reason   string
				Metadata map[string]string
			}
			_ = json.NewDecoder(got.Body).Decode(&rejection) // fails for a successful response, which has no body
			if harness.DetailedReason(rejection.Reason, rejection.Metadata) != c.want || len(got.Header.Values("Access-Control-Allow-Origin")) != 0 {
				t.Errorf("%+v: got %d with the reason %q, want %q and no CORS header", c, got.StatusCode, rejection.Reason, c.want)
			}
		})
	}
}

// Before a browser sends a request for a page of another origin, it asks for permission with OPTIONS.
func TestHTTP_AllowedOrigins(t *testing.T) {
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey), CORSAllowedOrigins: []string{"https://app.example"}}, func(s *Server) {
		s.Handle(Handler{Pattern: "/do", Rule: writeRule, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})})
	}, func(t *testing.T, s *fixture) {
		for _, c := range []struct {
			method, origin string
			status         int
			allowed        string
		}{
			{"OPTIONS", "https://app.example", 204, "https://app.example"},
			{"OPTIONS", "https://evil.example", 204, ""},
			{"POST", "https://app.example", 200, "https://app.example"},
			{"POST", "https://evil.example", 403, ""},
			{"POST", "", 200, ""},
		} {
			r, err := http.NewRequest(c.method, s.url+"/do", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Access-Control-Request-Method", "POST")
			r.Header.Set("Access-Control-Request-Headers", "authorization")
			r.Header.Set("Authorization", "Bearer right")
			if c.origin != "" {
				r.Header.Set("Origin", c.origin)
			}
			got, err := s.http.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			got.Body.Close()
			if allowed := got.Header.Get("Access-Control-Allow-Origin"); got.StatusCode != c.status || allowed != c.allowed ||
				(c.method == "OPTIONS" && (got.Header.Get("Access-Control-Allow-Headers") != "") != (c.allowed != "")) {
				t.Errorf("%s from %q: got %d, %v, want %d and the allowed origin %q", c.method, c.origin, got.StatusCode, got.Header, c.status, c.allowed)
			}
		}
	})
}

func TestHTTP_BadRequests(t *testing.T) {
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey)}, nil, func(t *testing.T, s *fixture) {
		get := func(header int) *http.Response {
			t.Helper()
			r, err := http.NewRequest("GET", s.url+"/none", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("X-Long", strings.Repeat("x", header))
			got, err := s.http.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { got.Body.Close() })
			return got
		}
		got := get(15 << 10)
		var rejection struct{ Reason, Message, Fix string }
		if err := json.NewDecoder(got.Body).Decode(&rejection); err != nil || got.StatusCode != http.StatusNotFound ||
			got.Header.Get("Content-Type") != "application/json" || rejection.Reason != "PATH_NOT_FOUND" || rejection.Fix == "" {
			t.Errorf("an unknown path: got %d, %+v, %v, want 404 with PATH_NOT_FOUND and a fix", got.StatusCode, rejection, err)
		}
		if got := get(21 << 10); got.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("headers of 21 KiB: got status %d, want 431", got.StatusCode)
		}
	})
}

// The space for a long token must admit nothing that takes far more memory than a token, whichever Go version
// built the server.
func TestHTTP_SpaceForTokensCannotBeAbused(t *testing.T) {
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey), MaxTokenBytes: 128 << 10}, nil, func(t *testing.T, s *fixture) {
		status := func(change func(*http.Request)) int {
			t.Helper()
			r, err := http.NewRequest("GET", s.url+"/none", nil)
			if err != nil {
				t.Fatal(err)
			}
			change(r)
			got, err := s.http.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			got.Body.Close()
			return got.StatusCode
		}
		long := strings.Repeat("x", 21<<10)
		for name, change := range map[string]func(*http.Request){
			"4,000 headers": func(r *http.Request) { r.Header["X"] = slices.Repeat([]string{"x"}, 4000) },
			"a long method": func(r *http.Request) { r.Method = long },
			"a long host":   func(r *http.Request) { r.Host = long },
			"a long path":   func(r *http.Request) { r.URL.Path += long },
			"a long query":  func(r *http.Request) { r.URL.RawQuery = long },
		} {
			if got := status(change); got != http.StatusRequestURITooLong && got != http.StatusRequestHeaderFieldsTooLarge {
				t.Errorf("%s: got status %d, want 414 or 431", name, got)
			}
		}
		token := strings.Repeat("x", 15<<10)
		if version.Compare(runtime.Version(), "go1.27.3") >= 0 {
			token = strings.Repeat("x", 128<<10)
		}
		if got := status(func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+token) }); got != http.StatusNotFound {
			t.Errorf("a token of %d bytes: got status %d, want 404", len(token), got)
		}
	})
}

// If a handler panics after its response has begun, the client must not take the response for a complete one.
func TestHTTP_PanicMidResponseAbortsTheResponse(t *testing.T) {
	withAndWithoutTLS(t, Config{}, func(s *Server) {
		s.Handle(Handler{Pattern: "/do", Rule: writeRule, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "begun")
			panic("secret detail")
		})})
	}, func(t *testing.T, s *fixture) {
		r, err := s.http.Get(s.url + "/do")
		if err == nil {
			defer r.Body.Close()
			_, err = io.ReadAll(r.Body)
		}
		if err == nil {
			t.Error("the client read a complete response, want an error")
		}
	})
}

func TestHTTP_AdapterWritesRejections(t *testing.T) {
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey)}, func(s *Server) {
		s.Handle(Handler{Pattern: "/own", Rule: writeRule, Handler: http.NotFoundHandler(), Reject: func(w http.ResponseWriter, e *authz.Error) {
			http.Error(w, string(e.Reason), http.StatusTeapot)
		}})
	}, func(t *testing.T, s *fixture) {
		r, err := s.http.Get(s.url + "/own")
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		if r.StatusCode != http.StatusTeapot {
			t.Errorf("got status %d, want 418", r.StatusCode)
		}
	})
}
