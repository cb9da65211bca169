package iam

import (
	"net/http"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
)

// restPaths begin the paths in the vendor's .proto files of all services that REST serves.
var restPaths = []string{
	"/iam/", "/resource-manager/", "/organization-manager/", "/quota-manager/", "/operations/", "/endpoints", "/endpoints/",
}

// REST serves the services of Vendor as the vendor's REST API, without those of which only the access
// bindings are served.
func REST(c Config, vendor []Mounted) guard.Transcoding {
	c = c.withDefaults()
	ic := &interceptor{iam: c.Service, log: c.Log}
	t := guard.Transcoding{
		Patterns: map[string]guard.Auth{"/iam/v1/tokens": guard.AuthLogin, "/iam/v1/tokens:revoke": guard.AuthLogin},
		Prepare:  prepareREST, Refuse: ic.refuse, Subject: ic.subject, MaxRequestBytes: maxRequest,
	}
	for _, path := range restPaths {
		t.Patterns[path] = guard.AuthFrontDoor
	}
	for _, service := range vendor {
		if !isGuarded(service.Desc.ServiceName) {
			t.Services = append(t.Services, service.Desc.ServiceName)
		}
	}
	return t
}

// isGuarded reports whether only the access bindings of a service are served.
func isGuarded(service string) bool {
	return slices.ContainsFunc(guardedKinds, func(k guardedKind) bool { return "yandex.cloud."+k.service == service })
}

// prepareREST makes vanguard treat a request as REST with JSON. Like the vendor's server, it ignores
// the content type, because scripts send whatever type curl sets.
func prepareREST(r *http.Request) {
	r.Header.Set("Content-Type", "application/json")
	r.Header.Del("Connect-Protocol-Version")
	r.URL.Path = r.URL.EscapedPath() // vanguard decodes it
}

// refuse writes an error of a request that reaches no method as google.rpc.Status, like those
// of methods.
func (ic *interceptor) refuse(w http.ResponseWriter, _ *http.Request, e *authz.Error) {
	id := newRequestID()
	body, err := protojson.Marshal(statusOf(e, &errdetails.RequestInfo{RequestId: id}).Proto())
	if err != nil {
		ic.log.Error("cannot encode an error", "request", id, "error", err)
	}
	w.Header().Set(requestIDHeader, id)
	guard.WriteHeader(w, e)
	_, _ = w.Write(append(body, '\n')) // fails only if the client is gone
}
