package iam

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/tuple"
)

// usedIDTokens lists the unexpired ID tokens that one person has signed in with, to prevent replay. The list
// is keyed by issuer and "sub" claim rather than by user, because several federations may accept the same
// token.
type usedIDTokens struct {
	Tokens []usedIDToken `json:"tokens"` // sorted by expiry

	// Floor is the expiry, in Unix seconds, of the last token that was dropped because the list
	// was full. All tokens that expire at or before Floor count as used.
	Floor int64 `json:"floor,omitempty"`
}

// usedIDToken identifies an ID token by the first usedIDTokenDigest bytes of its digest.
type usedIDToken struct {
	Digest    []byte `json:"d"`
	ExpiresAt int64  `json:"e"` // Unix seconds
}

const (
	usedIDTokenRecords = "id-tokens/"
	maxUsedIDTokens    = 200
	usedIDTokenDigest  = 16 // bytes

	// usedIDTokenLag is how long a token stays listed after its expiry. It covers the tolerance
	// of the verifier and clock differences between nodes.
	usedIDTokenLag = time.Hour
)

// useIDToken records that an ID token has been used to sign in. It returns an error if the token
// was used before.
func (c *change) useIDToken(issuer string, claims *oidc.Claims) error {
	person := sha256.Sum256([]byte(issuer + "\x00" + claims.Subject))
	key := usedIDTokenRecords + hex.EncodeToString(person[:])
	var used usedIDTokens
	if _, err := c.load(key, &used); err != nil {
		return err
	}
	token := usedIDToken{Digest: claims.Digest[:usedIDTokenDigest], ExpiresAt: claims.Expiry.Unix()}
	if token.ExpiresAt <= used.Floor || slices.ContainsFunc(used.Tokens, func(t usedIDToken) bool { return bytes.Equal(t.Digest, token.Digest) }) {
		return &IDTokenError{IsSigned: true, Err: errors.New("it has already started a login; sign in again")}
	}

	// Drop expired tokens, add the new one, and keep the list within its limit.
	now := time.Unix(0, c.view.Time)
	cutoff := time.Unix(0, c.view.Watermark()).Add(-usedIDTokenLag).Unix()
	used.Tokens = slices.DeleteFunc(used.Tokens, func(t usedIDToken) bool { return t.ExpiresAt < cutoff })
	used.Tokens = append(used.Tokens, token)
	slices.SortStableFunc(used.Tokens, func(a, b usedIDToken) int { return cmp.Compare(a.ExpiresAt, b.ExpiresAt) })
	if len(used.Tokens) > maxUsedIDTokens {
		used.Floor = used.Tokens[0].ExpiresAt
		used.Tokens = used.Tokens[1:]
	}
	c.put(key, &used)
	// Keep the record until its last token has expired. The cap avoids overflowing a Duration.
	const century = 100 * 365 * 24 * 3600
	seconds := min(used.Tokens[len(used.Tokens)-1].ExpiresAt-now.Unix(), century)
	c.reschedule(key, time.Duration(seconds)*time.Second+usedIDTokenLag)
	return nil
}

// reschedule sets a record to expire after the given duration, replacing any earlier schedule.
func (c *change) reschedule(key string, life time.Duration) {
	for t := range c.view.Tuples(tuple.Filter{Type: expiryType, SubjectType: recordType, SubjectID: key, SubjectRelation: tuple.NonUserset}) {
		if t.Object != expiryBucket(c.view.Time+int64(life)) {
			c.remove(t)
		}
	}
	c.expire(key, life)
}
