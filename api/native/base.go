package native

import (
	"log/slog"
	"time"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// base holds the dependencies that the gRPC services of this package share.
type base struct {
	service *authz.Service
	// heartbeat is how long a watch or audit stream may be idle before it sends a message with just its
	// current position.
	heartbeat time.Duration
	// log receives the details of internal errors, which clients must not see.
	log *slog.Logger
}

// consistencyOf converts a request's consistency requirement. The default is authz.Any.
func consistencyOf(c *pembav1.Consistency) (authz.Consistency, error) {
	switch mode := c.GetMode().(type) {
	case *pembav1.Consistency_AtLeast:
		return withToken(authz.AtLeast, "consistency.at_least", mode.AtLeast)
	case *pembav1.Consistency_Exactly:
		return withToken(authz.Exactly, "consistency.exactly", mode.Exactly)
	case *pembav1.Consistency_Latest:
		return authz.Consistency{Mode: authz.Latest}, nil
	}
	if len(c.ProtoReflect().GetUnknown()) > 0 {
		// The client asks for a mode that this version does not know. Falling back to the weakest
		// mode could return staler data than the client accepts.
		return authz.Consistency{}, invalid("consistency", "", "use any, at_least, exactly or latest")
	}
	return authz.Consistency{Mode: authz.Any}, nil
}

// withToken returns a consistency with the given mode, after checking its token with tokenOf.
func withToken(mode authz.ConsistencyMode, field, token string) (authz.Consistency, error) {
	token, err := tokenOf(field, token)
	return authz.Consistency{Mode: mode, Token: token}, err
}

// tokenOf checks that a consistency token is neither empty nor too long, and returns it. Errors name the
// given field. The token is parsed later, by authz.Service.
func tokenOf(field, token string) (string, error) {
	if token == "" {
		return "", missing(field, "send the token of a write or of another response")
	}
	if len(token) > maxTokenBytes {
		return "", tooLong(field, len(token), maxTokenBytes)
	}
	return token, nil
}
