package guard

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/vanguard"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// A Transcoding also serves gRPC services to HTTP clients. A request with JSON becomes a call of the
// registered service in this process, which passes the service's guard.
type Transcoding struct {
	// Services are the full names of registered services. Their definitions are linked.
	Services []string

	// Patterns are the services' paths, for http.ServeMux, with the credentials that count while a
	// request is read. After that, the rule of its method applies.
	Patterns map[string]Auth

	// Adapt wraps the handler that translates requests, to change them before and the
	// responses after it. Required.
	Adapt func(http.Handler) http.Handler

	// Refuse writes why a request reaches no service, in the front door's format. It gets the
	// request as the client has sent it. Required.
	Refuse func(http.ResponseWriter, *http.Request, *authz.Error)

	// NoQuery refuses POST requests with query parameters, which the services would ignore.
	NoQuery bool

	// Subject and MaxRequestBytes are those of the services.
	Subject         SubjectFunc
	MaxRequestBytes int
}

// Transcode adds paths for HTTP/1.1 that lead to gRPC services. Like http.ServeMux, it panics
// if they are invalid.
func (s *Server) Transcode(t Transcoding) {
	var services []*vanguard.Service
	for _, name := range t.Services {
		services = append(services, vanguard.NewService(name, http.HandlerFunc(s.call)))
		if err := s.transcodeUnary(name); err != nil {
			panic(fmt.Errorf("guard: transcode %s: %w", name, err))
		}
	}
	translator, err := vanguard.NewTranscoder(services,
		vanguard.WithCodec(strictJSON),
		vanguard.WithCompression(vanguard.CompressionGzip, nil /* responses are not compressed */, func() connect.Decompressor { return uncompressed{} }),
		vanguard.WithDefaultServiceOptions(vanguard.WithTargetProtocols(vanguard.ProtocolGRPC), vanguard.WithTargetCodecs(vanguard.CodecProto),
			vanguard.WithNoTargetCompression()),
	)
	if err != nil {
		panic(fmt.Errorf("guard: transcode %v: %w", t.Patterns, err))
	}
	answer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if t.NoQuery && r.Method == http.MethodPost && r.URL.RawQuery != "" {
			r.Context().Value(translationKey{}).(*translation).err = errQuery
			return
		}
		media := r.Header.Get("Content-Type") // as Adapt has left it
		if strings.Contains(media, "json") {  // gRPC's codec counts the objects of others
			r.Body = &jsonBody{ReadCloser: r.Body, limit: maxObjectsIn(cmp.Or(t.MaxRequestBytes, s.MaxRequestBytes))}
		}
		if strings.HasPrefix(media, "application/connect+") || strings.HasPrefix(media, "application/grpc") {
			r.Body = &framedBody{ReadCloser: r.Body}
		}
		if m := s.unaryFor(r); m != nil {
			m.serve(r.Context().Value(translationKey{}).(*translation), r)
			return
		}
		translator.ServeHTTP(w, r)
	})
	for pattern := range t.Patterns {
		s.paths.Handle(pattern, s.wrapTranscoder(t, pattern, t.Adapt(answer)))
	}
}

var errQuery = &authz.Error{Reason: apierr.MalformedRequest, Message: "this path takes no query parameters", Fix: "send all fields in the body"}

// strictJSON rejects unknown fields, since a misspelled one would be ignored, and writes fields
// with default values, which scripts look for.
func strictJSON(types vanguard.TypeResolver) vanguard.Codec {
	return jsonCodec{vanguard.JSONCodec{
		MarshalOptions:   protojson.MarshalOptions{Resolver: types, EmitDefaultValues: true},
		UnmarshalOptions: protojson.UnmarshalOptions{Resolver: types},
	}}
}

// jsonCodec ends messages with a newline, for terminals.
type jsonCodec struct{ vanguard.JSONCodec }

func (c jsonCodec) MarshalAppend(base []byte, m proto.Message) ([]byte, error) {
	text, err := c.JSONCodec.MarshalAppend(base, m)
	return append(text, '\n'), err
}

// uncompressed rejects compressed requests: vanguard does not limit what they become.
type uncompressed struct{}

func (uncompressed) Reset(io.Reader) error {
	return errors.New("compressed requests are not supported")
}
func (uncompressed) Read([]byte) (int, error) { return 0, io.EOF }
func (uncompressed) Close() error             { return nil }

// wrapTranscoder guards a request until it has become a call of gRPC, and holds its bytes. Only
// requests that reach no service count as HTTP requests in metrics.
func (s *Server) wrapTranscoder(t Transcoding, pattern string, translator http.Handler) http.Handler {
	// The method that is called has the deadline and the slots.
	route := s.completeMethod(&method{
		Method:  Method{Rule: Rule{Kind: KindWrite, Auth: t.Patterns[pattern], MaxRequestBytes: t.MaxRequestBytes}, Name: pattern, IsRoute: true},
		service: httpService, shortName: pattern, subject: t.Subject, isTranscoder: true,
	})
	// Where the path names the method, its name and its budget apply from the start.
	byPath := map[string]*method{}
	for name, m := range s.methods {
		if strings.HasPrefix("/"+name, pattern) && !m.IsRoute {
			named := *route
			named.Name, named.maxStall = name, m.maxStall
			if m.isQuestion() {
				named.Kind = KindCheck
			}
			byPath["/"+name] = &named
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := s.newHTTPCall(w, r, cmp.Or(byPath[r.URL.Path], route))
		defer c.release()
		ctx, err := c.admit()
		if err == nil {
			err = c.translate(ctx, translator, r)
		}
		if err != nil {
			measured := route.meter.Begin()
			defer func() { measured.End(uint32(c.http.code())) }()
			c.record(ctx, DomainError(err))
			c.refuseHTTP(err, func(w http.ResponseWriter, e *authz.Error) { t.Refuse(w, r, e) })
		}
	})
}

