package credential

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

const refreshPrefix = "rt1."

// NewRefreshToken returns a random refresh token of a login: "rt1.", the ID of the login,
// ".", and 43 characters that are secret.
func NewRefreshToken(loginID string) string {
	var secret [sha256.Size]byte
	rand.Read(secret[:])
	return refreshPrefix + loginID + "." + base64.RawURLEncoding.EncodeToString(secret[:])
}

// LoginOf returns the login of a refresh token. It does not verify the token.
func LoginOf(token string) (loginID string, ok bool) {
	rest, ok := strings.CutPrefix(token, refreshPrefix)
	if !ok || len(token) > MaxTokenLen {
		return "", false
	}
	loginID, _, ok = strings.Cut(rest, ".")
	return loginID, ok
}

// HashRefreshToken returns what is stored of a refresh token. A fast hash is sufficient,
// because the secret has 256 random bits.
func HashRefreshToken(token string) []byte {
	sum := sha256.Sum256([]byte(token))
	return sum[:]
}
