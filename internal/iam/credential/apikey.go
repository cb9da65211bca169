package credential

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

const (
	apiKeyPrefix = "AQVN" // secret scanners search for it
	apiKeyRandom = 28     // bytes
	maskedChars  = 6
)

// NewAPIKey returns the secret of a new API key: a prefix and 224 random bits.
func NewAPIKey() string {
	var random [apiKeyRandom]byte
	rand.Read(random[:])
	return apiKeyPrefix + base64.RawURLEncoding.EncodeToString(random[:])
}

// IsAPIKey reports whether a secret looks like an API key and not like an IAM token.
func IsAPIKey(secret string) bool { return strings.HasPrefix(secret, apiKeyPrefix) }

// HashedID returns the SHA-256 of a secret and the ID that follows from it. So one record,
// stored under the ID, can be found by the ID and by the secret. The ID alone proves nothing:
// compare the hash, too.
func HashedID(prefix, secret string) (id string, hash [sha256.Size]byte) {
	hash = sha256.Sum256([]byte(secret))
	return idOf(prefix, [idRandomLen]byte(hash[:])), hash
}

// MaskSecret returns the last characters of a secret, by which its owner recognizes it.
func MaskSecret(secret string) string {
	return "****" + secret[max(0, len(secret)-maskedChars):]
}
