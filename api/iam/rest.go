package iam

import (
	"net/http"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

// restPaths lists the URL prefixes of the REST API, as Yandex Cloud's .proto files define them.
var restPaths = []string{
	"/iam/", "/resource-manager/", "/organization-manager/", "/quota-manager/", "/operations/", "/endpoints", "/endpoints/",
}

// REST returns the configuration that package guard needs to serve Yandex Cloud's REST API. The services must
// come from Vendor. Services that implement only the access binding methods are not served over REST.
func REST(c Config, vendor []Mounted) guard.Transcoding {
	ic := newInterceptor(c)
	t := guard.Transcoding{
		Patterns:        map[string]guard.Auth{"/iam/v1/tokens": guard.AuthLogin, "/iam/v1/tokens:revoke": guard.AuthLogin},
		Prepare:         prepareREST,
		Reject:          ic.reject,
		Subject:         ic.subject,
		MaxRequestBytes: maxRequest,
	}
	for _, path := range restPaths {
		t.Patterns[path] = guard.AuthByAdapter
	}
	for _, service := range vendor {
		if !isBindingOnly(service.Desc.ServiceName) {
			t.Services = append(t.Services, service.Desc.ServiceName)
		}
	}
	return t
}

// isBindingOnly reports whether pemba implements only the access binding methods of a service.
func isBindingOnly(service string) bool {
	return slices.ContainsFunc(bindingOnlyKinds, func(k bindingOnlyKind) bool { return "yandex.cloud."+k.service == service })
}

// prepareREST makes the transcoder (vanguard) treat r as a REST request with a JSON body. Like
// Yandex Cloud's server, it ignores the content type, because scripts often leave it at curl's default.
func prepareREST(r *http.Request) {
	r.Header.Set("Content-Type", "application/json")
	r.Header.Del("Connect-Protocol-Version")
	// The transcoder unescapes the path itself.
	r.URL.Path = r.URL.EscapedPath()
}

// reject writes the error response for a REST request that is rejected before it reaches a method. The body
// is a google.rpc.Status in JSON, the same as for an error from a method.
func (ic *interceptor) reject(w http.ResponseWriter, _ *http.Request, e *authz.Error) {
	id := w.Header().Get(guard.CorrelationHeader)
	body, err := protojson.Marshal(statusOf(e, &errdetails.RequestInfo{RequestId: id}).Proto())
	if err != nil {
		ic.log.Error("failed to encode an error", "request", id, "error", err)
	}
	guard.WriteHeader(w, e)
	_, _ = w.Write(append(body, '\n')) // fails only if the client is gone
}
