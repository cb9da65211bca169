package iam

import (
	"net/http"
	"strings"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

// JSON returns the configuration that package guard needs to serve a pemba.iam.v1 service over HTTP. The
// service then accepts plain JSON, Connect and gRPC-Web requests. It must be one of the services that Own or
// OwnWithout returns.
func JSON(service Mounted) guard.Transcoding {
	name := service.Desc.ServiceName
	// Only services whose callers send IAM tokens have a Subject function. The others take API keys.
	auth := guard.AuthKey
	if service.Subject != nil {
		auth = guard.AuthByAdapter
	}
	return guard.Transcoding{
		Services:        []string{name},
		Patterns:        map[string]guard.Auth{"/" + name + "/": auth},
		NoQuery:         true,
		Subject:         service.Subject,
		MaxRequestBytes: service.MaxRequestBytes,
		Prepare:         prepareJSON,
		Reject: func(w http.ResponseWriter, r *http.Request, e *authz.Error) {
			prepareJSON(r)
			guard.WriteConnectError(w, r, service.Status(e))
		},
	}
}

// prepareJSON turns r into a Connect request by adding the required headers. Any body other than binary
// protobuf or gRPC-Web is treated as JSON, because curl sends a form content type by default.
func prepareJSON(r *http.Request) {
	r.Header.Set("Connect-Protocol-Version", "1")
	if media := r.Header.Get("Content-Type"); media != "application/proto" && !strings.HasPrefix(media, "application/grpc") {
		r.Header.Set("Content-Type", "application/json")
	}
}
