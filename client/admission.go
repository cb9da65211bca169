package client

import (
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// A Checker answers the checks of Require and the interceptors: a *Client, or a
// *replica.Replica.
type Checker interface {
	Check(ctx context.Context, r CheckRequest) (Answer, error)
}

// An admission is what Require and the interceptors decide about a request to an application.
type admission uint8

const (
	refused   admission = iota // the decision is denied or conditional
	anonymous                  // the caller is unknown
	invalid                    // the ID of the object or of the caller cannot exist
	undecided                  // there is no decision
	granted
)

// admit answers the check that a request needs. err is the error of the rule that made it.
func admit(ctx context.Context, c Checker, r CheckRequest, err error) admission {
	switch {
	case isInvalidID(err):
		return invalid
	case err != nil:
		logUndecided(ctx, err)
		return undecided
	case r.Subject.ID == "":
		return anonymous
	case !tuple.ValidID(r.Object.ID), !tuple.ValidID(r.Subject.ID):
		return invalid
	}
	answer, err := c.Check(ctx, r)
	switch {
	case err != nil:
		logUndecided(ctx, err, "object", r.Object, "permission", r.Permission, "subject", r.Subject)
		return undecided
	case answer.Allowed():
		return granted
	}
	return refused
}

// isInvalidID reports whether a rule failed because package tuple refused an ID.
func isInvalidID(err error) bool {
	var e *tuple.FieldError
	return errors.As(err, &e) && strings.HasSuffix(e.Field, ".id")
}

// logUndecided logs why there is no decision, unless the caller has left.
func logUndecided(ctx context.Context, err error, attrs ...any) {
	if ctx.Err() != context.Canceled {
		slog.ErrorContext(ctx, "access cannot be decided", append(attrs, "err", err)...)
	}
}
