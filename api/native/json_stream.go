package native

import (
	"bytes"
	"cmp"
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

	"github.com/pemba-authz/pemba/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// jsonLines is the media type of a response that has one JSON object on each line.
const jsonLines = "application/x-ndjson"

// pagedMethods lists the streaming methods that return one page if the request sets a limit.
var pagedMethods = []string{
	pembav1.PermissionService_ListObjects_FullMethodName, pembav1.PermissionService_ListSubjects_FullMethodName,
	pembav1.TupleService_Read_FullMethodName, pembav1.AuditService_ReadAuditTrail_FullMethodName,
}

// deletionMethods lists the streaming methods that report a deletion. An error would hide that the deletion
// has succeeded, so their documents omit results instead of growing too large. A preview behaves like the
// deletion that it predicts.
var deletionMethods = []string{
	pembav1.TupleService_DeleteMatching_FullMethodName, pembav1.TupleService_DeleteObject_FullMethodName,
	pembav1.ReviewService_Offboard_FullMethodName, pembav1.ReviewService_PreviewOffboarding_FullMethodName,
}

// serveJSONStream serves a plain JSON request to a streaming method. It forwards the request to the next
// handler as a Connect stream, and converts the reply to a single JSON document or to JSON lines. The last
// argument describes the method's response message.
func serveJSONStream(next http.Handler, w http.ResponseWriter, r *http.Request, response protoreflect.MessageDescriptor) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	s := &jsonStream{ResponseWriter: w, ctx: ctx, cancel: cancel}
	request := guard.Body(ctx)
	if len(request) == 0 {
		request = []byte("{}")
	}
	if !prefersLines(r.Header) && !isEndless(r.URL.Path, request) {
		s.document = newJSONDocument(response)
		s.isPaged = slices.Contains(pagedMethods, r.URL.Path)
		s.isDeletion = slices.Contains(deletionMethods, r.URL.Path)
	}
	r = r.WithContext(ctx)
	r.Header.Set("Content-Type", "application/connect+json")
	// Wrap the request in a Connect frame, whose header has a byte of flags and the length.
	head := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request)))
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(head), bytes.NewReader(request)))
	next.ServeHTTP(s, r)
}

// prefersLines reports whether the Accept header prefers JSON lines to application/json. If their weights are
// equal, the type that is listed first wins.
func prefersLines(h http.Header) (lines bool) {
	best := 0.0
	for item := range strings.SplitSeq(strings.Join(h.Values("Accept"), ","), ",") {
		media, parameters, _ := mime.ParseMediaType(item) // media is empty if item is invalid
		weight, err := strconv.ParseFloat(parameters["q"], 64)
		if err != nil {
			weight = 1
		}
		if (media == jsonLines || media == "application/json") && weight > best {
			lines = media == jsonLines
			best = weight
		}
	}
	return lines
}

// isEndless reports whether a request opens a stream that runs until the client cancels it.
func isEndless(path string, request []byte) bool {
	var audit struct{ Follow bool }
	return path == pembav1.TupleService_Watch_FullMethodName ||
		(path == pembav1.AuditService_ReadAuditTrail_FullMethodName && json.Unmarshal(request, &audit) == nil && audit.Follow)
}

const (
	// frameHead is the size of the header before each message of a Connect stream. The header has
	// one byte of flags and four bytes of length.
	frameHead = 5
	// endStreamFlag marks the last frame of a Connect stream, which carries the error, if any.
	endStreamFlag = 2
)

