package guard

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// testTranscoding serves a.Service over HTTP. Its method Do takes an empty message, and Wait takes a duration.
var testTranscoding = Transcoding{
	Services: []string{"a.Service"}, Patterns: map[string]Auth{"/json/": AuthKey},
	Reject: func(w http.ResponseWriter, _ *http.Request, e *authz.Error) { WriteError(w, e) },
}

// init registers the protobuf descriptor of a.Service, which vanguard needs.
func init() {
	method := func(name, input string, rule *annotations.HttpRule) *descriptorpb.MethodDescriptorProto {
		options := &descriptorpb.MethodOptions{}
		proto.SetExtension(options, annotations.E_Http, rule)
		return &descriptorpb.MethodDescriptorProto{Name: &name, InputType: &input, OutputType: proto.String(".google.protobuf.Empty"), Options: options}
	}
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name: proto.String("a/service.proto"), Package: proto.String("a"), Syntax: proto.String("proto3"),
		Dependency: []string{"google/protobuf/empty.proto", "google/protobuf/duration.proto", "google/api/annotations.proto"},
		Service: []*descriptorpb.ServiceDescriptorProto{{Name: proto.String("Service"), Method: []*descriptorpb.MethodDescriptorProto{
			method("Do", ".google.protobuf.Empty", &annotations.HttpRule{Pattern: &annotations.HttpRule_Post{Post: "/json/do"}, Body: "*"}),
			method("Wait", ".google.protobuf.Duration", &annotations.HttpRule{Pattern: &annotations.HttpRule_Get{Get: "/json/wait/{seconds}"}}),
		}}},
	}, protoregistry.GlobalFiles)
	if err == nil {
		err = protoregistry.GlobalFiles.RegisterFile(file)
	}
	if err != nil {
		panic(err)
	}
}

func TestTranscode_RejectsMalformedRequests(t *testing.T) {
	called, rejected := 0, 0
	withAndWithoutTLS(t, Config{Meter: &telemetry.Meter{}, MaxRequestBytes: 1000}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(context.Context) error { called++; return nil }))
		s.Transcode(testTranscoding)
	}, func(t *testing.T, s *fixture) {
		var zipped bytes.Buffer
		z := gzip.NewWriter(&zipped)
		_, _ = io.WriteString(z, "{}") // a bytes.Buffer does not fail
		_ = z.Close()

		for _, c := range []struct {
			method, path, body, encoding string
			status                       int
			want                         string // part of the response
		}{
			{"POST", "/json/do", "{}", "", 200, "{}"},
			{"POST", "/json/do", "", "", 200, "{}"},
			{"POST", "/json/do", "{", "", 400, "INVALID_REQUEST"},
			{"POST", "/json/do", "[]", "", 400, "the body must be an object, not a list"},
			{"POST", "/json/do", "{} {}", "", 400, "not valid JSON at line 1, column 4"},
			{"POST", "/json/do", `{"consistncy": "secret"}`, "", 400, `unknown field \"consistncy\"`},
			{"POST", "/json/do?naem=secret", "{}", "", 400, `unknown parameter \"naem\"`},
			{"POST", "/json/do", zipped.String(), "gzip", 400, "compressed requests are not supported"},
			{"POST", "/json/do", "{}", "br", 400, "INVALID_REQUEST"},
			{"POST", "/json/do", strings.Repeat(" ", 1001), "", 413, "REQUEST_TOO_LARGE"},
			{"GET", "/json/do", "", "", 405, "use POST"},
			{"HEAD", "/json/do", "", "", 405, ""},
			{"POST", "/json/don't", "{}", "", 404, "PATH_NOT_FOUND"},
			{"GET", "/json/wait/secret", "", "", 400, `parameter \"seconds\"`},
			{"GET", "/json/wait/1", "{}", "", 400, "no body"},
		} {
			// Send each body with and without a Content-Length.
			for _, known := range []bool{true, false} {
				body := io.Reader(strings.NewReader(c.body))
				if !known {
					body = io.MultiReader(body)
				}
				r, err := http.NewRequest(c.method, s.url+c.path, body)
				if err != nil {
					t.Fatal(err)
				}
				r.Header.Set("Content-Type", "application/json")
				r.Header.Set("Content-Encoding", c.encoding)

				got, err := s.http.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				text, err := io.ReadAll(got.Body)
				got.Body.Close()

				if err != nil || got.StatusCode != c.status || !strings.Contains(string(text), c.want) || strings.Contains(string(text), "secret") {
					t.Errorf("%s %s %.20q: got %d %s, %v, want %d with %s", c.method, c.path, c.body, got.StatusCode, text, err, c.status, c.want)
				}
				if (c.method != "HEAD" && !json.Valid(text)) || got.Header.Get("Content-Type") != "application/json" || got.Header.Get("Date") == "" {
					t.Errorf("%s %s %.20q: got the headers %v and the body %s, want JSON and a date", c.method, c.path, c.body, got.Header, text)
				}
				if c.status != 200 {
					rejected++
				}
			}
		}

		if s.pools.clients.writeBytes.usage().Used != 0 {
			t.Error("bytes are still counted after all requests have ended")
		}

		// Each request counts once.
		counted := map[string]uint64{}
		for _, m := range s.Meter.Stats() {
			counted[m.Method] += m.Latency.Count()
		}
		if want := map[string]uint64{"Do": uint64(called), "/json/": uint64(rejected)}; called%4 != 0 || !maps.Equal(counted, want) {
			t.Errorf("counted %v, want %v", counted, want)
		}
	})
}

