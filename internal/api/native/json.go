package native

import (
	"bytes"
	_ "embed"
	"encoding/binary"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// jsonServices are the services that are also served to clients of Connect and gRPC-Web, and as
// plain JSON.
var jsonServices = []*grpc.ServiceDesc{
	&pembav1.PermissionService_ServiceDesc, &pembav1.TupleService_ServiceDesc, &pembav1.SchemaService_ServiceDesc,
	&pembav1.TenantService_ServiceDesc, &pembav1.ClusterService_ServiceDesc, &pembav1.AuditService_ServiceDesc,
	&pembav1.CallerService_ServiceDesc,
}

// streamPaths are the paths of the methods that return streams.
var streamPaths = func() map[string]bool {
	paths := map[string]bool{}
	for _, s := range jsonServices {
		for _, m := range s.Streams {
			paths["/"+s.ServiceName+"/"+m.StreamName] = true
		}
	}
	return paths
}()

// transcoding serves jsonServices over HTTP/1.1.
func transcoding() guard.Transcoding {
	t := guard.Transcoding{Adapt: adaptJSON, NoQuery: true, Refuse: refuse, Patterns: map[string]guard.Auth{}}
	for _, s := range jsonServices {
		t.Services = append(t.Services, s.ServiceName)
		t.Patterns["/"+s.ServiceName+"/"] = guard.AuthKey
	}
	return t
}

const connectJSON = "application/connect+json" // frames of a Connect stream with JSON

// isPlain reports whether a request is plain JSON, such as curl sends: it has the content type
// of no protocol.
func isPlain(r *http.Request) bool {
	media := r.Header.Get("Content-Type")
	return media != "application/proto" && !strings.HasPrefix(media, "application/connect+") && !strings.HasPrefix(media, "application/grpc")
}

// adaptJSON makes plain JSON a request of the Connect protocol. Without its header, vanguard
// would look for a REST path.
func adaptJSON(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		plain := isPlain(r)
		r.Header.Set("Connect-Protocol-Version", "1")
		switch {
		case plain && streamPaths[r.URL.Path]:
			r.Header.Set("Content-Type", connectJSON)
			r.Body = frame(r.Body)
			w = &jsonLines{ResponseWriter: w}
		case plain:
			r.Header.Set("Content-Type", "application/json")
		}
		next.ServeHTTP(w, r)
	})
}

// frameHead is the length of what is before each message of a Connect stream: flags and length.
const frameHead = 5

// frame returns a body with its only message in a frame.
func frame(body io.ReadCloser) io.ReadCloser {
	message, err := io.ReadAll(body) // the guard limits it
	if err != nil {
		return failedBody{body, err}
	}
	if len(message) == 0 {
		message = []byte("{}")
	}
	head := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message)))
	return io.NopCloser(io.MultiReader(bytes.NewReader(head), bytes.NewReader(message)))
}

// A failedBody could not be read.
type failedBody struct {
	io.Closer
	err error
}

func (b failedBody) Read([]byte) (int, error) { return 0, b.err }

// jsonLines writes the messages of a Connect stream as lines of JSON: {"result": MESSAGE}, and at
// the end {"error": ERROR} if the stream has failed.
type jsonLines struct {
	http.ResponseWriter
	rest  bytes.Buffer // an incomplete frame
	begun bool
	raw   bool // there are no frames, but text that says why the request is not possible
}

// WriteHeader leaves the status of a stream to its first frame.
func (l *jsonLines) WriteHeader(status int) {
	if status != http.StatusOK {
		l.raw = true
		l.ResponseWriter.WriteHeader(status)
	}
}

func (l *jsonLines) Write(b []byte) (int, error) {
	if l.raw {
		return l.ResponseWriter.Write(b)
	}
	l.rest.Write(b)
	for l.rest.Len() >= frameHead {
		head := l.rest.Bytes()[:frameHead]
		n := frameHead + int(binary.BigEndian.Uint32(head[1:]))
		if l.rest.Len() < n {
			break
		}
		isEnd := head[0]&2 != 0
		if err := l.writeMessage(l.rest.Next(n)[frameHead:], isEnd); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

func (l *jsonLines) writeMessage(message []byte, isEnd bool) error {
	line, code := map[string]json.RawMessage{"result": message}, http.StatusOK
	if isEnd {
		var end struct{ Error json.RawMessage }
		if err := json.Unmarshal(message, &end); err != nil {
			return err
		}
		line = nil
		if end.Error != nil {
			line, code = map[string]json.RawMessage{"error": end.Error}, httpStatus(end.Error)
		}
	}
	if !l.begun {
		l.begun = true
		l.Header().Set("Content-Type", "application/json")
		l.ResponseWriter.WriteHeader(code)
	}
	if line == nil {
		return nil
	}
	return json.NewEncoder(l.ResponseWriter).Encode(line)
}

// httpStatus returns the HTTP status of an error in the form of Connect.
func httpStatus(text []byte) int {
	var e struct{ Code connect.Code }
	if json.Unmarshal(text, &e) != nil {
		return http.StatusInternalServerError
	}
	return guard.HTTPStatus(codes.Code(e.Code))
}

// Flush is for vanguard, which flushes after each message.
func (l *jsonLines) Flush() { _ = http.NewResponseController(l.ResponseWriter).Flush() } // fails only if the client is gone

// refuse writes why a request reaches no method.
func refuse(w http.ResponseWriter, r *http.Request, e *authz.Error) {
	if isPlain(r) {
		r.Header.Set("Content-Type", "application/json")
		if streamPaths[r.URL.Path] {
			r.Header.Set("Content-Type", connectJSON)
			w = &jsonLines{ResponseWriter: w}
		}
	}
	guard.WriteConnectError(w, r, statusOf(e))
}

// description is the JSON API in OpenAPI 3.
//
//go:embed openapi.json
var description []byte

var descriptionHandler = guard.Handler{Pattern: "GET /openapi.json", Rule: guard.PublicRoute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(description) // fails only if the client is gone
})}
