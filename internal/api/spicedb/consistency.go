package spicedb

import (
	"encoding/base64"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// consistencyOf translates a consistency. authz validates its token.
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
		token, err := ownToken(c.AtExactSnapshot)
		return authz.Consistency{Mode: authz.Exactly, Token: token}, err
	}
	return authz.Consistency{}, nil
}

// startOf translates where a page starts. A cursor selects the view, so the consistency is ignored.
func startOf(c *v1.Consistency, cursor *v1.Cursor) (authz.Consistency, string, error) {
	if cursor.GetToken() != "" {
		return authz.Consistency{}, cursor.GetToken(), nil
	}
	consistency, err := consistencyOf(c)
	return consistency, "", err
}

// ownToken returns a token that must name a revision of this cluster.
func ownToken(t *v1.ZedToken) (string, error) {
	if isSpiceDBToken(t.GetToken()) {
		return "", &authz.Error{Reason: apierr.ForeignToken, Message: "the token was issued by SpiceDB, whose revisions pemba does not have",
			Fix: "use a token from pemba; those from SpiceDB work only with at_least_as_fresh"}
	}
	return t.GetToken(), nil
}

// isSpiceDBToken reports whether a token has the form of SpiceDB's: base64 of a message whose field 3,
// or 2 in early versions, is a message that begins with the revision in field 1.
func isSpiceDBToken(token string) bool {
	const maxLen = 1024
	if len(token) > maxLen || strings.Contains(token, "_") { // pemba's have one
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
			value, _ := protowire.ConsumeBytes(message[1:]) // after a tag of one byte
			first, _, size := protowire.ConsumeField(value)
			hasRevision = first == 1 && size > 0
		}
		message = message[n:]
	}
	return hasRevision
}
