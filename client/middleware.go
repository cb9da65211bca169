package client

import (
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// A Checker evaluates checks for [Require], [UnaryInterceptor] and [StreamInterceptor]. Both *Client and
// *replica.Replica implement it.
type Checker interface {
	Check(ctx context.Context, check Check) (bool, error)
}

// An admission is the outcome of authorizing one incoming request in Require or in a gRPC interceptor.
type admission uint8

const (
	rejected  admission = iota // The decision is denied or conditional.
	anonymous                  // The caller is unknown.
	invalid                    // The ID of the object or of the caller is malformed.
	undecided                  // An error prevented a decision.
	granted
)

// admit runs a check and classifies the outcome. The check and the error both come from the
// application's rule. If the rule failed, no check is sent.
func admit(ctx context.Context, c Checker, check Check, err error) admission {
	switch {
	case isInvalidID(err):
		return invalid
	case err != nil:
		logUndecided(ctx, err)
		return undecided
	case check.Subject.ID == "":
		return anonymous
	case !tuple.ValidID(check.Object.ID), !tuple.ValidID(check.Subject.ID):
		return invalid
	}
	allowed, err := c.Check(ctx, check)
	switch {
	case err != nil:
		logUndecided(ctx, err, "object", check.Object, "permission", check.Permission, "subject", check.Subject)
		return undecided
	case allowed:
		return granted
	}
	return rejected
}

// isInvalidID reports whether err is a *tuple.FieldError about a malformed object or subject ID.
func isInvalidID(err error) bool {
	var e *tuple.FieldError
	return errors.As(err, &e) && strings.HasSuffix(e.Field, ".id")
}

// logUndecided logs the error that prevented a decision, unless the request was canceled.
func logUndecided(ctx context.Context, err error, attrs ...any) {
	if ctx.Err() != context.Canceled {
		slog.ErrorContext(ctx, "access cannot be decided", append(attrs, "err", err)...)
	}
}
