package guard

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"

	"connectrpc.com/connect"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// A unaryMethod is a guarded method that clients call with JSON in the Connect protocol. It needs
// neither vanguard nor gRPC's transport, with which a call takes a fifth longer.
type unaryMethod struct {
	path    string // /SERVICE/METHOD
	handler grpc.MethodHandler
	impl    any
	request protoreflect.MessageType // nil = the service is not transcoded
}

// transcodeUnary makes the methods of a service available to HTTP clients.
func (s *Server) transcodeUnary(service string) error {
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
	if err != nil {
		return err
	}
	methods := found.(protoreflect.ServiceDescriptor).Methods()
	for i := range methods.Len() {
		if m := s.unary["/"+service+"/"+string(methods.Get(i).Name())]; m != nil {
			if m.request, err = protoregistry.GlobalTypes.FindMessageByName(methods.Get(i).Input().FullName()); err != nil {
				return err
			}
		}
	}
	return nil
}

// unaryFor returns the method that a request with plain JSON calls. With nil, vanguard translates
// the request or refuses it; it also understands deadlines.
func (s *Server) unaryFor(r *http.Request) *unaryMethod {
	m, h := s.unary[r.URL.Path], r.Header
	if m == nil || m.request == nil || r.Method != http.MethodPost || h.Get("Content-Type") != "application/json" ||
		h.Get("Content-Encoding") != "" || h.Get("Connect-Timeout-Ms") != "" || h.Get("Grpc-Timeout") != "" {
		return nil
	}
	return m
}

var unaryJSON = strictJSON(protoregistry.GlobalTypes)

// serve calls the method, unless the request cannot be read.
func (m *unaryMethod) serve(t *translation, r *http.Request) {
	request := m.request.New().Interface()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		t.err = err
		return
	}
	if len(text) > 0 {
		if err := unaryJSON.Unmarshal(text, request); err != nil {
			t.refuse(err)
			return
		}
	}
	t.begin()
	reply, err := m.call(r.Context(), t.Header(), request)
	if err == nil {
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

// call calls the method for an HTTP request whose response has the given header.
func (m *unaryMethod) call(ctx context.Context, header http.Header, request proto.Message) (proto.Message, error) {
	reply, err := m.handler(m.impl, grpc.NewContextWithServerTransportStream(ctx, responseHeaders{m.path, header}), func(into any) error {
		proto.Merge(into.(proto.Message), request)
		return nil
	}, nil)
	if err != nil {
		return nil, err
	}
	return reply.(proto.Message), nil
}

// responseHeaders takes the headers that a method sets with gRPC's functions.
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

// WriteConnectError writes the error of a gRPC method in the client's protocol: Connect or
// gRPC-Web.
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
