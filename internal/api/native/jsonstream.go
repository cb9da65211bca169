package native

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/internal/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const jsonLines = "application/x-ndjson"

// pagedMethods are the methods with a stream whose limit selects a page.
var pagedMethods = []string{
	pembav1.PermissionService_ListObjects_FullMethodName, pembav1.PermissionService_ListSubjects_FullMethodName,
	pembav1.TupleService_Read_FullMethodName, pembav1.AuditService_ReadAuditTrail_FullMethodName,
}

// serveJSONStream answers plain JSON for a method that returns a stream of response.
func serveJSONStream(next http.Handler, w http.ResponseWriter, r *http.Request, response protoreflect.MessageDescriptor) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	s := &jsonStream{ResponseWriter: w, ctx: ctx, cancel: cancel}
	request := guard.Body(ctx)
	if len(request) == 0 {
		request = []byte("{}")
	}
	if !prefersLines(r.Header) && !isEndless(r.URL.Path, request) {
		s.document, s.fix = newJSONDocument(response), `ask for lines with "Accept: `+jsonLines+`"`
		if slices.Contains(pagedMethods, r.URL.Path) {
			s.fix += `, or for pages with "limit"`
		}
	}
	r = r.WithContext(ctx)
	r.Header.Set("Content-Type", "application/connect+json")
	head := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request)))
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(head), bytes.NewReader(request)))
	next.ServeHTTP(s, r)
}

// prefersLines reports whether the Accept header puts lines before JSON, by weight or else by order.
func prefersLines(h http.Header) (lines bool) {
	best := 0.0
	for item := range strings.SplitSeq(strings.Join(h.Values("Accept"), ","), ",") {
		media, parameters, _ := mime.ParseMediaType(item) // "" if it is invalid
		weight, err := strconv.ParseFloat(parameters["q"], 64)
		if err != nil {
			weight = 1
		}
		if (media == jsonLines || media == "application/json") && weight > best {
			lines, best = media == jsonLines, weight
		}
	}
	return lines
}

// isEndless reports whether a request opens a stream that only its client ends.
func isEndless(path string, request []byte) bool {
	var audit struct{ Follow bool }
	return path == pembav1.TupleService_Watch_FullMethodName ||
		path == pembav1.AuditService_ReadAuditTrail_FullMethodName && json.Unmarshal(request, &audit) == nil && audit.Follow
}

// frameHead is the length of what is before each message of a Connect stream: flags and length.
const frameHead = 5

// A jsonStream writes the messages of a Connect stream as one document, or as lines: {"result": MESSAGE},
// and at the end {"error": ERROR} if the stream has failed. A failure before the first byte is
// written like that of a unary method.
type jsonStream struct {
	http.ResponseWriter
	ctx      context.Context
	cancel   func()        // ends the call
	document *jsonDocument // nil = lines
	fix      string        // what to do if the document is too large
	rest     bytes.Buffer  // an incomplete frame
	begun    bool          // the status is written
	refused  bool          // the document was too large, and the error is written
	raw      bool          // there are no frames, but text that says why the request is not possible
}

// WriteHeader leaves the status of a stream to its frames.
func (s *jsonStream) WriteHeader(status int) {
	if status != http.StatusOK {
		s.raw = true
		s.ResponseWriter.WriteHeader(status)
	}
}

func (s *jsonStream) Write(b []byte) (int, error) {
	if s.raw {
		return s.ResponseWriter.Write(b)
	}
	s.rest.Write(b)
	for s.rest.Len() >= frameHead {
		head := s.rest.Bytes()[:frameHead]
		n := frameHead + int(binary.BigEndian.Uint32(head[1:]))
		if s.rest.Len() < n {
			break
		}
		write := s.writeMessage
		if head[0]&2 != 0 {
			write = s.writeEnd
		}
		if frame := s.rest.Next(n); !s.refused {
			if err := write(frame[frameHead:]); err != nil {
				return 0, err
			}
		}
	}
	return len(b), nil
}

func (s *jsonStream) writeMessage(message json.RawMessage) error {
	if s.document == nil {
		s.begin(http.StatusOK, jsonLines)
		return json.NewEncoder(s.ResponseWriter).Encode(map[string]any{"result": message})
	}
	added, err := s.document.add(message)
	if err != nil {
		return err
	}
	if e := guard.BufferResponse(s.ctx, added, s.fix); e != nil {
		s.refused = true
		s.cancel()
		guard.WriteConnectError(s.ResponseWriter, &http.Request{Header: http.Header{"Content-Type": {"application/json"}}}, statusOf(e))
	}
	return nil
}

func (s *jsonStream) writeEnd(message json.RawMessage) error {
	var end struct{ Error json.RawMessage }
	if err := json.Unmarshal(message, &end); err != nil {
		return err
	}
	switch {
	case end.Error != nil && s.begun:
		return json.NewEncoder(s.ResponseWriter).Encode(map[string]any{"error": end.Error})
	case end.Error != nil:
		s.begin(httpStatus(end.Error), "application/json")
		return json.NewEncoder(s.ResponseWriter).Encode(end.Error)
	case s.document != nil:
		s.begin(http.StatusOK, "application/json")
		return s.document.writeTo(s.ResponseWriter)
	}
	s.begin(http.StatusOK, jsonLines)
	return nil
}

// begin writes the status, unless it is written.
func (s *jsonStream) begin(status int, media string) {
	if !s.begun {
		s.begun = true
		s.Header().Set("Content-Type", media)
		s.ResponseWriter.WriteHeader(status)
	}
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
func (s *jsonStream) Flush() {
	if s.begun {
		_ = http.NewResponseController(s.ResponseWriter).Flush() // fails only if the client is gone
	}
}
