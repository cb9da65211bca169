package spicedb

import (
	"encoding/base64"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// consistencyOf converts the consistency of a request. Validating the token is left to package authz.
func consistencyOf(c *v1.Consistency) (authz.Consistency, error) {
	switch c := c.GetRequirement().(type) {
	case *v1.Consistency_FullyConsistent:
		return authz.Consistency{Mode: authz.Latest}, nil
	case *v1.Consistency_AtLeastAsFresh:
		if isSpiceDBToken(c.AtLeastAsFresh.GetToken()) {
			return authz.Consistency{Mode: authz.AfterForeign}, nil
		}
		return authz.Consistency{Mode: authz.AtLeast, Token: c.AtLeastAsFresh.GetToken()}, nil
	case *v1.Consistency_AtExactSnapshot:
		token, err := pembaToken(c.AtExactSnapshot)
		return authz.Consistency{Mode: authz.Exactly, Token: token}, err
	}
	return authz.Consistency{}, nil
}

// startOf returns the starting point of a paginated request: either a consistency or a cursor. A cursor takes
// precedence, because it already fixes the revision.
func startOf(c *v1.Consistency, cursor *v1.Cursor) (authz.Consistency, string, error) {
	if cursor.GetToken() != "" {
		return authz.Consistency{}, cursor.GetToken(), nil
	}
	consistency, err := consistencyOf(c)
	return consistency, "", err
}

// pembaToken returns the text of a token, for requests that need an exact pemba revision. It rejects tokens
// that SpiceDB issued, which a client may still hold after migrating to pemba.
func pembaToken(t *v1.ZedToken) (string, error) {
	if isSpiceDBToken(t.GetToken()) {
		return "", &authz.Error{
			Reason:  apierr.ClusterMismatch,
			Message: "the token was issued by SpiceDB, whose revisions pemba does not have",
			Fix:     "use a token from pemba; those from SpiceDB work only with at_least_as_fresh",
		}
	}
	return t.GetToken(), nil
}

// isSpiceDBToken reports whether token looks like a token that SpiceDB issued. Such a token is a
// base64-encoded protobuf message. Its field 3 (field 2 in early versions) is a nested message that
// starts with the revision as field 1.
func isSpiceDBToken(token string) bool {
	const maxLen = 1024
	// Every pemba token contains an underscore, which standard base64 does not use.
	if len(token) > maxLen || strings.Contains(token, "_") {
		return false
	}
	message, err := base64.StdEncoding.DecodeString(token)
	hasRevision := false
	for err == nil && len(message) > 0 {
		number, kind, n := protowire.ConsumeField(message)
		if n < 0 {
			return false
		}
		if kind == protowire.BytesType && (number == 2 || number == 3) {
			value, _ := protowire.ConsumeBytes(message[1:]) // skip the one-byte tag
			first, _, size := protowire.ConsumeField(value)
			hasRevision = first == 1 && size > 0
		}
		message = message[n:]
	}
	return hasRevision
}
