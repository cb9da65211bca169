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
	accessKeyIDPrefix     = "YCAJE" // of a static key; the ID of its resource follows
	accessSecretPrefix    = "YC"
	accessSecretChars     = 38 // of a static key, after the prefix
	ephemeralSecretChars  = 41
	accessKeyRandom       = 29 // bytes
	signatureV4Prefix     = "AWS4"
	signatureV4Terminator = "aws4_request"
)

// AccessKeyID returns the AWS-compatible ID of a static access key.
func AccessKeyID(id string) string { return accessKeyIDPrefix + id }

// ParseAccessKeyID is the inverse of AccessKeyID. It returns "" if keyID does not belong to a
// static key.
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

// SignV4 returns the AWS Signature Version 4 of a string to sign, in hexadecimal digits. day
// is the date of the credential scope, such as 20260314.
func SignV4(secret, day, region, service, text string) string {
	key := []byte(signatureV4Prefix + secret)
	for _, part := range [...]string{day, region, service, signatureV4Terminator, text} {
		key = macOf(key, []byte(part))
	}
	return hex.EncodeToString(key)
}

func macOf(key, data []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(data)
	return h.Sum(nil)
}
