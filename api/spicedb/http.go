package spicedb

import (
	"context"
	"errors"
	"net/http"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/strictjson"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// registerHTTP adds the HTTP routes of the named gRPC services, which must already be registered.
func registerHTTP(server *guard.Server, services []string) {
	// isStream records for each route whether its response is a stream.
	isStream := map[string]bool{}
	codec := server.GatewayCodec(strictjson.FieldPolicy{IsStrict: changesData})
	server.Gateway(guard.Gateway{
		Services: services,
		Patterns: map[string]guard.Auth{"/v1/": guard.AuthKey},
		Handler:  func(conn grpc.ClientConnInterface) http.Handler { return newGateway(conn, codec) },
		Reject:   func(w http.ResponseWriter, r *http.Request, e *authz.Error) { reject(w, codec, e, isStream[r.Pattern]) },
	})
	for _, m := range server.Methods() {
		isStream[m.Route] = m.IsStream && !m.ClientStreams
	}
}

func newGateway(conn grpc.ClientConnInterface, codec runtime.Marshaler) http.Handler {
	mux := runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, codec),
		runtime.WithErrorHandler(writeError),
		// The gateway forwards no headers, because the guard already passes all of them as metadata.
		runtime.WithIncomingHeaderMatcher(func(string) (string, bool) { return "", false }),
		runtime.WithWriteContentLength(),
	)
	ctx := context.Background()
	if err := errors.Join(
		v1.RegisterPermissionsServiceHandlerClient(ctx, mux, v1.NewPermissionsServiceClient(conn)),
		v1.RegisterSchemaServiceHandlerClient(ctx, mux, v1.NewSchemaServiceClient(conn)),
		v1.RegisterWatchServiceHandlerClient(ctx, mux, v1.NewWatchServiceClient(conn)),
		v1.RegisterExperimentalServiceHandlerClient(ctx, mux, v1.NewExperimentalServiceClient(conn)),
	); err != nil {
		panic(err) // the generated functions never return an error
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Every body is treated as JSON. The gateway would log an error for an invalid content type.
		r.Header.Del("Content-Type")
		mux.ServeHTTP(w, r)
	})
}

// changesData reports whether a message is a request that changes data. Such requests must not have unknown
// fields. Ignoring a misspelled caveat, precondition or filter would grant or delete more than the sender
// intended.
func changesData(d protoreflect.MessageDescriptor) bool {
	switch d.Name() {
	case "WriteRelationshipsRequest", "DeleteRelationshipsRequest", "ImportBulkRelationshipsRequest", "BulkImportRelationshipsRequest":
		return true
	}
	return false
}

// writeError is the gateway's error handler. When the gateway cannot parse a request, its error lacks the
// details that SpiceDB's clients expect, so writeError adds them.
func writeError(ctx context.Context, mux *runtime.ServeMux, m runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	if st := status.Convert(err); st.Code() == codes.InvalidArgument && len(st.Proto().GetDetails()) == 0 {
		err = statusOf(&authz.Error{Reason: apierr.InvalidRequest, Message: "the request cannot be read: " + st.Message()})
	}
	runtime.DefaultHTTPErrorHandler(ctx, mux, m, w, r, err)
}

// reject writes the response to a request that the guard has rejected. It uses the same format as the
// gateway uses for the errors of methods.
func reject(w http.ResponseWriter, codec runtime.Marshaler, e *authz.Error, isStream bool) {
	st := status.Convert(statusOf(e))
	var body any = st.Proto()
	if isStream {
		body = map[string]any{"error": body}
	}
	if st.Code() == codes.Unauthenticated {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(runtime.HTTPStatusFromCode(st.Code()))
	_ = codec.NewEncoder(w).Encode(body) // fails only if the client is gone
}
