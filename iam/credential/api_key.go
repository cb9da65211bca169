package credential

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

const (
	// apiKeyPrefix begins every API key. Scanners for leaked secrets search for it.
	apiKeyPrefix = "AQVN"
	// apiKeyRandom is the number of random bytes in an API key.
	apiKeyRandom = 28
	// maskedChars is the number of characters that MaskSecret leaves visible.
	maskedChars = 6
)

// NewAPIKey returns the secret of a new API key: a prefix and 224 random bits.
func NewAPIKey() string {
	var random [apiKeyRandom]byte
	rand.Read(random[:])
	return apiKeyPrefix + base64.RawURLEncoding.EncodeToString(random[:])
}

// IsAPIKey reports whether a secret looks like an API key and not like an IAM token.
func IsAPIKey(secret string) bool { return strings.HasPrefix(secret, apiKeyPrefix) }

// HashedID returns the SHA-256 hash of a secret, and an ID derived from the hash. The ID lets callers find a
// stored record when they have only the secret. A matching ID does not prove that the secret is correct, so
// callers must also compare the full hash.
func HashedID(prefix, secret string) (id string, hash [sha256.Size]byte) {
	hash = sha256.Sum256([]byte(secret))
	return idOf(prefix, [idRandomLen]byte(hash[:])), hash
}

// MaskSecret hides all but the last few characters of a secret. The visible characters help the owner
// recognize it.
func MaskSecret(secret string) string {
	return "****" + secret[max(0, len(secret)-maskedChars):]
}
