package iam

import (
	"net/http"
	"strings"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
)

// JSON serves a service of Own or OwnWithout over HTTP/1.1, like pemba.v1: as plain JSON, and to
// clients of Connect and gRPC-Web.
func JSON(service Mounted) guard.Transcoding {
	name, auth := service.Desc.ServiceName, guard.AuthKey
	if service.Subject != nil {
		auth = guard.AuthFrontDoor
	}
	return guard.Transcoding{
		Services: []string{name}, Patterns: map[string]guard.Auth{"/" + name + "/": auth},
		NoQuery: true, Subject: service.Subject, MaxRequestBytes: service.MaxRequestBytes,
		Prepare: prepareJSON,
		Refuse: func(w http.ResponseWriter, r *http.Request, e *authz.Error) {
			prepareJSON(r)
			guard.WriteConnectError(w, r, service.Status(e))
		},
	}
}

// prepareJSON turns a request into one of the Connect protocol. Unless its content type is that of
// binary protobuf or of gRPC-Web, the body counts as JSON, whatever type curl has sent.
func prepareJSON(r *http.Request) {
	r.Header.Set("Connect-Protocol-Version", "1")
	if media := r.Header.Get("Content-Type"); media != "application/proto" && !strings.HasPrefix(media, "application/grpc") {
		r.Header.Set("Content-Type", "application/json")
	}
}
