package native

import (
	"log/slog"
	"time"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// base is what every service of the server needs.
type base struct {
	service   *authz.Service
	heartbeat time.Duration     // of watches
	log       *slog.Logger      // for what clients must not see
	tracer    *telemetry.Tracer // nil = nothing is traced
	slow      *guard.SlowLog    // for questions of streams; nil = off
}

// consistencyOf translates a consistency; absent is any.
func consistencyOf(c *pembav1.Consistency) (authz.Consistency, error) {
	switch level := c.GetLevel().(type) {
	case *pembav1.Consistency_AtLeast:
		return withToken(authz.AtLeast, "consistency.at_least", level.AtLeast)
	case *pembav1.Consistency_Exactly:
		return withToken(authz.Exactly, "consistency.exactly", level.Exactly)
	case *pembav1.Consistency_Latest:
		return authz.Consistency{Mode: authz.Latest}, nil
	}
	if len(c.ProtoReflect().GetUnknown()) > 0 {
		// A level of a later version must not pass for the weakest one.
		return authz.Consistency{}, invalid("consistency", "", "use any, at_least, exactly or latest")
	}
	return authz.Consistency{Mode: authz.Any}, nil
}

func withToken(level authz.ConsistencyMode, field, token string) (authz.Consistency, error) {
	token, err := tokenOf(field, token)
	return authz.Consistency{Mode: level, Token: token}, err
}

// tokenOf checks that a token is there and not too long; the service reads it.
func tokenOf(field, token string) (string, error) {
	if token == "" {
		return "", missing(field, "send the token of a write or of another response")
	}
	if len(token) > maxTokenBytes {
		return "", tooLong(field, len(token), maxTokenBytes)
	}
	return token, nil
}
