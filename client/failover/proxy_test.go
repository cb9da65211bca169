// This package is not part of the supported API and may change in any version.
package failover

import (
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The suite test/suites/proxies provokes such errors with real proxies.
func TestIsReset_DistinguishesProxiesFromNodes(t *testing.T) {
	const reset = "stream terminated by RST_STREAM with error code: "
	ofNode, _ := status.New(codes.Internal, "read the snapshot: unexpected EOF").WithDetails(&errdetails.ErrorInfo{Reason: "INTERNAL"})
	for _, c := range []struct {
		err     error
		isReset bool
		fix     string
	}{
		{status.Error(codes.Internal, reset+"INTERNAL_ERROR"), true, "timeouts"},
		{status.Error(codes.ResourceExhausted, reset+"ENHANCE_YOUR_CALM"), true, "timeouts"},
		{status.Error(codes.Internal, "server closed the stream without sending trailers"), true, "HTTP/2"},
		{status.Error(codes.Internal, "unexpected EOF"), true, "timeouts"},
		{status.Error(codes.Unknown, httpStatusText+"500 (Internal Server Error)"), true, "reaches a node"},
		{status.Error(codes.Unknown, httpStatusText+"413 (Request Entity Too Large)"), false, "client_max_body_size"},
		{status.Error(codes.Internal, httpStatusText+"400 (Bad Request)"), false, "HTTP/2"},
		{status.Error(codes.Internal, "grpc: failed to unmarshal the received message"), false, ""},
		{ofNode.Err(), false, ""},
		{nil, false, ""},
	} {
		if IsReset(c.err) != c.isReset || IsTemporary(c.err) != c.isReset || (c.isReset && !MayHaveApplied(c.err)) {
			t.Errorf("%v: reset %v, temporary %v, may have applied %v", c.err, IsReset(c.err), IsTemporary(c.err), MayHaveApplied(c.err))
		}
		if fix := ProxyFix(c.err); !strings.Contains(fix, c.fix) || (fix == "") != (c.fix == "") {
			t.Errorf("%v: the fix is %q, want one with %q", c.err, fix, c.fix)
		}
	}
}
