package guard

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"connectrpc.com/connect"
	"connectrpc.com/vanguard"

	"github.com/pemba-authz/pemba/api/guard/strictjson"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A Transcoding serves registered gRPC services to HTTP clients that use plain JSON, REST, Connect or
// gRPC-Web. The vanguard library translates each request into an in-process gRPC call, which passes through
// the guard like any other.
type Transcoding struct {
	// Services lists the full names of registered services. Their protobuf descriptors must be linked into
	// the program.
	Services []string

	// Patterns lists the paths of the services, in the syntax of http.ServeMux. It maps each path to the
	// authentication that is required before the body is read. After that, the method's own rule applies.
	Patterns map[string]Auth

	// Prepare may change the headers and the URL of a request before its body is read. Afterwards,
	// the Content-Type must say how the body is encoded. Optional.
	Prepare func(*http.Request)

	// Wrap, if not nil, adds middleware around the transcoder, for example to change the format of responses.
	// The middleware runs after the guard has read the request body.
	Wrap func(http.Handler) http.Handler

	// Reject writes the error response, in the API's own format, for a request that does not reach a method.
	// It receives the original, unmodified request. Required.
	Reject func(http.ResponseWriter, *http.Request, *authz.Error)

	// NoQuery rejects POST requests that have query parameters, which the services would otherwise ignore.
	NoQuery bool

	// Subject and MaxRequestBytes should match the fields of the same names in each transcoded Service.
	Subject         SubjectFunc
	MaxRequestBytes int
}

// Transcode adds HTTP/1.1 routes for gRPC services. Like http.ServeMux, it panics if a pattern is invalid.
func (s *Server) Transcode(t Transcoding) {
	var services []*vanguard.Service
	for _, name := range t.Services {
		services = append(services, vanguard.NewService(name, http.HandlerFunc(s.callTranscoded)))
		if err := s.enablePlainJSON(name); err != nil {
			panic(fmt.Errorf("guard: transcode %s: %w", name, err))
		}
	}

	translator, err := vanguard.NewTranscoder(services,
		vanguard.WithCodec(strictjson.Codec),
		vanguard.WithCompression(vanguard.CompressionGzip, nil /* responses are not compressed */, func() connect.Decompressor { return uncompressed{} }),
		vanguard.WithDefaultServiceOptions(vanguard.WithTargetProtocols(vanguard.ProtocolGRPC), vanguard.WithTargetCodecs(vanguard.CodecProto),
			vanguard.WithNoTargetCompression()),
	)
	if err != nil {
		panic(fmt.Errorf("guard: transcode %v: %w", t.Patterns, err))
	}

	var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := s.plainJSONMethod(r); m != nil {
			s.servePlainJSON(translationOf(r), r, m)
		} else {
			translator.ServeHTTP(w, r)
		}
	})
	if t.Wrap != nil {
		handler = t.Wrap(handler)
	}

	for pattern := range t.Patterns {
		s.paths.Handle(pattern, s.transcodingRoutes(t, pattern, handler))
	}
}

var errQueryParameters = &authz.Error{Reason: apierr.InvalidRequest, Message: "this path takes no query parameters", Fix: "send all fields in the body"}

// uncompressed is a connect.Decompressor that rejects all input. It disables compressed frames, because
// vanguard does not limit their decompressed size.
type uncompressed struct{}

func (uncompressed) Reset(io.Reader) error {
	return errors.New("compressed requests are not supported")
}
func (uncompressed) Read([]byte) (int, error) { return 0, io.EOF }
func (uncompressed) Close() error             { return nil }

// transcodingRoutes returns the handler for one of the patterns of t.
func (s *Server) transcodingRoutes(t Transcoding, pattern string, translator http.Handler) http.Handler {
	// Here, Kind only selects the memory budget for the request body. Timeouts and concurrency limits come
	// from the gRPC method's own rule.
	rule := Rule{Kind: KindWrite, Auth: t.Patterns[pattern], MaxRequestBytes: t.MaxRequestBytes}
	general := &route{
		server:  s,
		prepare: t.prepare,
		reject:  t.Reject,
		method: s.completeMethod(&method{
			Method:    Method{Rule: rule, Name: pattern, IsRoute: true},
			service:   httpService,
			shortName: pattern,
			subject:   t.Subject,
			isBridge:  true,
		}),
		serve: func(x *exchange, r *http.Request) error {
			if t.NoQuery && r.Method == http.MethodPost && r.URL.RawQuery != "" {
				return errQueryParameters
			}
			x.translation.exchange = x
			translator.ServeHTTP(&x.translation, r)
			return x.translation.rejection()
		},
	}

	// Give each gRPC method its own route, so that a request uses the method's name and budget even before
	// its body is read.
	byPath := map[string]*route{}
	for _, m := range s.methods {
		if m.IsRoute || !strings.HasPrefix(m.path, pattern) {
			continue
		}
		named := *general
		named.method = new(*general.method)
		named.method.Name = m.Name
		named.method.Route = m.path
		named.method.maxStall = m.maxStall
		if m.isQuery() {
			named.method.Kind = KindCheck
		}
		byPath[m.path] = &named
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		cmp.Or(byPath[r.URL.Path], general).ServeHTTP(w, r)
	})
}

