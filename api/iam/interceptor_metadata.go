package iam

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// These are the metadata keys of requests and responses.
const (
	idempotencyHeader = "idempotency-key"
	// consistencyHeader selects the consistency of a read: "any", "at-least TOKEN" or the default,
	// "latest".
	consistencyHeader = "pemba-consistency"
	// tokenHeader carries the consistency token of a response.
	tokenHeader = "pemba-consistency-token"
)

// incoming holds the parsed metadata of a request.
type incoming struct {
	call core.Call
	// err is the first error that was found in the metadata.
	err error
}

// readMetadata parses the metadata of a request. The result has a request ID even if the metadata is
// invalid.
func readMetadata(ctx context.Context) incoming {
	md, _ := metadata.FromIncomingContext(ctx)
	in := incoming{call: core.Call{
		RequestID:   guard.CorrelationID(ctx),
		UserAgent:   firstValue(md, "user-agent"),
		Address:     guard.CallerOf(ctx).Address,
		Idempotency: firstValue(md, idempotencyHeader),
	}}
	if key := in.call.Idempotency; key != "" && !guard.IsPrintableID(key) {
		in.err = invalid(idempotencyHeader, "invalid idempotency key", "use up to 128 printable ASCII characters, for example a UUID")
		return in
	}
	in.err = in.readConsistency(md.Get(consistencyHeader))
	if in.err == nil {
		in.call.Token, in.err = bearer(md.Get("authorization"))
	}
	return in
}

func firstValue(md metadata.MD, key string) string {
	if values := md.Get(key); len(values) > 0 {
		return values[0]
	}
	return ""
}

// bearer returns the IAM token from the values of the authorization header. It returns "" if the
// request has no such header.
func bearer(values []string) (string, error) {
	if len(values) == 0 {
		return "", nil
	}
	const scheme = "Bearer "
	if len(values) > 1 || len(values[0]) <= len(scheme) || !strings.EqualFold(values[0][:len(scheme)], scheme) {
		return "", &authz.Error{
			Reason:  apierr.MissingIAMToken,
			Detail:  apierr.Case("malformed_header"),
			Message: "the authorization header does not contain exactly one bearer token",
			Fix:     `send "authorization: Bearer TOKEN" with an IAM token`,
		}
	}
	return values[0][len(scheme):], nil
}

// readConsistency parses the values of consistencyHeader into in.call.
func (in *incoming) readConsistency(values []string) error {
	if len(values) == 0 {
		return nil
	}
	level, token, _ := strings.Cut(values[0], " ")
	switch {
	case len(values) > 1:
		// A repeated header is invalid.
	case level == "latest" && token == "":
		return nil
	case level == "any" && token == "":
		in.call.Stale = true
		in.call.Consistency = authz.Consistency{Mode: authz.Any}
		return nil
	case level == "at-least" && guard.IsPrintableID(token):
		in.call.Stale = true
		in.call.Consistency = authz.Consistency{Mode: authz.AtLeast, Token: token}
		return nil
	}
	return invalid(consistencyHeader, "invalid consistency", `send "latest", "any" or "at-least TOKEN" with the `+tokenHeader+" of a response")
}
