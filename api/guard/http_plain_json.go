package guard

import (
	"errors"
	"net/http"
	"strconv"

	"connectrpc.com/connect"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/pemba-authz/pemba/api/guard/strictjson"
)

// enablePlainJSON lets plain JSON requests call the unary methods of a service directly. See plainJSONMethod.
func (s *Server) enablePlainJSON(service string) error {
	methods, err := methodsOf(service)
	if err != nil {
		return err
	}
	for i := range methods.Len() {
		m := s.methods[service+"/"+string(methods.Get(i).Name())]
		if m == nil || m.IsStream {
			continue
		}
		m.requestType, err = protoregistry.GlobalTypes.FindMessageByName(methods.Get(i).Input().FullName())
		if err != nil {
			return err
		}
	}
	return nil
}

// plainJSONMethod returns the unary method that r calls, if r is a plain JSON POST. Otherwise it returns nil.
// Plain JSON requests bypass the transcoder (vanguard) and gRPC's transport, which would make them 20%
// slower. Requests with a timeout header do not qualify, because only the transcoder parses that header.
func (s *Server) plainJSONMethod(r *http.Request) *method {
	m := s.methodAt(r.URL.Path)
	if m == nil || m.requestType == nil {
		return nil
	}
	isJSONPost := r.Method == http.MethodPost && r.Header.Get("Content-Type") == "application/json"
	if !isJSONPost || r.Header.Get("Connect-Timeout-Ms") != "" || r.Header.Get("Grpc-Timeout") != "" {
		return nil
	}
	return m
}

var unaryJSON = strictjson.Codec(protoregistry.GlobalTypes)

// servePlainJSON decodes the request, calls the method directly, and writes its response in the
// Connect protocol.
func (s *Server) servePlainJSON(t *translation, r *http.Request, m *method) {
	request := m.requestType.New().Interface()
	text := t.body
	if len(text) > 0 {
		if err := unaryJSON.Unmarshal(text, request); err != nil {
			t.readErr = err
			return
		}
	}
	t.isForwarded = true
	reply, err := s.callDirect(r.Context(), m, request)
	if err == nil {
		// The request has been decoded, so the response can reuse its buffer.
		text, err = unaryJSON.MarshalAppend(text[:0], reply)
	}
	if err != nil {
		WriteConnectError(t, r, err)
		return
	}
	t.Header().Set("Content-Type", "application/json")
	t.Header().Set("Content-Length", strconv.Itoa(len(text)))
	_, _ = t.Write(text) // fails only if the client is gone
}

// responseHeaders implements grpc.ServerTransportStream for direct calls. It adds the headers that a method
// sets with grpc.SetHeader to an HTTP header.
type responseHeaders struct {
	path   string
	header http.Header
}

func (h responseHeaders) Method() string { return h.path }

func (h responseHeaders) SetHeader(md metadata.MD) error {
	for name, values := range md {
		for _, v := range values {
			h.header.Add(name, v)
		}
	}
	return nil
}

func (h responseHeaders) SendHeader(md metadata.MD) error { return h.SetHeader(md) }

func (h responseHeaders) SetTrailer(metadata.MD) error {
	return errors.New("methods that HTTP clients call have no trailers")
}

var connectErrors = connect.NewErrorWriter()

// WriteConnectError writes the error of a gRPC method in the protocol of r, which is Connect or gRPC-Web.
func WriteConnectError(w http.ResponseWriter, r *http.Request, err error) {
	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	written := connect.NewError(connect.Code(st.Code()), errors.New(st.Message()))
	for _, packed := range st.Proto().GetDetails() {
		if d, err := connect.NewErrorDetail(packed); err == nil {
			written.AddDetail(d)
		}
	}
	_ = connectErrors.Write(w, r, written) // fails only if the client is gone
}