// prepare calls t.Prepare on the request, and returns the format of the body. Any content type that is not
// known to be binary is treated as JSON, so that a client cannot bypass the object limit by choosing an
// unusual type.
func (t Transcoding) prepare(r *http.Request) BodyFormat {
	// Copy the header and URL. The API adapter and vanguard modify them, but Reject needs the originals.
	r.Header = r.Header.Clone()
	r.URL = new(*r.URL)
	if t.Prepare != nil {
		t.Prepare(r)
	}
	switch media := r.Header.Get("Content-Type"); {
	case media == "application/proto":
		return BodyOther
	case media == "application/connect+proto", media == "application/grpc-web", media == "application/grpc-web+proto":
		return bodyFrames
	case strings.HasPrefix(media, "application/connect+"), strings.HasPrefix(media, "application/grpc"):
		return bodyJSONFrames
	}
	return BodyJSON
}

// A translation is the http.ResponseWriter that is passed to the transcoder (vanguard). If vanguard writes
// anything before calling a gRPC method, it is rejecting the request. The translation captures such a
// response instead of sending it, so that the API adapter can report the error in its own format.
type translation struct {
	*exchange

	// errorStatus and errorBody are vanguard's error response. errorStatus is 0 if there is none.
	errorStatus int
	errorBody   bytes.Buffer
	// readErr is the error of reading or decoding the body.
	readErr error
	// rejectedMethod is the method whose request vanguard failed to translate. It is nil if vanguard did not
	// get as far as selecting a method.
	rejectedMethod *method
}

func translationOf(r *http.Request) *translation { return &callOf(r.Context()).http.translation }

func (t *translation) WriteHeader(status int) {
	if t.isForwarded {
		// gRPC sets this header to nil, which would keep net/http from adding it.
		delete(t.Header(), "Date")
		t.exchange.WriteHeader(status)
		return
	}
	t.errorStatus = cmp.Or(t.errorStatus, status)
}

func (t *translation) Write(b []byte) (int, error) {
	if !t.isForwarded {
		return t.errorBody.Write(b)
	}
	return t.exchange.Write(b)
}

// Flush implements http.Flusher. Without this method, vanguard would flush the underlying writer directly.
func (t *translation) Flush() { _ = t.FlushError() } // fails only if the client is gone

// FlushError sends buffered data to the client, but only once a method has been called.
func (t *translation) FlushError() error {
	if !t.isForwarded {
		return nil
	}
	return t.exchange.FlushError()
}

// callTranscoded passes a request that vanguard has translated to the gRPC server.
//
// It reads the whole body first, to avoid a data race. vanguard may write an error response during a read,
// while gRPC may be writing the response from another goroutine.
func (s *Server) callTranscoded(w http.ResponseWriter, r *http.Request) {
	t := translationOf(r)
	message, err := io.ReadAll(r.Body)
	if err == nil && t.errorStatus != 0 {
		// If vanguard cannot decode the body, it reports EOF at first, and the codec's error on the next read.
		_, err = r.Body.Read(make([]byte, 1))
	}
	_ = r.Body.Close() // returns vanguard's buffers
	if err != nil || t.errorStatus != 0 {
		t.readErr = err
		t.rejectedMethod = s.methodAt(r.URL.Path)
		return
	}
	if len(message) == 0 {
		message = make([]byte, frameHeaderBytes) // the frame of an empty message
	}
	if m := s.methodAt(r.URL.Path); m != nil && m.IsStream {
		disableBuffering(t)
	}
	t.isForwarded = true
	r.Body = io.NopCloser(bytes.NewReader(message))
	// Remove this header so that gRPC does not compress the response.
	r.Header.Del("Grpc-Encoding")
	s.grpc.ServeHTTP(w, r)
}

// rejection returns the error that kept the request from reaching a gRPC method, or nil if a method was
// called.
func (t *translation) rejection() error {
	if t.isForwarded {
		return nil
	}
	if explained, ok := errors.AsType[*authz.Error](t.readErr); ok {
		return explained
	}
	r := t.request
	switch t.errorStatus {
	case http.StatusNotFound:
		return unknownPathError(r)
	case http.StatusHTTPVersionNotSupported:
		return &authz.Error{
			Reason:  apierr.InvalidRequest,
			Detail:  apierr.Case("grpc_only"),
			Message: "clients of this method send a stream, which is possible only over gRPC",
			Fix:     "use a gRPC client",
		}
	case http.StatusMethodNotAllowed:
		return &authz.Error{
			Reason:  apierr.MethodNotAllowed,
			Message: "this path does not support the HTTP method " + r.Method,
			Fix:     "use " + t.Header().Get("Allow"),
		}
	}
	e := t.explain()
	e.Err = t.readErr
	return e
}

// These regular expressions extract the parts of vanguard's error messages that clients may see. They exclude
// request values, which may be secrets. The messages are JSON-encoded, so quotation marks in them may be
// escaped.
var (
	rejectedParameter = regexp.MustCompile(`(?:unknown field in field path|invalid parameter) \\?"([^"\\]{1,100})\\?"`)
	safeErrorText     = regexp.MustCompile(`compressed requests are not supported|request should have no body`)
)

// explain returns an error that describes why vanguard rejected the request. It never quotes values from the
// request.
func (t *translation) explain() *authz.Error {
	text := t.errorBody.String()
	match := rejectedParameter.FindStringSubmatch(text)
	if match == nil {
		return strictjson.Malformed(cmp.Or(safeErrorText.FindString(text), "it is incomplete or not valid JSON"))
	}
	if t.rejectedMethod == nil || t.rejectedMethod.requestType == nil {
		return strictjson.Malformed(fmt.Sprintf("invalid parameter %q", match[1]))
	}
	return strictjson.ExplainParameter(match[1], t.rejectedMethod.requestType.Descriptor())
}
