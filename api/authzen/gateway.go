package authzen

import (
	"context"
	"encoding/json"
	"mime"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "github.com/openfga/api/proto/authzen/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/openfga"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	accessPath   = "/access/v1/"
	metadataPath = "/.well-known/authzen-configuration"
)

// standardJSON ignores unknown fields and writes no nulls, as the standard demands.
var standardJSON = &runtime.JSONPb{
	MarshalOptions:   protojson.MarshalOptions{EmitDefaultValues: true, UseProtoNames: true},
	UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
}

// newGateway returns the HTTP handler of the API. It wraps the generated gRPC gateway and adds the
// requirements of AuthZEN's HTTP binding: its paths, the request ID header, and checks of the body.
func newGateway(conn grpc.ClientConnInterface) http.Handler {
	mux := openfga.NewMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, standardJSON))
	_ = pb.RegisterAuthZenServiceHandlerClient(context.Background(), mux, pb.NewAuthZenServiceClient(conn)) // never fails
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		returnRequestID(w, r)
		// Route a copy of the request, so that the original keeps its path.
		routed := *r
		url := *r.URL
		url.Path = generatedPath(url.Path)
		url.RawPath = ""
		routed.URL = &url
		if r.Method == http.MethodPost {
			if err := checkBody(&routed); err != nil {
				openfga.WriteError(w, r, err)
				return
			}
		}
		mux.ServeHTTP(w, &routed)
	})
}

// returnRequestID echoes the client's request ID, if any, in the response. The guard replaces IDs that are
// unsafe to log, but the AuthZEN standard requires the original.
func returnRequestID(w http.ResponseWriter, r *http.Request) {
	if id := r.Header.Get(guard.CorrelationHeader); id != "" {
		w.Header().Set(guard.CorrelationHeader, id)
	}
}

// generatedPath rewrites a standard AuthZEN path to the path that the generated gateway expects,
// which always has a store ID. An empty store ID selects the caller's tenant.
func generatedPath(path string) string {
	if strings.HasPrefix(path, accessPath) {
		return "/stores/" + path
	}
	if path == metadataPath {
		return path + "/"
	}
	return strings.Replace(path, metadataPath+"/stores/", metadataPath+"/", 1)
}

// checkBody enforces the rules that the protobuf messages cannot express. The body must be a single JSON
// value, and its evaluations_semantic must be known.
//
// The standard treats a batch without items as a single evaluation, so checkBody reroutes such a request to
// the single evaluation endpoint.
func checkBody(r *http.Request) *authz.Error {
	if mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); mediaType != "application/json" {
		return malformed("the content type is not application/json")
	}

	body := guard.Body(r.Context())
	// The gateway would silently ignore anything after the first JSON value.
	if !json.Valid(body) {
		return malformed("the body is not one JSON value")
	}
	if !strings.HasSuffix(r.URL.Path, "/evaluations") {
		return nil
	}

	var batch struct {
		Evaluations []struct{}
		Options     struct {
			Semantic *string `json:"evaluations_semantic"`
		}
	}
	if json.Unmarshal(body, &batch) != nil {
		return malformed("evaluations must be an array of objects, and options.evaluations_semantic a string")
	}
	if semantic := batch.Options.Semantic; semantic != nil {
		if _, ok := pb.EvaluationsSemantic_value[*semantic]; !ok {
			return errSemantic
		}
	}

	if len(batch.Evaluations) == 0 {
		r.URL.Path = strings.TrimSuffix(r.URL.Path, "s")
	}
	return nil
}

var errSemantic = malformed("options.evaluations_semantic must be execute_all, deny_on_first_deny or permit_on_first_permit")

func malformed(message string) *authz.Error {
	return &authz.Error{Reason: apierr.InvalidRequest, Message: message}
}
