package iam

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// These are the metadata keys of requests and responses.
const (
	requestIDHeader   = "x-request-id"
	idempotencyHeader = "idempotency-key"
	// consistencyHeader selects the consistency of a read: "any", "at-least TOKEN" or the default,
	// "latest".
	consistencyHeader = "pemba-consistency"
	// tokenHeader carries the consistency token of a response.
	tokenHeader = "pemba-consistency-token"
)

// maxHeader limits the length of request IDs, idempotency keys and consistency tokens, in bytes.
const maxHeader = 128

// incoming holds the parsed metadata of a request.
type incoming struct {
	call core.Call
	// err is the first error that was found in the metadata.
	err error
}

// isUnauthenticated reports whether in.err is about the authorization header. That header is parsed
// last, so the rest of the metadata is then valid.
func (in *incoming) isUnauthenticated() bool {
	var e *authz.Error
	return errors.As(in.err, &e) && e.Code() == apierr.CodeUnauthenticated
}

// readMetadata parses the metadata of a request. The result has a request ID even if the metadata is
// invalid.
func readMetadata(ctx context.Context) incoming {
	md, _ := metadata.FromIncomingContext(ctx)
	in := incoming{call: core.Call{
		RequestID: firstValue(md, requestIDHeader), UserAgent: firstValue(md, "user-agent"), Address: guard.AuditCaller(ctx).Address,
		Idempotency: firstValue(md, idempotencyHeader),
	}}
	if !isPrintableID(in.call.RequestID) {
		in.call.RequestID = newRequestID()
	}
	if key := in.call.Idempotency; key != "" && !isPrintableID(key) {
		in.err = invalid(idempotencyHeader, "invalid idempotency key", "use up to 128 printable ASCII characters, for example a UUID")
		return in
	}
	in.err = in.readConsistency(md.Get(consistencyHeader))
	if in.err == nil {
		in.call.Token, in.err = bearer(md.Get("authorization"))
	}
	return in
}

func newRequestID() string { return strings.ToLower(rand.Text()) }

func firstValue(md metadata.MD, key string) string {
	if values := md.Get(key); len(values) > 0 {
		return values[0]
	}
	return ""
}

// isPrintableID reports whether an ID from a client is safe to store and log. It must consist of 1 to
// maxHeader printable ASCII characters other than space.
func isPrintableID(id string) bool {
	for i := range len(id) {
		if id[i] <= ' ' || id[i] > '~' {
			return false
		}
	}
	return id != "" && len(id) <= maxHeader
}

// bearer returns the IAM token from the values of the authorization header. It returns "" if the
// request has no such header.
func bearer(values []string) (string, error) {
	if len(values) == 0 {
		return "", nil
	}
	const scheme = "Bearer "
	if len(values) > 1 || len(values[0]) <= len(scheme) || !strings.EqualFold(values[0][:len(scheme)], scheme) {
		return "", &authz.Error{Reason: apierr.InvalidAuthorization,
			Message: "the authorization header does not contain exactly one bearer token", Fix: `send "authorization: Bearer TOKEN" with an IAM token`}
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
	case level == "at-least" && isPrintableID(token):
		in.call.Stale = true
		in.call.Consistency = authz.Consistency{Mode: authz.AtLeast, Token: token}
		return nil
	}
	return invalid(consistencyHeader, "invalid consistency", `send "latest", "any" or "at-least TOKEN" with the `+tokenHeader+" of a response")
}
