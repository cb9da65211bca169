package guard

import (
	"encoding/json"
	"net/http"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// HTTPStatus returns the HTTP status of a gRPC code.
func HTTPStatus(code codes.Code) int {
	for _, mapping := range errorTable {
		if GRPCCode(mapping.code) == code {
			return mapping.http
		}
	}
	if code == codes.Unimplemented {
		return http.StatusNotImplemented
	}
	return http.StatusInternalServerError
}

// codeOf returns the gRPC code under which metrics count a response with the given HTTP status.
func codeOf(status int) codes.Code {
	for _, mapping := range errorTable {
		if mapping.http == status {
			return GRPCCode(mapping.code)
		}
	}
	switch {
	case status < 400:
		return codes.OK
	case status < 500:
		return codes.InvalidArgument
	}
	return codes.Internal
}

// statusOf returns the HTTP status of an error.
func statusOf(e *authz.Error) int {
	switch {
	case e.Detail == apierr.LimitByteCount, e.Reason == apierr.MessageTooLarge:
		return http.StatusRequestEntityTooLarge
	case e.Reason == apierr.MethodNotAllowed:
		return http.StatusMethodNotAllowed
	}
	return mappingOf(e.Code()).http
}

// WriteHeader writes the status and the headers of an error response whose body will be JSON.
func WriteHeader(w http.ResponseWriter, e *authz.Error) {
	status := statusOf(e)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
}

// WriteError writes an error as JSON, with the field names of pemba.v1.Error.
func WriteError(w http.ResponseWriter, e *authz.Error) {
	SetError(w, e)
	WriteHeader(w, e)
	_ = json.NewEncoder(w).Encode(struct { // fails only if the client is gone
		Reason   apierr.Reason     `json:"reason"`
		Message  string            `json:"message"`
		Field    string            `json:"field,omitempty"`
		Fix      string            `json:"fix,omitempty"`
		Metadata map[string]string `json:"metadata,omitempty"`
	}{e.Reason, e.Message, e.Field, e.Fix, e.ClientMetadata()})
}

// unknownPath handles requests for paths that no API has registered.
var unknownPath = Handler{
	Pattern: "/",
	Rule:    PublicRoute,
	Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		WriteError(w, unknownPathError(r))
	}),
}

func unknownPathError(r *http.Request) *authz.Error {
	return &authz.Error{
		Reason:  apierr.PathNotFound,
		Message: "this server has nothing at this path for " + r.Method,
		Fix:     "check path and method; some methods are available only over gRPC",
	}
}