// A jsonStream is an http.ResponseWriter that converts the frames of a Connect stream to a single
// JSON document or to JSON lines. Each line has the form {"result": MESSAGE}, and a stream that
// fails ends with the line {"error": ERROR}. If the stream fails before anything has been written,
// the response is an HTTP error, as for a unary method.
type jsonStream struct {
	http.ResponseWriter
	ctx context.Context
	// cancel ends the call.
	cancel func()
	// document collects the messages. It is nil if they are written as lines.
	document *jsonDocument
	// isPaged and isDeletion are set for the methods in pagedMethods and deletionMethods.
	isPaged, isDeletion bool
	// pending buffers the start of a frame until the frame is complete.
	pending bytes.Buffer
	// begun is set once the HTTP status has been written.
	begun bool
	// rejected is set once the document has grown too large and the error has been written.
	rejected bool
	// raw is set if the response is an HTTP error instead of a stream. Its body is passed through.
	raw bool
}

// WriteHeader writes an error status immediately. It delays status 200, because the frames that follow may
// still turn the response into an error.
func (s *jsonStream) WriteHeader(status int) {
	if status != http.StatusOK {
		s.raw = true
		s.ResponseWriter.WriteHeader(status)
	}
}

// Write buffers b and converts any complete frames.
func (s *jsonStream) Write(b []byte) (int, error) {
	if s.raw {
		return s.ResponseWriter.Write(b)
	}
	s.pending.Write(b)
	for s.pending.Len() >= frameHead {
		head := s.pending.Bytes()[:frameHead]
		n := frameHead + int(binary.BigEndian.Uint32(head[1:]))
		if s.pending.Len() < n {
			break
		}
		write := s.writeMessage
		if head[0]&endStreamFlag != 0 {
			write = s.writeEnd
		}
		frame := s.pending.Next(n)
		if !s.rejected {
			if err := write(frame[frameHead:]); err != nil {
				return 0, err
			}
		}
	}
	return len(b), nil
}

// writeMessage writes a message as a line or adds it to the document. If the document exceeds the
// caller's memory limit, writeMessage cancels the call and writes an error response. The document of a
// deletion stops collecting results instead.
func (s *jsonStream) writeMessage(message json.RawMessage) error {
	if s.document == nil {
		s.begin(http.StatusOK, jsonLines)
		return json.NewEncoder(s.ResponseWriter).Encode(map[string]any{"result": message})
	}
	if s.isDeletion {
		s.document.isFull = s.document.isFull || guard.BufferResponse(s.ctx, len(message)) != nil
		_, err := s.document.add(message)
		return err
	}
	added, err := s.document.add(message)
	if err != nil {
		return err
	}
	if e := guard.BufferResponse(s.ctx, added); e != nil {
		e.Fix = cmp.Or(e.Fix, s.tooLargeFix())
		s.rejected = true
		s.cancel()
		guard.WriteConnectError(s.ResponseWriter, &http.Request{Header: http.Header{"Content-Type": {"application/json"}}}, statusOf(e))
	}
	return nil
}

// tooLargeFix returns the advice for a document that has grown too large.
func (s *jsonStream) tooLargeFix() string {
	fix := `ask for lines with "Accept: ` + jsonLines + `"`
	switch {
	case s.document.has("excluded_count"):
		return fix + ", because a wildcard and all its exceptions are always on one page"
	case s.isPaged:
		return fix + `, or for pages with "limit"`
	}
	return fix
}

// writeEnd finishes the response when the last frame of the stream arrives.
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

// begin writes the HTTP status and the content type, unless they have been written already.
func (s *jsonStream) begin(status int, media string) {
	if !s.begun {
		s.begun = true
		s.Header().Set("Content-Type", media)
		s.ResponseWriter.WriteHeader(status)
	}
}

// httpStatus returns the HTTP status for a JSON-encoded Connect error.
func httpStatus(text []byte) int {
	var e struct{ Code connect.Code }
	if json.Unmarshal(text, &e) != nil {
		return http.StatusInternalServerError
	}
	return guard.HTTPStatus(codes.Code(e.Code))
}

// Flush implements http.Flusher, which the transcoder calls after each message. It does nothing
// until the status has been written.
func (s *jsonStream) Flush() {
	if s.begun {
		_ = http.NewResponseController(s.ResponseWriter).Flush() // fails only if the client is gone
	}
}