// A caller that exceeds its rate limit is rejected before its body has arrived.
func TestTranscode_RejectsRateLimitedCallerBeforeReadingBody(t *testing.T) {
	busy := &authz.Privileges{Scopes: authz.AllScopes, Rate: authz.NewRateLimit(1)}
	authz.CountChecks(authz.WithPrivileges(t.Context(), busy), 3600) // exceeds the rate limit for an hour
	findBusy := func(context.Context, string, string) (authz.Caller, error) {
		return authz.Caller{Privileges: busy}, nil
	}
	withAndWithoutTLS(t, Config{Authenticator: findBusy}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(context.Context) error { return nil }))
		s.Transcode(testTranscoding)
	}, func(t *testing.T, s *fixture) {
		c := s.connect(t, "http/1.1")
		// net/http reads up to 256 KiB before it rejects
		write(t, c, "POST /json/do HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n")
		got, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer got.Body.Close()
		if got.StatusCode != http.StatusTooManyRequests || got.Header.Get("Retry-After") == "" {
			t.Errorf("got %d, %v, want 429 with Retry-After", got.StatusCode, got.Header)
		}
	})
}

// The method gets the client's headers, and the client gets the method's headers.
func TestTranscode_PassesHeaders(t *testing.T) {
	withAndWithoutTLS(t, Config{}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(ctx context.Context) error {
			return grpc.SetHeader(ctx, metadata.Pairs("x-answer", metadata.ValueFromIncomingContext(ctx, "x-question")[0]+"!"))
		}))
		s.Transcode(testTranscoding)
	}, func(t *testing.T, s *fixture) {
		r, err := http.NewRequest("POST", s.url+"/json/do", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-Question", "why")
		r.Header.Set("Grpc-Encoding", "gzip") // must be ignored in a JSON request
		got, err := s.http.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		got.Body.Close()
		if got.StatusCode != http.StatusOK || got.Header.Get("X-Answer") != "why!" || len(got.Trailer) != 0 {
			t.Errorf("got %d, %v and the trailer %v, want 200 with X-Answer and no trailer", got.StatusCode, got.Header, got.Trailer)
		}
	})
}

// Plain JSON bypasses vanguard, but it must get the same response as if vanguard had translated it.
func TestTranscode_PlainJSONMatchesVanguard(t *testing.T) {
	toMethod := testTranscoding
	toMethod.Patterns = map[string]Auth{"/a.Service/": AuthKey}
	toMethod.Prepare = func(r *http.Request) { r.Header.Set("Connect-Protocol-Version", "1") }
	withAndWithoutTLS(t, Config{}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(ctx context.Context) error {
			host := metadata.ValueFromIncomingContext(ctx, "x-question")[0]
			if err := grpc.SetHeader(ctx, metadata.Pairs("x-answer", host+"!")); err != nil || host == "why" {
				return err
			}
			return &authz.Error{Reason: "TENANT_NOT_FOUND", Message: "there is none"}
		}))
		s.Transcode(toMethod)
	}, func(t *testing.T, s *fixture) {
		for query, status := range map[string]int{"why": http.StatusOK, "who": http.StatusNotFound} {
			var texts []string
			// A request with a timeout goes through vanguard.
			for _, timeout := range []string{"", "20000"} {
				r, err := http.NewRequest("POST", s.url+"/a.Service/Do", strings.NewReader("{}"))
				if err != nil {
					t.Fatal(err)
				}
				r.Header = http.Header{"Content-Type": {"application/json"}, "X-Question": {query}, "Connect-Timeout-Ms": {timeout}}
				got, err := s.http.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				text, err := io.ReadAll(got.Body)
				got.Body.Close()
				if err != nil || got.StatusCode != status || got.Header.Get("X-Answer") != query+"!" || got.Header.Get("Content-Type") != "application/json" {
					t.Errorf("%s, timeout %q: got %d %s, %v, headers %v, want %d", query, timeout, got.StatusCode, text, err, got.Header, status)
				}
				texts = append(texts, string(text))
			}
			if texts[0] != texts[1] {
				t.Errorf("%s: got %q directly, but %q through vanguard", query, texts[0], texts[1])
			}
		}
	})
}
