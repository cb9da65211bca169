package openfga

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/api/guard/strictjson"
	"github.com/pemba-authz/pemba/authz"
)

// fieldPolicy rejects unknown JSON fields in requests that change data, and in the tuples of any request.
var fieldPolicy = strictjson.FieldPolicy{
	IsStrict: func(d protoreflect.MessageDescriptor) bool {
		name := string(d.Name())
		return strings.HasPrefix(name, "Write") || name == "CreateStoreRequest" || strings.Contains(name, "TupleKey")
	},
	// Tolerate these fields, because applications often send back what they have read. They delete a tuple
	// with its condition still attached, or copy a model with its ID.
	Harmless: []protoreflect.FullName{"openfga.v1.TupleKeyWithoutCondition.condition", "openfga.v1.WriteAuthorizationModelRequest.id"},
}

// NewMux returns a grpc-gateway router that responds with OpenFGA's HTTP statuses and error format.
func NewMux(options ...runtime.ServeMuxOption) *runtime.ServeMux {
	return runtime.NewServeMux(append(options,
		runtime.WithForwardResponseOption(writeSuccessStatus),
		runtime.WithErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, err error) {
			n, message := fromStatus(err)
			writeError(w, n, message)
		}),
		// The gateway writes the error of a stream itself, and it understands only standard gRPC codes.
		runtime.WithStreamErrorHandler(func(_ context.Context, err error) *status.Status {
			n, message := fromStatus(err)
			return status.New(n.standardCode(), message)
		}),
	)...)
}

// writeSuccessStatus writes the HTTP status for the methods whose success status in OpenFGA is not 200.
func writeSuccessStatus(_ context.Context, w http.ResponseWriter, response proto.Message) error {
	switch response.(type) {
	case *fga.CreateStoreResponse, *fga.WriteAuthorizationModelResponse:
		w.WriteHeader(http.StatusCreated)
	case *fga.DeleteStoreResponse, *fga.WriteAssertionsResponse:
		w.WriteHeader(http.StatusNoContent)
	}
	return nil
}

// maxGatewayMessage limits the length of the gateway's own error messages, in bytes. They may quote the
// request.
const maxGatewayMessage = 512

// fromStatus returns the OpenFGA code and the message for a status error. An error from a method
// already has an OpenFGA code. An error from the gateway itself has a standard code, which is converted.
func fromStatus(err error) (errorCode, string) {
	st := status.Convert(err)
	n := errorCode(st.Code())
	if isOpenFGACode := n >= noKey || n == exhausted || n == conflict; isOpenFGACode {
		return n, st.Message()
	}
	switch st.Code() {
	case codes.InvalidArgument:
		n = malformed
	case codes.NotFound:
		n = unknownPath
	case codes.Unimplemented:
		n = unimplemented
	case codes.Canceled:
		n = canceled
	case codes.DeadlineExceeded:
		n = timeout
	default:
		n = internalError
	}
	return n, excerpt.Truncate(strings.TrimSpace(strings.TrimPrefix(st.Message(), "proto:")), maxGatewayMessage)
}

// WriteError writes e as an HTTP response in OpenFGA's format. It is for requests that are rejected
// before they reach the gateway.
func WriteError(w http.ResponseWriter, _ *http.Request, e *authz.Error) {
	guard.SetError(w, e)
	writeError(w, codeOf(e), messageOf(e))
}

func writeError(w http.ResponseWriter, code errorCode, message string) {
	if code.httpStatus() == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code.httpStatus())
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(map[string]string{"code": code.Error(), "message": message}) // fails only if the client is gone
}
