package native

import (
	_ "embed"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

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

// streamResponses describes the responses of the methods that return streams, by their paths.
var streamResponses = func() map[string]protoreflect.MessageDescriptor {
	responses := map[string]protoreflect.MessageDescriptor{}
	for _, s := range jsonServices {
		for _, m := range s.Streams {
			d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.ServiceName + "." + m.StreamName))
			if err != nil {
				panic(err) // generated code registers it
			}
			responses["/"+s.ServiceName+"/"+m.StreamName] = d.(protoreflect.MethodDescriptor).Output()
		}
	}
	return responses
}()

// transcoding serves jsonServices over HTTP/1.1.
func transcoding() guard.Transcoding {
	t := guard.Transcoding{Prepare: prepareJSON, Wrap: wrapJSONStreams, NoQuery: true, Refuse: refuse, Patterns: map[string]guard.Auth{}}
	for _, s := range jsonServices {
		t.Services = append(t.Services, s.ServiceName)
		t.Patterns["/"+s.ServiceName+"/"] = guard.AuthKey
	}
	return t
}

// isPlain reports whether a request is plain JSON, such as curl sends: it has the content type
// of no protocol.
func isPlain(r *http.Request) bool {
	media := r.Header.Get("Content-Type")
	return media != "application/proto" && !strings.HasPrefix(media, "application/connect+") && !strings.HasPrefix(media, "application/grpc")
}

// prepareJSON turns plain JSON into a request of the Connect protocol. Without Connect's header,
// vanguard would look for a REST path.
func prepareJSON(r *http.Request) {
	r.Header.Set("Connect-Protocol-Version", "1")
	if isPlain(r) {
		r.Header.Set("Content-Type", "application/json")
	}
}

// wrapJSONStreams passes plain JSON for methods that return a stream to serveJSONStream.
func wrapJSONStreams(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if response := streamResponses[r.URL.Path]; response != nil && isPlain(r) {
			serveJSONStream(next, w, r, response)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// refuse writes why a request reaches no method.
func refuse(w http.ResponseWriter, r *http.Request, e *authz.Error) {
	if isPlain(r) {
		r.Header.Set("Content-Type", "application/json")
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
