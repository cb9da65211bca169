package credential

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

const refreshPrefix = "rt1."

// NewRefreshToken returns a random refresh token for a login. It has the form "rt1.LOGIN.SECRET",
// where the secret has 43 characters.
func NewRefreshToken(loginID string) string {
	var secret [sha256.Size]byte
	rand.Read(secret[:])
	return refreshPrefix + loginID + "." + base64.RawURLEncoding.EncodeToString(secret[:])
}

// LoginOf returns the ID of the login that a refresh token names. It does not verify the token.
func LoginOf(token string) (loginID string, ok bool) {
	rest, ok := strings.CutPrefix(token, refreshPrefix)
	if !ok || len(token) > MaxTokenLen {
		return "", false
	}
	loginID, _, ok = strings.Cut(rest, ".")
	return loginID, ok
}

// HashRefreshToken returns the hash that is stored in place of a refresh token. A fast hash is
// sufficient, because the secret has 256 random bits.
func HashRefreshToken(token string) []byte {
	sum := sha256.Sum256([]byte(token))
	return sum[:]
}
