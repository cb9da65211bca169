package iam

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// Names of metadata in requests and answers.
const (
	requestIDHeader   = "x-request-id"
	idempotencyHeader = "idempotency-key"
	consistencyHeader = "pemba-consistency"       // any | latest | at-least TOKEN; latest if absent
	tokenHeader       = "pemba-consistency-token" // of answers
)

// maxHeader bounds ids that clients choose, in bytes.
const maxHeader = 128

// incoming is the metadata of a request.
type incoming struct {
	call core.Call
	err  error // of the metadata
}

// unauthenticated reports whether the only error is about the caller's authentication.
func (in *incoming) unauthenticated() bool {
	var e *authz.Error
	return errors.As(in.err, &e) && e.Code() == apierr.CodeUnauthenticated
}

// readMetadata reads the metadata of a request. The call has a request ID even after an error.
func readMetadata(ctx context.Context) incoming {
	md, _ := metadata.FromIncomingContext(ctx)
	in := incoming{call: core.Call{
		RequestID: first(md, requestIDHeader), UserAgent: first(md, "user-agent"), Address: addressOf(ctx),
		Idempotency: first(md, idempotencyHeader),
	}}
	if !printable(in.call.RequestID) {
		in.call.RequestID = newRequestID()
	}
	if key := in.call.Idempotency; key != "" && !printable(key) {
		in.err = invalid(idempotencyHeader, "invalid idempotency key", "use up to 128 printable ASCII characters, for example a UUID")
		return in
	}
	if in.err = in.readConsistency(md.Get(consistencyHeader)); in.err == nil {
		in.call.Token, in.err = bearer(md.Get("authorization"))
	}
	return in
}

func newRequestID() string { return strings.ToLower(rand.Text()) }

func first(md metadata.MD, key string) string {
	if values := md.Get(key); len(values) > 0 {
		return values[0]
	}
	return ""
}

// printable reports whether a client's ID can be stored and logged.
func printable(id string) bool {
	for i := range len(id) {
		if id[i] <= ' ' || id[i] > '~' {
			return false
		}
	}
	return id != "" && len(id) <= maxHeader
}

// bearer returns the IAM token that a caller has sent, "" = none.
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

// readConsistency reads the requested consistency.
func (in *incoming) readConsistency(values []string) error {
	if len(values) == 0 {
		return nil
	}
	level, token, _ := strings.Cut(values[0], " ")
	switch {
	case len(values) > 1:
	case level == "latest" && token == "":
		return nil
	case level == "any" && token == "":
		in.call.Stale, in.call.Consistency = true, authz.Consistency{Mode: authz.Any}
		return nil
	case level == "at-least" && printable(token):
		in.call.Stale, in.call.Consistency = true, authz.Consistency{Mode: authz.AtLeast, Token: token}
		return nil
	}
	return invalid(consistencyHeader, "invalid consistency", `send "latest", "any" or "at-least TOKEN" with the `+tokenHeader+" of a response")
}

func addressOf(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	if host, _, err := net.SplitHostPort(p.Addr.String()); err == nil {
		return host
	}
	return p.Addr.String()
}