// translate calls the service, or returns why it does not.
func (c *call) translate(ctx context.Context, translator http.Handler, r *http.Request) error {
	t := &translation{response: c.http}
	// r must keep its body: net/http looks there whether the next request begins after this one.
	changed := r.WithContext(context.WithValue(ctx, translationKey{}, t))
	changed.Header, changed.URL = r.Header.Clone(), new(*r.URL)
	if err := c.serveHTTP(translator, t, changed); err != nil {
		return err
	}
	return t.refusal(r)
}

// A translation is the response to a request that vanguard translates. Until the service is
// called, it keeps what vanguard writes: that is why the request cannot be translated.
type translation struct {
	*response

	called bool // the service has the request
	status int  // of vanguard's refusal, 0 = none
	text   bytes.Buffer
	err    error // of reading the body
}

type translationKey struct{}

func (t *translation) WriteHeader(status int) {
	if t.called {
		delete(t.Header(), "Date") // gRPC suppresses it
		t.response.WriteHeader(status)
		return
	}
	t.status = cmp.Or(t.status, status)
}

func (t *translation) Write(b []byte) (int, error) {
	if !t.called {
		return t.text.Write(b)
	}
	return t.response.Write(b)
}

// Flush is for vanguard, which would otherwise unwrap the response.
func (t *translation) Flush() { _ = t.FlushError() } // fails only if the client is gone

// FlushError is for http.ResponseController.
func (t *translation) FlushError() error {
	if !t.called {
		return nil
	}
	return t.response.FlushError()
}

// refuse says why the request cannot be translated.
func (t *translation) refuse(err error) {
	t.status = http.StatusBadRequest
	t.text.WriteString(err.Error())
}

// begin says that the service gets the request.
func (t *translation) begin() {
	t.called = true
	// The limit for the request's body would end the context of a longer call.
	_ = http.NewResponseController(t.response).SetReadDeadline(time.Time{}) // fails only if the client is gone
}

// call calls a gRPC service with a request that vanguard translates while it is read. It is
// read here, because gRPC reads while it writes, and both would change the response.
func (s *Server) call(w http.ResponseWriter, r *http.Request) {
	t := r.Context().Value(translationKey{}).(*translation)
	message, err := io.ReadAll(r.Body)
	_ = r.Body.Close() // returns vanguard's buffers
	if err != nil || t.status != 0 {
		t.err = err
		return
	}
	if len(message) == 0 {
		message = make([]byte, 5) // the frame of an empty message
	}
	if m := s.methods[strings.TrimPrefix(r.URL.Path, "/")]; m != nil && m.IsStream {
		disableBuffering(t)
	}
	t.begin()
	r.Body = io.NopCloser(bytes.NewReader(message))
	r.Header.Del("Grpc-Encoding") // the client's; gRPC would compress the response
	s.grpc.ServeHTTP(w, r)
}

// refusal says why no service was called, nil = one was.
func (t *translation) refusal(r *http.Request) error {
	if t.called {
		return nil
	}
	if tooLong := (*http.MaxBytesError)(nil); errors.As(t.err, &tooLong) {
		return bodyTooLong(tooLong)
	}
	if e := (*authz.Error)(nil); errors.As(t.err, &e) {
		return e
	}
	switch t.status {
	case http.StatusNotFound:
		return unknownPathError(r)
	case http.StatusHTTPVersionNotSupported:
		return &authz.Error{Reason: apierr.GRPCOnly, Message: "clients of this method send a stream, which is possible only over gRPC", Fix: "use a gRPC client"}
	case http.StatusMethodNotAllowed:
		return &authz.Error{Reason: apierr.WrongMethod, Message: "this path does not support the HTTP method " + r.Method, Fix: "use " + t.Header().Get("Allow")}
	}
	e := malformed(t.errorText())
	e.Err = t.err
	return e
}

// safeErrorText finds what vanguard and protojson say about a request, without the values that
// they quote, which may be secrets. The quotes are escaped in JSON.
var safeErrorText = regexp.MustCompile(`(?:\(line \d+:\d+\): )?(?:unknown field in field path|unknown field|duplicate field|empty field|invalid parameter) \\?"[^"\\]{1,100}\\?"` +
	`|(?:\(line \d+:\d+\): )?invalid value for \w+ field \w+|\(line \d+:\d+\)|compressed requests are not supported|request should have no body`)

func (t *translation) errorText() string {
	found := strings.ReplaceAll(safeErrorText.FindString(t.text.String()), `\`, "")
	if strings.HasSuffix(found, ")") { // only a position: protojson quotes what it did not expect there
		found += ": not valid JSON, or not what the API expects here"
	}
	if strings.HasPrefix(found, "empty field") {
		found += ": give it a value, or omit it"
	}
	return cmp.Or(found, "it is incomplete or not valid JSON")
}
