package credential

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strings"
)

const (
	// accessKeyIDPrefix is prepended to a static access key's resource ID to form its AWS-compatible key ID.
	accessKeyIDPrefix = "YCAJE"
	// accessSecretPrefix begins the secret of every access key.
	accessSecretPrefix = "YC"
	// accessSecretChars and ephemeralSecretChars are the lengths of static and ephemeral secrets,
	// without the prefix.
	accessSecretChars    = 38
	ephemeralSecretChars = 41
	// accessKeyRandom is the number of random bytes used to generate a static secret.
	accessKeyRandom = 29

	signatureV4Prefix     = "AWS4"
	signatureV4Terminator = "aws4_request"
)

// AccessKeyID returns the AWS-compatible ID of a static access key.
func AccessKeyID(id string) string { return accessKeyIDPrefix + id }

// ParseAccessKeyID is the inverse of AccessKeyID. It returns "" if keyID is not the ID of a static access
// key.
func ParseAccessKeyID(keyID string) string {
	id, ok := strings.CutPrefix(keyID, accessKeyIDPrefix)
	if !ok {
		return ""
	}
	return id
}

// NewAccessSecret returns the secret of a new static access key, with 228 random bits.
func NewAccessSecret() string {
	var random [accessKeyRandom]byte
	rand.Read(random[:])
	return accessSecretPrefix + base64.RawURLEncoding.EncodeToString(random[:])[:accessSecretChars]
}

// SignV4 signs text with AWS Signature Version 4 and returns the signature in hexadecimal. The text is what
// AWS calls the "string to sign". The day is the date in the credential scope, such as "20260314".
func SignV4(secret, day, region, service, text string) string {
	key := []byte(signatureV4Prefix + secret)
	for _, part := range [...]string{day, region, service, signatureV4Terminator, text} {
		key = macOf(key, []byte(part))
	}
	return hex.EncodeToString(key)
}

// macOf returns the HMAC-SHA256 of data.
func macOf(key, data []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(data)
	return h.Sum(nil)
}
